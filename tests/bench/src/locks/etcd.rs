//! Three members of etcd, and their lock service.

use std::net::TcpListener;
use std::process::Child;
use std::time::Duration;

use etcd_client::{Client, LockOptions};
use tokio::sync::OnceCell;

use crate::Result;
use crate::load::Lock;
use crate::server::in_own_folder;

/// They listen on 127.0.0.1, and end with this value.
pub struct Members {
    _shells: Vec<Child>,
    urls: Vec<String>,
    pub version: String,
}

impl Members {
    pub async fn start() -> Result<Self> {
        let sockets = (0..6)
            .map(|_| TcpListener::bind("127.0.0.1:0"))
            .collect::<std::io::Result<Vec<_>>>()?;
        let url = |socket: TcpListener| Ok(format!("http://{}", socket.local_addr()?));
        let mut urls = sockets.into_iter().map(url).collect::<Result<Vec<_>>>()?;
        let peers = urls.split_off(3);
        let all: Vec<_> =
            peers.iter().enumerate().map(|(name, url)| format!("{name}={url}")).collect();
        let start = |(name, (url, peer)): (usize, (&String, &String))| {
            in_own_folder()
                .args(["etcd", "--name", &name.to_string(), "--initial-cluster", &all.join(",")])
                .args(["--listen-client-urls", url, "--advertise-client-urls", url])
                .args(["--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer])
                .args(["--logger", "zap", "--log-outputs", "stdout"])
                .spawn()
        };
        let shells =
            urls.iter().zip(&peers).enumerate().map(start).collect::<std::io::Result<_>>()?;
        let mut members = Self { _shells: shells, urls, version: String::new() };
        let mut leader = Client::connect([members.leader().await?], None).await?;
        members.version = leader.status().await?.version().into();
        Ok(members)
    }

    /// A call to another member would take a detour.
    pub async fn leader(&self) -> Result<String> {
        for url in self.urls.iter().cycle().take(300) {
            let status = async { Client::connect([url], None).await?.status().await }.await;
            if status.is_ok_and(|it| it.header().is_some_and(|own| own.member_id() == it.leader()))
            {
                return Ok(url.clone());
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        Err("etcd has elected no leader".into())
    }
}

/// Tasks with the same lease would not exclude each other, so each has its own. It outlasts the benchmark.
pub struct Etcd {
    client: Client,
    name: String,
    lease: OnceCell<i64>,
}

impl Lock for Etcd {
    type Client = Client;

    async fn connect(url: &str) -> Client {
        Client::connect([url], None).await.expect("a member")
    }

    fn new(client: &Client, name: &str) -> Self {
        Self { client: client.clone(), name: name.to_owned(), lease: OnceCell::new() }
    }

    async fn hold(&self, work: impl Future<Output = ()> + Send + 'static) {
        let grant =
            || async { self.client.lease_client().grant(3600, None).await.expect("a lease").id() };
        let options = LockOptions::new().with_lease(*self.lease.get_or_init(grant).await);
        let mut client = self.client.lock_client();
        let held = client.lock(self.name.as_str(), Some(options)).await.expect("a lock");
        work.await;
        client.unlock(held.key()).await.expect("a reply");
    }
}
