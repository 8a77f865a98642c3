//! Restarts a server with TLS under 1,000 sessions, and times their return.

use std::future::pending;
use std::net::TcpListener;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};
use std::time::{Duration, Instant};
use std::{env, path};

use leasehold::{Event, Role, Session};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use crate::Result;
use crate::server::Server;

pub const SECTION: &str = "Seconds until all sessions are back";

const SESSIONS: u32 = 1000;
const DOWNTIME: Duration = Duration::from_millis(200);

/// The fleet is back once no session has been cut off for this long.
const SETTLE_TIME: Duration = Duration::from_secs(5);
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(120);

/// This variable names the core that is left to Redis. On a shared core, it would be one thread among a thousand.
const SERVER_CORE: &str = "BENCH_SERVER_CORE";

const CERTIFICATE: &str = "fleet-certificate.pem";
const KEY: &str = "fleet-key.pem";

/// What the guide's page on fleets recommends.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Settings {
    /// Default options, and an RSA-2048 certificate.
    Default,
    /// The advice of the guide: a longer `connect_timeout`, `connect_lazy`, and an ECDSA certificate.
    Recommended,
}

impl Settings {
    pub const ALL: [Self; 2] = [Self::Default, Self::Recommended];

    pub fn row(self) -> &'static str {
        match self {
            Self::Default => "a restart with TLS, default options",
            Self::Recommended => "a restart with TLS, recommended settings",
        }
    }

    /// The arguments with which openssl creates the server's key.
    fn new_key(self) -> &'static [&'static str] {
        match self {
            Self::Default => &["-newkey", "rsa:2048"],
            Self::Recommended => &["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256"],
        }
    }
}

/// Runs the load in a process that trusts only a new certificate. NaN if the fleet has not recovered.
pub fn seconds(settings: Settings) -> Result<f64> {
    eprintln!("{}", settings.row());
    let created = Command::new("openssl")
        .args(["req", "-x509", "-nodes", "-subj", "/CN=fleet"])
        .args(settings.new_key())
        .args(["-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=CA:FALSE"])
        .args(["-keyout", KEY, "-out", CERTIFICATE])
        .output()
        .map_err(|error| format!("cannot run openssl: {error}"))?;
    if !created.status.success() {
        return Err(String::from_utf8_lossy(&created.stderr).into());
    }
    let mut load = match allowed_cores().as_deref() {
        Some([server, clients @ ..]) if !clients.is_empty() => {
            let mut pinned = Command::new("taskset");
            pinned
                .args(["-c", &clients.join(",")])
                .arg(env::current_exe()?)
                .env(SERVER_CORE, server);
            pinned
        }
        _ => {
            eprintln!("Without Linux and two cores, the clients can starve Redis.");
            Command::new(env::current_exe()?)
        }
    };
    load.args(["restart", settings.row()])
        .env("SSL_CERT_FILE", CERTIFICATE)
        .env_remove("SSL_CERT_DIR");
    let printed = load.stderr(Stdio::inherit()).output()?.stdout;
    Ok(String::from_utf8(printed)?.trim().parse().unwrap_or(f64::NAN))
}

/// The numbers of the cores that this process may use. Only Linux says that.
fn allowed_cores() -> Option<Vec<String>> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let list = status.lines().find_map(|line| line.strip_prefix("Cpus_allowed_list:"))?;
    let mut cores = Vec::new();
    for range in list.trim().split(',') {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        cores.extend((first.parse::<u32>().ok()?..=last.parse().ok()?).map(|it| it.to_string()));
    }
    Some(cores)
}

/// Prints the seconds from the server's return until every session has its subscription again.
pub async fn put_load(row: &str) -> Result<()> {
    let settings = Settings::ALL.into_iter().find(|it| it.row() == row).ok_or("no such row")?;
    let port = TcpListener::bind("127.0.0.1:0")?.local_addr()?.port();
    let server = start_server(port).await?;
    let cut_off = Arc::new(AtomicI32::new(0));
    for _ in 0..SESSIONS {
        let role = Role::new(&connect(port, settings, cut_off.clone()).await?, "role")?;
        tokio::spawn(async move { role.run(|_| pending::<()>()).await });
    }
    sleep(SETTLE_TIME).await;
    drop(server);
    sleep(DOWNTIME).await;
    let _server = start_server(port).await?;

    let restarted = Instant::now();
    let mut outage = Duration::ZERO;
    while restarted.elapsed() < outage + SETTLE_TIME {
        if cut_off.load(Ordering::Relaxed) > 0 {
            outage = restarted.elapsed();
        }
        if outage > RECOVERY_TIMEOUT {
            return Err(format!("{cut_off:?} sessions are still cut off after {outage:.0?}").into());
        }
        sleep(Duration::from_millis(50)).await;
    }
    if outage.is_zero() {
        return Err("no session has noticed the restart".into());
    }
    println!("{}", outage.as_secs_f64());
    Ok(())
}

/// Returns a connected session, which counts itself in `cut_off` while it lacks its subscription.
async fn connect(port: u16, settings: Settings, cut_off: Arc<AtomicI32>) -> Result<Session> {
    let connected = Arc::new(Notify::new());
    let on_connected = connected.clone();
    let builder = Session::builder(format!("rediss://127.0.0.1:{port}/"))?.on_event(move |event| {
        if matches!(event, Event::Connected) {
            on_connected.notify_one();
        }
        let change = match event {
            Event::InboxDown => 1,
            Event::InboxUp => -1,
            _ => 0,
        };
        cut_off.fetch_add(change, Ordering::Relaxed);
    });
    if settings == Settings::Default {
        return Ok(builder.connect().await?);
    }
    let session = builder.connect_timeout(CONNECT_TIMEOUT).connect_lazy()?;
    timeout(CONNECT_TIMEOUT, connected.notified()).await?;
    Ok(session)
}

async fn start_server(port: u16) -> Result<Server> {
    let certificate = path::absolute(CERTIFICATE)?.display().to_string();
    let key = path::absolute(KEY)?.display().to_string();
    let files = ["--tls-cert-file", &certificate, "--tls-key-file", &key];
    let listener = ["--tls-port", &port.to_string(), "--tls-auth-clients", "no"];
    let pinned =
        env::var(SERVER_CORE).map_or(Vec::new(), |core| vec!["taskset".into(), "-c".into(), core]);
    Ok(Server::start_under(&pinned, &[files, listener].concat()).await)
}
