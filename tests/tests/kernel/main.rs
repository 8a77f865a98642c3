//! Faults that only a real kernel shows: lost packets, retransmissions, and the system's resolver.
//!
//! Each test runs in network and mount namespaces of its own, which have only a loopback interface. The suite needs
//! Linux, `unshare`, iproute2 and nftables, but not root.

mod host;
mod names;
mod packets;
