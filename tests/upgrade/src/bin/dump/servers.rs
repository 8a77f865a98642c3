//! Three real servers with one clock. The first is dumped, and the others complete the quorum lock.

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, UNIX_EPOCH};

use bstr::ByteSlice;
use leasehold::redis::{self, aio::MultiplexedConnection};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};
use tokio::process::{Child, Command};

use crate::Result;
use crate::writer::until;

pub(crate) struct Servers {
    folder: PathBuf,
    /// They are killed when this is dropped.
    processes: Vec<Child>,
}

impl Servers {
    pub(crate) async fn start(folder: &Path, time: Duration) -> Result<Self> {
        let mut servers = Self { folder: folder.into(), processes: Vec::new() };
        servers.set_clock(time)?;
        for index in 0..3 {
            let process = servers.spawn(index).await?;
            servers.processes.push(process);
        }
        Ok(servers)
    }

    /// The clock runs on from this time. `tests/shim/clock.c` describes the file.
    pub(crate) fn set_clock(&self, time: Duration) -> Result {
        let offset = i64::try_from((time - UNIX_EPOCH.elapsed()?).as_micros())?;
        // The servers have mapped the file, so it must never be shorter.
        let path = self.folder.join("clock");
        let mut file = File::options().create(true).write(true).truncate(false).open(path)?;
        Ok(file.write_all(&[offset, 0].map(i64::to_ne_bytes).concat())?)
    }

    /// Starts the first server again from a snapshot.
    pub(crate) async fn restart(&mut self) -> Result {
        redis::cmd("SAVE").exec_async(&mut self.connection(0).await?).await?;
        self.processes[0].kill().await?;
        self.processes[0] = self.spawn(0).await?;
        Ok(())
    }

    pub(crate) fn url(&self, index: usize) -> String {
        format!("redis+unix://{}/{index}.sock", self.folder.display())
    }

    /// Starts a relay to the first server, through which `SUBSCRIBE` is an unknown command.
    pub(crate) fn url_without_pubsub(&self) -> Result<String> {
        let (path, server) = (self.folder.join("relay.sock"), self.folder.join("0.sock"));
        let listener = UnixListener::bind(&path)?;
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(relay(client, server.clone()));
            }
        });
        Ok(format!("redis+unix://{}", path.display()))
    }

    pub(crate) async fn connection(&self, index: usize) -> Result<MultiplexedConnection> {
        Ok(redis::Client::open(self.url(index))?.get_multiplexed_async_connection().await?)
    }

    async fn spawn(&self, index: usize) -> Result<Child> {
        let process = Command::new(std::env::var("REDIS_SERVER_BIN")?)
            .args(["--port", "0", "--save", ""])
            .args(["--unixsocket", &format!("{index}.sock")])
            .args(["--dbfilename", &format!("{index}.rdb")])
            .current_dir(&self.folder)
            .env("LD_PRELOAD", self.folder.join("clock.so"))
            .env("LEASEHOLD_CLOCK", self.folder.join("clock"))
            .stdout(Stdio::null())
            .kill_on_drop(true)
            .spawn()?;
        until("the server answers", async || {
            let Ok(mut connection) = self.connection(index).await else { return Ok(false) };
            // Job queues need the file. As an argument, it would keep the server from loading its snapshot.
            Ok(redis::cmd("CONFIG")
                .arg(&["SET", "appendonly", "yes"])
                .exec_async(&mut connection)
                .await
                .is_ok())
        })
        .await?;
        Ok(process)
    }
}

async fn relay(client: UnixStream, server: PathBuf) -> Result {
    let (mut from_client, mut to_client) = client.into_split();
    let (mut from_server, mut to_server) = UnixStream::connect(server).await?.into_split();
    tokio::spawn(async move { tokio::io::copy(&mut from_server, &mut to_client).await });
    let mut bytes = Vec::with_capacity(1 << 16);
    while from_client.read_buf(&mut bytes).await? > 0 {
        to_server.write_all(&bytes.replace("\nSUBSCRIBE\r", "\nNOCOMMAND\r")).await?;
        bytes.clear();
    }
    Ok(())
}
