//! Finds, signals and reaps descendant processes, so that a command can be killed together with all that it started.
//!
//! On Linux, a subreaper adopts the orphans among its descendants. So `/proc` shows them all below it, whatever process
//! group or session they move to. Other systems offer only process groups, and no descendants are found there.

use std::collections::{HashMap, HashSet};
use std::fs;
use std::path::Path;

use rustix::process::{
    Pid, Signal, WaitOptions, WaitStatus, getpgid, getpid, getsid, kill_process, wait,
};

use crate::failure::by_signal;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Process {
    pub(super) pid: Pid,
    pub(super) parent: Pid,
    /// `None` if the process group was created outside this PID namespace.
    pub(super) group: Option<Pid>,
    session: Option<Pid>,
}

pub(super) fn adopt_orphans() {
    #[cfg(target_os = "linux")]
    rustix::process::set_child_subreaper(Some(getpid())).ok(); // Some sandboxes refuse it.
}

/// Reaps all exited children, and calls `ended` with each pid and exit code. Returns whether any child is left.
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

/// Whether [`descendants`] works. The `/proc` of another PID namespace shows pids that are wrong for `kill`.
pub(super) fn has_usable_procfs() -> bool {
    let own = getpid().as_raw_pid().to_string();
    cfg!(target_os = "linux") && fs::read_link("/proc/self").is_ok_and(|it| it.as_os_str() == &*own)
}

/// Whether `pid` is in our process group. On Linux without a usable `/proc`, assumes that it is.
pub(super) fn is_in_our_group(pid: Pid) -> bool {
    let is_unknown = cfg!(target_os = "linux") && !has_usable_procfs();
    is_unknown || group_of(pid) == group_of(getpid())
}

/// `None` if it is unknown, or outside this PID namespace.
fn group_of(pid: Pid) -> Option<Pid> {
    if cfg!(target_os = "linux") {
        // Use `/proc`: in a container, `getpgid` and `getsid` may return 0, which rustix does not expect.
        return has_usable_procfs().then(|| read(pid.as_raw_pid())?.group)?;
    }
    getpgid(Some(pid)).ok()
}

/// Whether this process is a session leader. When a terminal is closed, the kernel signals only the leader.
pub(super) fn leads_session() -> bool {
    let own = getpid();
    if cfg!(target_os = "linux") {
        return !has_usable_procfs()
            || read(own.as_raw_pid()).is_some_and(|it| it.session == Some(own));
    }
    getsid(None) == Ok(own)
}

/// All descendants of `root`, parents first, except for the subtrees of `unrelated`. Includes zombies.
pub(super) fn descendants(root: Pid, unrelated: &[Pid]) -> Vec<Process> {
    let mut children: HashMap<Pid, Vec<Process>> = HashMap::new();
    let all = has_usable_procfs().then(|| numbers_in("/proc")).into_iter().flatten();
    for process in all.filter_map(read) {
        if process.pid != root && !unrelated.contains(&process.pid) {
            children.entry(process.parent).or_default().push(process);
        }
    }
    let mut found = children.remove(&root).unwrap_or_default();
    let mut next = 0;
    while let Some(process) = found.get(next) {
        found.extend(children.remove(&process.pid).unwrap_or_default());
        next += 1;
    }
    found
}

/// The direct children of `root`, except for `unrelated`.
pub(super) fn children(root: Pid, unrelated: &[Pid]) -> Vec<Pid> {
    if has_child_lists() {
        return children_of(root).into_iter().filter(|child| !unrelated.contains(child)).collect();
    }
    descendants(root, unrelated).iter().filter(|it| it.parent == root).map(|it| it.pid).collect()
}

/// Kills `program` and the [`descendants`] of `root`. Returns the first process that this user may not kill, if any.
///
/// A process can be missed if its relatives exit during the walk, so callers repeat the call.
pub(super) fn kill_family(program: Option<Pid>, root: Option<(Pid, &[Pid])>) -> Option<Pid> {
    // Stop the program at once, but kill it last: without a subreaper, its orphans could no longer be found.
    if let Some(program) = program {
        send(program, Signal::STOP);
    }
    let mut refused = None;
    let mut kill = |pid| {
        if !send(pid, Signal::KILL) {
            refused = refused.or(Some(pid));
        }
    };
    if let Some((root, unrelated)) = root {
        sweep(root, unrelated, &mut kill);
    }
    if let Some(program) = program {
        kill(program);
    }
    refused
}

/// Whether `/proc` lists the children of each thread. The fallback is to read every process, which on a busy machine
/// takes longer than the lease has left.
fn has_child_lists() -> bool {
    has_usable_procfs() && Path::new("/proc/thread-self/children").exists()
}

