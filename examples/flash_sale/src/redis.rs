//! A Redis server that the sale may kill. It stores nothing, so it always starts empty.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use tokio::net::UnixStream;
use tokio::process::{Child, Command};

use crate::Failure;

const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The server is killed when this is dropped.
#[derive(Debug)]
pub struct OwnRedis {
    child: Child,
    socket: PathBuf,
}

impl OwnRedis {
    /// Starts the program in `REDIS_SERVER_BIN`, with a socket in `folder`, and waits until it listens.
    ///
    /// # Errors
    /// The variable is not set, or the server does not start.
    pub async fn start(folder: &Path) -> Result<Self, Failure> {
        let socket = folder.join("redis.sock");
        Ok(Self { child: launch(&socket).await?, socket })
    }

    /// The server's address.
    pub fn url(&self) -> String {
        format!("redis+unix://{}", self.socket.display())
    }

    /// Kills the server, and starts it again without its data.
    ///
    /// # Errors
    /// The server does not start.
    pub async fn crash(&mut self) -> Result<(), Failure> {
        self.child.kill().await?;
        self.child = launch(&self.socket).await?;
        Ok(())
    }
}

async fn launch(socket: &Path) -> Result<Child, Failure> {
    let program = std::env::var_os("REDIS_SERVER_BIN")
        .ok_or("REDIS_SERVER_BIN is not set. Use scripts/demo, or set it to redis-server")?;
    let mut child = Command::new(program)
        .args(["--port", "0", "--save", "", "--unixsocket"])
        .arg(socket)
        .current_dir(socket.parent().ok_or("the socket has no folder")?)
        .stdout(Stdio::null())
        .kill_on_drop(true)
        .spawn()?;
    while UnixStream::connect(socket).await.is_err() {
        if let Some(status) = child.try_wait()? {
            return Err(format!("redis did not start: {status}").into());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(child)
}
