//! The first of two name servers dies, so the system's resolver needs five seconds for each lookup.

use std::net::Ipv4Addr;

use leasehold::{LockOptions, Session};
use leasehold_tests::Server;
use leasehold_tests::scene::{inboxes, mutex, run_command};
use leasehold_tests::units::SECOND;
use tokio::net::UdpSocket;
use tokio::time::sleep;

use crate::host::isolated;

const HEADER_LENGTH: usize = 12;

/// A name server that leads every name to 127.0.0.1.
async fn serve_names(socket: UdpSocket) {
    let mut query = [0; 512];
    loop {
        let (length, client) = socket.recv_from(&mut query).await.unwrap();
        let (id, question) = (&query[..2], &query[HEADER_LENGTH..length]);
        let is_ipv4 = question.ends_with(&[0, 1, 0, 1]);
        let flags_and_counts = [0x81, 0x80, 0, 1, 0, is_ipv4.into(), 0, 0, 0, 0];
        let mut reply = [id, &flags_and_counts, question].concat();
        if is_ipv4 {
            // The name of the question, type A, class IN, no caching, and four bytes.
            reply.extend([0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4]);
            reply.extend(Ipv4Addr::LOCALHOST.octets());
        }
        socket.send_to(&reply, client).await.unwrap();
    }
}

fn threads() -> usize {
    std::fs::read_dir("/proc/self/task").unwrap().count()
}

#[test]
fn hold_survives_a_dead_name_server() {
    isolated(async |host| {
        host.replace_file("/etc/nsswitch.conf", "hosts: dns\n");
        host.replace_file("/etc/resolv.conf", "nameserver 127.0.0.2\nnameserver 127.0.0.3\n");
        for address in ["127.0.0.2:53", "127.0.0.3:53"] {
            tokio::spawn(serve_names(UdpSocket::bind(address).await.unwrap()));
        }
        let server = Server::start();
        let url = format!("redis://redis.test:{}/", server.addr().port());
        let session = Session::connect(&url).await.unwrap();
        let lock = mutex(&session, "a", LockOptions::default().lease(6 * SECOND));
        let guard = lock.acquire().await.unwrap();
        let before = threads();

        host.drop_packets("ip daddr 127.0.0.2");
        for _ in 0..4 {
            for kind in ["normal", "pubsub"] {
                run_command(&server, &["CLIENT", "KILL", "TYPE", kind]).await;
            }
            sleep(3 * SECOND).await;
            assert_eq!(inboxes(&server).await, 1);
            assert!(threads() <= before + 1);
        }
        guard.release().await.unwrap();
        host.heal();
    });
}