/// Calls `kill` for each of the [`descendants`], parents first.
fn sweep(root: Pid, unrelated: &[Pid], mut kill: impl FnMut(Pid)) {
    if !has_child_lists() {
        for process in descendants(root, unrelated) {
            kill(process.pid);
        }
        return;
    }
    // The root is on the stack twice: it is read again at the end, because it adopts the children of killed processes.
    let mut seen = HashSet::<Pid>::from_iter(unrelated.iter().copied());
    let mut parents = vec![root; 2];
    while let Some(parent) = parents.pop() {
        let children = children_of(parent); // Read before killing: a dead process has no children.
        if parent != root {
            kill(parent);
        }
        for child in children {
            if seen.insert(child) {
                parents.push(child);
            }
        }
    }
}

/// The children of all threads of `parent`. The kernel keeps one list per thread.
fn children_of(parent: Pid) -> Vec<Pid> {
    let threads = format!("/proc/{}/task", parent.as_raw_pid());
    let list = |thread| fs::read_to_string(format!("{threads}/{thread}/children")).ok();
    let lists: String = numbers_in(&threads).filter_map(list).collect();
    lists.split(' ').filter_map(|child| pid_of(child.parse().ok()?)).collect()
}

fn numbers_in(folder: &str) -> impl Iterator<Item = i32> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}

fn read(pid: i32) -> Option<Process> {
    let line = fs::read(format!("/proc/{pid}/stat")).ok()?;
    // The process name precedes these fields, and may itself contain parentheses.
    let fields = str::from_utf8(line.rsplit(|byte| *byte == b')').next()?).ok()?;
    let mut numbers = fields.split_whitespace().skip(1).map(|it| it.parse().ok().and_then(pid_of));
    // PID 1 has no parent in its namespace.
    let pid = pid_of(pid)?;
    let parent = numbers.next()?;
    Some(Process {
        pid,
        parent: parent.unwrap_or(pid),
        group: numbers.next()?,
        session: numbers.next()?,
    })
}

pub(super) fn pid_of(number: i32) -> Option<Pid> {
    Pid::from_raw(number.max(0))
}

/// Sends a signal. Returns `false` only if permission is denied, not if the process is already gone.
pub(super) fn send(pid: Pid, signal: Signal) -> bool {
    kill_process(pid, signal) != Err(rustix::io::Errno::PERM)
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use std::io::{BufRead, BufReader};
    use std::process::{Child, Command, Stdio};

    use super::*;

    fn start(script: &str) -> Child {
        Command::new("sh").args(["-c", script]).stdout(Stdio::piped()).spawn().unwrap()
    }

    /// How often this thread has read from a file, if the kernel counts that.
    fn reads() -> Option<usize> {
        let counts = fs::read_to_string("/proc/thread-self/io").ok()?;
        counts.lines().find_map(|line| line.strip_prefix("syscr: ")?.parse().ok())
    }

    #[test]
    fn family_is_found_without_reading_other_processes() {
        let others: Vec<_> = (0..50).map(|_| start("exec sleep 60")).collect();
        let mut root = start("sh -c 'sleep 60 & echo $$ $!; wait' & wait");
        let line = BufReader::new(root.stdout.take().unwrap()).lines().next().unwrap().unwrap();
        let family: Vec<_> = line.split(' ').filter_map(|pid| pid_of(pid.parse().ok()?)).collect();
        let top = Pid::from_child(&root);
        let mut found = Vec::new();
        let before = reads();
        sweep(top, &[], |pid| found.push(pid));
        let direct = [children(top, &[]), children(top, &family[..1])];
        let read = reads().zip(before).map(|(after, before)| after - before);
        sweep(top, &family[..1], |pid| panic!("{pid:?} is a stranger, or below one"));
        let mut killed = Vec::new();
        sweep(top, &[], |pid| {
            send(pid, Signal::KILL);
            killed.push(pid);
            while !children_of(pid).is_empty() {
                std::thread::yield_now();
            }
        });
        for mut process in others.into_iter().chain([root]) {
            process.kill().and_then(|()| process.wait()).unwrap();
        }
        assert_eq!([&found, &killed], [&family; 2]);
        assert_eq!(direct, [&family[..1], &[]]);
        assert!(!has_child_lists() || read.is_none_or(|read| read < 50), "{read:?}");
    }

    #[test]
    fn children_of_the_program_are_killed_although_nobody_adopts_them() {
        // The program has time to die while the sweep deals with its younger siblings.
        let mut root = start(
            "sh -c '{ echo $$; sleep 20; echo survived; } & wait' &
            for _ in $(seq 50); do sleep 20 & done; echo started; wait",
        );
        let mut lines = BufReader::new(root.stdout.take().unwrap()).lines().map(Result::unwrap);
        let first: Vec<_> = lines.by_ref().take(2).collect();
        let program = first.iter().find_map(|line| pid_of(line.parse().ok()?)).unwrap();
        assert_eq!(kill_family(Some(program), Some((Pid::from_child(&root), &[]))), None);
        assert_eq!(lines.next(), None);
        root.wait().unwrap();
    }
}
