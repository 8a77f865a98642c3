//! Counts the instructions of Redis and of the client with callgrind. Unlike times, they hardly depend on what else the
//! machine does.
//!
//! Each load is counted in several slices, which leaves out the start. The median slice is the result, and its profile
//! is kept.
//!
//! The counts repeat within about 2 %, so they show changes that are too small to time. They leave out the kernel, the periodic
//! work of Redis, and all time spent waiting. They depend on the instruction set and on the build of Redis.
//!
//! - A lock is acquired and released *alone*, or 16 at once in *groups*. *Beside a tombstone*, an earlier acquire of the same
//!   lock was cancelled.
//! - A *hand-over* is a release to the first waiter, and a new waiter that joins the queue. In a group, 16 permits of one
//!   semaphore are handed over at once. Waiters also ask Redis once a second, so an overloaded machine can add about 3 %.
//! - A *job* is its push and all that a worker with one slot does for it: the pick, the key's lock, the claim and the finish.
//!   Two jobs of one key share all but the push and the finish. In an *otherwise empty queue*, each job is pushed 100 ms after
//!   the last, so it also has to wake the worker. That worker has 16 slots, because with one each job would cost an extra pick.
//!   The load usually ends before the ids of its pushes expire, so the count leaves out their removal.
//! - A free permit of a *fleet* is only the acquire. The `ZCARD` semaphore is a script without a queue.
//! - A *multi-lock* consists of mutexes. Another session hands its busy member over, and that session's calls count too.
//! - Each *count of a latch* creates its own `Latch`.

mod coordination;
mod fleet;
mod jobs;
mod steps;
pub mod waits;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::SystemTime;

use serde::{Deserialize, Serialize};
use tokio::process::Command;

use crate::Result;
use crate::build::{Build, LAST_RELEASE, TREE};
use crate::server::{self, PERSISTENT, Server};
use crate::table::Table;
use coordination::Operation;
use fleet::Case;
use steps::{Kind, SLICES, Step};

pub const REDIS: &str = "Instructions of Redis for each lock or job";
pub const CLIENT: &str = "Instructions of the client for the same";

pub const GROUPS: &str = "uncontended mutexes, groups of 16";
pub const ONE_LIMIT: &str = "permits of one semaphore, groups of 16";
pub const HAND_OVER: &str = "hand-over of a mutex, 1 waiter";
pub const LONE_JOB: &str = "a job in an otherwise empty queue";
pub const TWO_MEMBERS: &str = "a multi-lock, 2 free members";
pub const MANY_MEMBERS: &str = "a multi-lock, 64 free members";
pub const LATCH: &str = "one of 200 counts of a latch";

pub const FLEET: &str = "Instructions of Redis for a call of a fleet";
pub const MUTEX_TRY: &str = "refused try of a mutex";
pub const TRY: &str = "refused try";
pub const NO_WAITERS: &str = "refusal with max_waiters(0)";
pub const FULL_QUEUE: &str = "refusal with max_waiters(50)";
pub const LOWEST_FREE: &str = "free permit with with_lowest_limit";
pub const LOWEST_TRY: &str = "refused try with with_lowest_limit";
pub const OTHER_LIMIT: &str = "join after set_limit";

/// The column that compares a lock beside a tombstone with the same lock alone.
pub const TOMBSTONE_COST: &str = "leasehold / alone";

#[derive(Clone, Copy)]
enum Load {
    Locks(Kind, Step),
    /// Jobs of a queue, with this many in each key.
    Jobs(usize),
    /// Jobs that find the queue empty and its worker idle.
    LoneJobs,
    Coordination(Operation),
    Fleet(Case),
}

