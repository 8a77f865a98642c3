//! Servers that differ from a single Redis: imitations of hosted services, and servers that lack commands. No service
//! is contacted.

mod changes;
mod opening;
mod pace;
mod scenarios;
mod workloads;
