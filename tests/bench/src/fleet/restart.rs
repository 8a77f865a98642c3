//! Restarts a server with TLS under 1,000 sessions, and times their return.

use std::future::pending;
use std::net::TcpListener;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};
use std::time::{Duration, Instant};
use std::{env, path};

use leasehold::{Event, Role, Session};
use tokio::time::sleep;

use crate::Result;
use crate::server::Server;

pub const SECTION: &str = "Seconds until all sessions are back";
pub const ROW: &str = "a restart with TLS";

const SESSIONS: u32 = 1000;
const DOWNTIME: Duration = Duration::from_millis(200);

/// The fleet is back once no session has been cut off for this long.
const SETTLE_TIME: Duration = Duration::from_secs(5);
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(120);

const CERTIFICATE: &str = "fleet-certificate.pem";
const KEY: &str = "fleet-key.pem";

/// Runs the load in a process that trusts only a new certificate. NaN if the fleet has not recovered.
pub fn seconds() -> Result<f64> {
    eprintln!("{ROW}");
    let created = Command::new("openssl")
        .args(["req", "-x509", "-nodes", "-newkey", "rsa:2048", "-subj", "/CN=fleet"])
        .args(["-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=CA:FALSE"])
        .args(["-keyout", KEY, "-out", CERTIFICATE])
        .output()
        .map_err(|error| format!("cannot run openssl: {error}"))?;
    if !created.status.success() {
        return Err(String::from_utf8_lossy(&created.stderr).into());
    }
    let mut load = Command::new(env::current_exe()?);
    load.arg("restart").env("SSL_CERT_FILE", CERTIFICATE).env_remove("SSL_CERT_DIR");
    let printed = load.stderr(Stdio::inherit()).output()?.stdout;
    Ok(String::from_utf8(printed)?.trim().parse().unwrap_or(f64::NAN))
}

/// Prints the seconds from the server's return until every session has its subscription again.
pub async fn put_load() -> Result<()> {
    let port = TcpListener::bind("127.0.0.1:0")?.local_addr()?.port();
    let server = start_server(port).await?;
    let cut_off = Arc::new(AtomicI32::new(0));
    for _ in 0..SESSIONS {
        let cut_off = cut_off.clone();
        let builder =
            Session::builder(format!("rediss://127.0.0.1:{port}/"))?.on_event(move |event| {
                let change = match event {
                    Event::InboxDown => 1,
                    Event::InboxUp => -1,
                    _ => 0,
                };
                cut_off.fetch_add(change, Ordering::Relaxed);
            });
        let role = Role::new(&builder.connect().await?, "role")?;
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

async fn start_server(port: u16) -> Result<Server> {
    let certificate = path::absolute(CERTIFICATE)?.display().to_string();
    let key = path::absolute(KEY)?.display().to_string();
    let files = ["--tls-cert-file", &certificate, "--tls-key-file", &key];
    let listener = ["--tls-port", &port.to_string(), "--tls-auth-clients", "no"];
    // Linux shares the CPU between process sessions first. Otherwise the server would be one thread among a thousand.
    let own_session = Vec::from_iter(cfg!(target_os = "linux").then(|| "setsid".to_owned()));
    Ok(Server::start_under(&own_session, &[files, listener].concat()).await)
}
