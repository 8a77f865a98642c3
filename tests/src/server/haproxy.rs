//! A real HAProxy in front of a server.

use std::net::{Ipv4Addr, SocketAddr};
use std::process::Command;

use tempfile::TempDir;

use super::Server;
use super::process::{Process, on_a_free_port};

/// HAProxy in its usual configuration for Redis: only a server that says that it is a master gets connections.
#[derive(Debug)]
pub(crate) struct HaProxy {
    url: String,
    // Fields are dropped in order: the folder must outlive the process.
    _process: Process,
    _folder: TempDir,
}

impl HaProxy {
    /// Starts the program `HAPROXY_BIN`, if `scripts/servers haproxy` has set that variable.
    pub(crate) fn if_wanted(server: &Server) -> Option<Self> {
        let binary = std::env::var_os("HAPROXY_BIN")?;
        let folder = tempfile::tempdir().expect("a temporary folder");
        let file = folder.path().join("haproxy.cfg");
        let (port, process) = on_a_free_port(|port| {
            std::fs::write(&file, configuration(port, server.addr()))
                .expect("a folder of the test");
            let mut command = Command::new(&binary);
            command.arg("-db").arg("-f").arg(&file);
            Process::start(command, folder.path(), port, false)
        });
        let url = server.url_at(SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
        Some(Self { url, _process: process, _folder: folder })
    }

    pub(crate) fn url(&self) -> &str {
        &self.url
    }
}

/// Without `noreuseport`, two proxies could share a port.
fn configuration(port: u16, server: SocketAddr) -> String {
    format!(
        r"global
    maxconn 200
    nbthread 1
    noreuseport
listen redis
    bind 127.0.0.1:{port}
    mode tcp
    option log-health-checks
    timeout connect 3s
    timeout check 10s
    timeout client 30s
    timeout server 30s
    option tcp-check
    tcp-check send info\ replication\r\n
    tcp-check expect string role:master
    server master {server} check inter 200ms
"
    )
}