const LOADS: [(&str, Load); 35] = [
    (GROUPS, Load::Locks(Kind::Mutex, Step::Group)),
    ("uncontended permits, groups of 16", Load::Locks(Kind::Permit, Step::Group)),
    ("uncontended read locks, groups of 16", Load::Locks(Kind::Read, Step::Group)),
    ("uncontended write locks, groups of 16", Load::Locks(Kind::Write, Step::Group)),
    (ONE_LIMIT, Load::Locks(Kind::Pool, Step::OneName)),
    ("uncontended mutex, alone", Load::Locks(Kind::Mutex, Step::Alone)),
    ("uncontended permit, alone", Load::Locks(Kind::Permit, Step::Alone)),
    ("uncontended read lock, alone", Load::Locks(Kind::Read, Step::Alone)),
    ("uncontended write lock, alone", Load::Locks(Kind::Write, Step::Alone)),
    ("uncontended mutex, beside a tombstone", Load::Locks(Kind::Mutex, Step::BesideTombstone)),
    ("uncontended permit, beside a tombstone", Load::Locks(Kind::Permit, Step::BesideTombstone)),
    ("uncontended read lock, beside a tombstone", Load::Locks(Kind::Read, Step::BesideTombstone)),
    ("uncontended write lock, beside a tombstone", Load::Locks(Kind::Write, Step::BesideTombstone)),
    (HAND_OVER, Load::Locks(Kind::Mutex, Step::HandOver(1))),
    ("hand-over of a mutex, 7 waiters", Load::Locks(Kind::Mutex, Step::HandOver(7))),
    ("hand-over of a permit, 1 waiter", Load::Locks(Kind::Permit, Step::HandOver(1))),
    ("hand-over of a permit, 7 waiters", Load::Locks(Kind::Permit, Step::HandOver(7))),
    ("hand-over of permits, groups of 16", Load::Locks(Kind::Pool, Step::GroupHandOver)),
    ("a job, one in each key", Load::Jobs(1)),
    ("a job, two in each key", Load::Jobs(2)),
    (LONE_JOB, Load::LoneJobs),
    (TWO_MEMBERS, Load::Coordination(Operation::Free(2))),
    (MANY_MEMBERS, Load::Coordination(Operation::Free(64))),
    ("a multi-lock, 1 of 2 members busy", Load::Coordination(Operation::OneBusy(2))),
    ("a multi-lock, 1 of 64 members busy", Load::Coordination(Operation::OneBusy(64))),
    (LATCH, Load::Coordination(Operation::Count)),
    (MUTEX_TRY, Load::Fleet(Case::MutexTry)),
    (TRY, Load::Fleet(Case::Try)),
    (NO_WAITERS, Load::Fleet(Case::MaxWaiters(0))),
    (FULL_QUEUE, Load::Fleet(Case::MaxWaiters(50))),
    (LOWEST_FREE, Load::Fleet(Case::LowestFree)),
    (LOWEST_TRY, Load::Fleet(Case::LowestTry)),
    (OTHER_LIMIT, Load::Fleet(Case::JoinAfterSetLimit)),
    ("for comparison, a refusal of a ZCARD semaphore", Load::Fleet(Case::ZcardRefusal)),
    ("for comparison, a free permit of a ZCARD semaphore", Load::Fleet(Case::ZcardFree)),
];

/// In the working directory.
const PROFILES: &str = "callgrind";

/// The work for one lock or job.
#[derive(Debug, Serialize, Deserialize)]
struct Counts {
    redis: f64,
    client: f64,
    scripts: f64,
}

/// What counts depend on: the server, and when the client was built.
type Origin = (String, SystemTime);

pub fn has_valgrind() -> bool {
    std::process::Command::new("valgrind").arg("--version").output().is_ok()
}

/// Counts the loads whose names contain the text.
pub async fn measure(text: &str) -> Result<Table> {
    if !has_valgrind() {
        return Err("valgrind is missing: install it with the system's package manager".into());
    }
    let mut table = Table::new(format!("{}.", server::machine()?));
    for (row, load) in LOADS.into_iter().filter(|(row, _)| row.contains(text)) {
        eprint!("\r\x1b[Kcounting: {row}");
        let ours = count(row, load, Build::Tree).await?;
        let theirs = count_release(row, load).await?;
        if let Load::Fleet(_) = load {
            table.add([FLEET, row, TREE], ours.redis);
            table.add([FLEET, row, LAST_RELEASE], theirs.redis);
            continue;
        }
        for (column, counts) in [(TREE, &ours), (LAST_RELEASE, &theirs)] {
            table.add([REDIS, row, column], counts.redis);
            table.add([CLIENT, row, column], counts.client);
        }
        table.add([CLIENT, row, "scripts sent"], ours.scripts);
    }
    for row in waits::ROWS.into_iter().filter(|row| row.contains(text)) {
        waits::measure(&mut table, row).await?;
    }
    eprint!("\r\x1b[K");
    if table.cells.is_empty() {
        return Err(format!("no load has {text} in its name").into());
    }
    table.add_ratio(REDIS, TREE, LAST_RELEASE);
    table.add_ratio(CLIENT, TREE, LAST_RELEASE);
    table.add_ratio(FLEET, TREE, LAST_RELEASE);
    for (row, _) in LOADS {
        if let Some(lock) = row.strip_suffix(", beside a tombstone") {
            let alone = format!("{lock}, alone");
            table.divide([REDIS, row, TOMBSTONE_COST], [REDIS, row, TREE], [REDIS, &alone, TREE]);
        }
    }
    eprintln!(
        "The profiles for callgrind_annotate are in {}.",
        std::path::absolute(PROFILES)?.display()
    );
    Ok(table)
}

