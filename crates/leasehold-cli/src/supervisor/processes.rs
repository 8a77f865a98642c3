//! The processes below this one.
//!
//! On Linux, a process can adopt the orphans among its descendants. Then none of them gets out of sight, whatever group or
//! session it moves to. Other systems offer only process groups.

use std::collections::HashMap;
use std::fs;

use rustix::process::{Pid, Signal, WaitOptions, WaitStatus, getpid, kill_process, wait};

use crate::failure::by_signal;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Process {
    pub(super) pid: Pid,
    pub(super) parent: Pid,
    pub(super) group: Option<Pid>,
}

pub(super) fn adopt_orphans() {
    #[cfg(target_os = "linux")]
    rustix::process::set_child_subreaper(Some(getpid())).ok(); // Some sandboxes refuse it.
}

/// Collects the children that have ended, and calls `ended` with their exit codes. Returns whether any child is left.
pub(super) fn reap(mut ended: impl FnMut(Pid, u8)) -> bool {
    loop {
        match wait(WaitOptions::NOHANG) {
            Ok(Some((pid, status))) => ended(pid, code_of(status)),
            Ok(None) => return true,
            Err(_) => return false,
        }
    }
}

fn code_of(status: WaitStatus) -> u8 {
    let signal = || status.terminating_signal().map_or(u8::MAX, by_signal);
    status.exit_status().map_or_else(signal, |code| u8::try_from(code).unwrap_or(u8::MAX))
}

/// Whether [`descendants`] works. A `/proc` of another namespace would show other numbers than signals need.
pub(super) fn are_visible() -> bool {
    let own = getpid().as_raw_pid().to_string();
    cfg!(target_os = "linux") && fs::read_link("/proc/self").is_ok_and(|it| it.as_os_str() == &*own)
}

/// All descendants, each after its parent, except for `strangers` and theirs. Those that have ended count until they are
/// reaped.
pub(super) fn descendants(strangers: &[Pid]) -> Vec<Process> {
    let mut children: HashMap<Pid, Vec<Process>> = HashMap::new();
    let entries = fs::read_dir("/proc").into_iter().filter(|_| are_visible()).flatten().flatten();
    for process in entries.filter_map(|entry| read(entry.file_name().to_str()?.parse().ok()?)) {
        if !strangers.contains(&process.pid) {
            children.entry(process.parent).or_default().push(process);
        }
    }
    let (mut found, mut next) = (children.remove(&getpid()).unwrap_or_default(), 0);
    while let Some(process) = found.get(next) {
        found.extend(children.remove(&process.pid).unwrap_or_default());
        next += 1;
    }
    found
}

fn read(pid: i32) -> Option<Process> {
    let line = fs::read(format!("/proc/{pid}/stat")).ok()?;
    // The name before these fields may contain anything, even brackets.
    let fields = str::from_utf8(line.rsplit(|byte| *byte == b')').next()?).ok()?;
    let mut numbers = fields.split_whitespace().skip(1).map(|it| it.parse().ok().and_then(pid_of));
    Some(Process { pid: pid_of(pid)?, parent: numbers.next()??, group: numbers.next()? })
}

pub(super) fn pid_of(number: i32) -> Option<Pid> {
    Pid::from_raw(number.max(0))
}

/// Returns `false` if this user may not send it. It is no failure if the process has ended.
pub(super) fn send(pid: Pid, signal: Signal) -> bool {
    kill_process(pid, signal) != Err(rustix::io::Errno::PERM)
}
