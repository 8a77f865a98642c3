//! Stops a server whenever it has used more than its share of a core, as a container's quota would. Needs Linux.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use redis::InfoDict;
use rustix::process::{Pid, Signal, kill_process};

use crate::Result;
use crate::server::{Server, connect};

pub const PERCENT: u32 = 15;

const POLL_INTERVAL: Duration = Duration::from_micros(300);

/// The server runs freely again when this is dropped.
pub struct Quota {
    has_ended: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Quota {
    pub async fn impose(server: &Server) -> Result<Self> {
        let info: InfoDict =
            redis::cmd("INFO").query_async(&mut connect(&server.url()).await).await?;
        let pid = info.get("process_id").and_then(Pid::from_raw).ok_or("INFO names no process")?;
        cpu_time(pid).ok_or("--saturation needs Linux")?;
        let has_ended = Arc::new(AtomicBool::new(false));
        let ended = has_ended.clone();
        let thread = thread::spawn(move || _ = enforce(pid, &ended));
        Ok(Self { has_ended, thread: Some(thread) })
    }
}

impl Drop for Quota {
    fn drop(&mut self) {
        self.has_ended.store(true, Ordering::Relaxed);
        drop(self.thread.take().map(JoinHandle::join));
    }
}

/// Returns `None` if the server has ended first.
fn enforce(pid: Pid, has_ended: &AtomicBool) -> Option<()> {
    let mut used = cpu_time(pid)?;
    while !has_ended.load(Ordering::Relaxed) {
        let began = Instant::now();
        thread::sleep(POLL_INTERVAL);
        let before = std::mem::replace(&mut used, cpu_time(pid)?);
        let owed = ((used - before) * 100 / PERCENT).saturating_sub(began.elapsed());
        if !owed.is_zero() {
            kill_process(pid, Signal::STOP).ok()?;
            thread::sleep(owed);
            kill_process(pid, Signal::CONT).ok()?;
        }
    }
    Some(())
}

fn cpu_time(pid: Pid) -> Option<Duration> {
    let text = std::fs::read_to_string(format!("/proc/{}/schedstat", pid.as_raw_nonzero())).ok()?;
    Some(Duration::from_nanos(text.split(' ').next()?.parse().ok()?))
}