/// Runs a load in this process, which callgrind watches.
pub async fn put_load(row: &str, url: &str) -> Result<()> {
    let (_, load) = LOADS.into_iter().find(|load| load.0 == row).ok_or("no such load")?;
    let scripts = match load {
        Load::Locks(kind, step) => steps::run(kind, step, url).await,
        Load::Jobs(in_each_key) => jobs::run(in_each_key, url).await,
        Load::LoneJobs => jobs::run_alone(url).await,
        Load::Coordination(operation) => coordination::run(operation, url).await,
        Load::Fleet(case) => fleet::run(case, url).await,
    };
    println!("{scripts}");
    std::process::exit(0)
}

/// The last version does not change, so its counts are reused.
async fn count_release(row: &str, load: Load) -> Result<Counts> {
    let release = Build::LastRelease;
    let path = file(row, release, "json");
    let origin = (server::version()?, fs::metadata(release.program()?)?.modified()?);
    let saved = fs::read(&path).ok().and_then(|json| serde_json::from_slice(&json).ok());
    if let Some((_, counts)) = saved.filter(|saved: &(Origin, Counts)| saved.0 == origin) {
        return Ok(counts);
    }
    let counts = count(row, load, release).await?;
    fs::write(path, serde_json::to_vec(&(origin, &counts))?)?;
    Ok(counts)
}

async fn count(row: &str, load: Load, build: Build) -> Result<Counts> {
    let slices = std::path::absolute(file(row, build, "slices"))?;
    fs::remove_dir_all(&slices).ok(); // An interrupted run leaves them.
    fs::create_dir_all(&slices)?;
    let (redis, client) = (slices.join("redis"), slices.join("client"));

    // What Redis does on a timer, and for slow commands, would count more on a busy machine.
    let without_timer = ["--toggle-collect=serverCron".into(), "--collect-atstart=yes".into()];
    let watched = [&callgrind("echoCommand", &redis)[..], &without_timer].concat();
    let persistence = if matches!(load, Load::Jobs(_) | Load::LoneJobs) { PERSISTENT } else { &[] };
    let options = [&["--hz", "1", "--slowlog-log-slower-than", "-1"], persistence].concat();
    let server = Server::start_under(&watched, &options).await;
    let [valgrind, options @ ..] = callgrind("end_of_slice", &client);
    let mut command = Command::new(valgrind);
    command.args(options).arg(build.program()?).args(["count", row, &server.url()]);
    let output = command.stdout(Stdio::piped()).kill_on_drop(true).spawn()?;
    let output = output.wait_with_output().await?;
    drop(server);
    if !output.status.success() {
        return Err(format!("{row} failed ({}): {}", build.name(), output.status).into());
    }

    let in_slice = match load {
        Load::Locks(_, step) => step.locks(),
        Load::Jobs(_) => jobs::IN_SLICE,
        Load::LoneJobs => jobs::LONE_IN_SLICE,
        Load::Coordination(operation) => operation.in_slice(),
        Load::Fleet(_) => fleet::IN_SLICE,
    };
    let counts = Counts {
        redis: keep_median(&redis, &file(row, build, "redis"))? / in_slice as f64,
        client: keep_median(&client, &file(row, build, "client"))? / in_slice as f64,
        scripts: String::from_utf8(output.stdout)?.trim().parse()?,
    };
    fs::remove_dir_all(slices)?;
    Ok(counts)
}

/// A command that writes the profiles `path.1`, `path.2` and so on, one before each call of the function.
fn callgrind(function: &str, path: &Path) -> [String; 5] {
    [
        "valgrind".into(),
        "--quiet".into(),
        "--tool=callgrind".into(),
        format!("--dump-before={function}"),
        format!("--callgrind-out-file={}", path.display()),
    ]
}

/// Keeps the profile of the median slice, and returns its instructions. The first profile contains the start.
fn keep_median(profiles: &Path, to: &Path) -> Result<f64> {
    let mut slices = Vec::new();
    for number in 2..SLICES + 2 {
        let path = profiles.with_extension(number.to_string());
        let profile = fs::read_to_string(&path).map_err(|error| {
            format!("{}: {error}; does the program lack its symbols?", path.display())
        })?;
        let total = profile.lines().find_map(|line| line.strip_prefix("totals: "));
        slices.push((total.ok_or("a profile has no total")?.parse::<u64>()?, profile));
    }
    slices.sort();
    let (instructions, profile) = &slices[SLICES / 2];
    // Calls that began before the slice have the count 0. callgrind_annotate would charge their cost to the caller.
    fs::write(to, profile.replace("\ncalls=0 ", "\ncalls=1 "))?;
    Ok(*instructions as f64)
}

/// For example `callgrind/free-mutex-alone.release.redis`.
fn file(row: &str, build: Build, extension: &str) -> PathBuf {
    let build = if build == Build::Tree { "" } else { ".release" };
    Path::new(PROFILES)
        .join(format!("{}{build}.{extension}", row.replace(',', "").replace(' ', "-")))
}
