//! Measures the job queue: beside the last version and GroupMQ, with a large backlog, and while its keys move.

mod process;
pub mod production;

use std::time::{Duration, Instant};

use redis::{AsyncConnectionConfig, AsyncTypedCommands, Client, cmd};
use tokio::time::sleep;

use self::process::{Process, install_groupmq};
use crate::Result;
use crate::build::{LAST_RELEASE, TREE};
use crate::command::peak_memory;
use crate::selection::Selection;
use crate::server::{Meter, PERSISTENT, Server, busy_machine};
use crate::table::{Table, quantile, ratio};

pub const NEAR: &str = "The job queue on loopback";
pub const FAR: &str = "The job queue, 1 ms away";
pub const OURS: &str = TREE;
pub const GROUPMQ: &str = "GroupMQ";
pub const UNCONFIRMED: &str = "without waiting";
pub const LARGE_JOBS: &str = "jobs per second, 10 KB each";
pub const MANY_KEYS: &str = "jobs per second, 20,000 in 2,000 keys";
pub const ONE_KEY: &str = "jobs per second, all in one key";
pub const ONE_EACH: &str = "jobs per second, one in each key";
pub const PUSHES: &str = "pushes per second";
pub const DELAY: &str = "median time from push to start, in ms";
pub const CPU: &str = "CPU time of Redis for each job, in µs";
pub const BYTES: &str = "bytes for a queued job";
pub const IDLE: &str = "scripts per second of an idle worker";

pub const BACKLOG: &str = "One worker drains a backlog";
pub const SMALL: &str = "100,000 jobs";
pub const LARGE: &str = "1,000,000 jobs";
pub const RATE: &str = "jobs per second";
pub const MEMORY: &str = "peak memory of the worker, in MB";
pub const MOVE: &str = "moving its keys blocks Redis, in ms";

/// On loopback, rounds differ by up to half.
const NEAR_ROUNDS: usize = 21;
const FAR_ROUNDS: usize = 7;
const BACKLOG_ROUNDS: usize = 5;
const DISTANCE: Duration = Duration::from_millis(1);

/// One interval of a session's heartbeat.
const IDLE_TIME: Duration = Duration::from_secs(15);

/// Measures the queue beside its last version and GroupMQ. `BENCH_JOBS_SECONDS` leaves out the rounds that would end later.
pub async fn measure_loopback(selection: Selection<'_>) -> Result<Table> {
    let budget = match std::env::var("BENCH_JOBS_SECONDS") {
        Ok(text) => Duration::from_secs(
            text.parse().map_err(|_| "BENCH_JOBS_SECONDS must be a whole number")?,
        ),
        Err(_) => Duration::MAX,
    };
    let mut table = Table::new(format!("{}.", busy_machine()?));
    compare(&mut table, NEAR, NEAR_ROUNDS, budget, selection).await?;
    Ok(table)
}

/// Measures the other tables. The text of `--only` selects them by their titles.
pub async fn measure(selection: Selection<'_>) -> Result<Table> {
    let only = selection.text();
    let mut table = Table::new(format!("{}.", busy_machine()?));
    let selects = |section: &str| {
        let is_selected = match selection {
            Selection::Published => [FAR, BACKLOG].contains(&section),
            _ => section.contains(only),
        };
        if is_selected {
            eprintln!("{section}");
        }
        is_selected
    };
    if selects(FAR) {
        compare(&mut table, FAR, FAR_ROUNDS, Duration::MAX, selection).await?;
    }
    if selects(production::BURSTS) {
        production::measure_bursts(&mut table).await?;
    }
    if selects(production::REPLICAS) {
        production::measure_replicas(&mut table).await?;
    }
    if selects(production::FLEET) {
        production::measure_fleet(&mut table).await?;
    }
    if selects(BACKLOG) {
        measure_backlogs(&mut table, selection).await?;
    }
    if table.cells.is_empty() {
        return Err(format!("no table has {only} in its title").into());
    }
    Ok(table)
}

/// The machine's speed drifts within seconds, so all libraries run one load before any runs the next.
async fn compare(
    table: &mut Table,
    section: &'static str,
    rounds: usize,
    budget: Duration,
    selection: Selection<'_>,
) -> Result<()> {
    let mut libraries = vec![OURS, LAST_RELEASE];
    libraries.retain(|library| !selection.skips([section, MANY_KEYS, library]));
    match install_groupmq() {
        Ok(()) => libraries.push(GROUPMQ),
        Err(error) => eprintln!("GroupMQ is skipped: {error}"),
    }
    let began = Instant::now();
    for round in 1..=rounds {
        let round_began = Instant::now();
        eprintln!("round {round} of {rounds}: {}", libraries.join(", "));
        let mut queues = Vec::new();
        for &library in &libraries {
            queues.push(Queue::start(section, library).await);
        }
        for load in loads(section, round) {
            if selection.skips([section, load.row(), OURS]) {
                continue;
            }
            for queue in &queues {
                queue.measure(table, load).await?;
            }
        }
        if began.elapsed() + round_began.elapsed() > budget {
            break;
        }
        // This goes through all orders of up to three libraries.
        libraries.rotate_left(1);
        if round % libraries.len() == 0 {
            libraries.reverse();
        }
    }
    table.add_ratio(section, OURS, LAST_RELEASE);
    table.add_ratio(section, OURS, GROUPMQ);
    Ok(())
}

async fn measure_backlogs(table: &mut Table, selection: Selection<'_>) -> Result<()> {
    let mut backlogs = [(SMALL, 100_000), (LARGE, 1_000_000)];
    let drains = !selection.skips([BACKLOG, RATE, LARGE]);
    for distance in [None; BACKLOG_ROUNDS].into_iter().chain(drains.then_some(Some(DISTANCE))) {
        for (column, jobs) in backlogs {
            eprintln!("a backlog of {column}");
            let server = move_backlog(table, column, jobs).await?;
            if drains {
                drain_backlog(table, column, jobs, &server, distance).await?;
            }
        }
        backlogs.reverse();
    }
    // The single round at a distance is too little for a ratio.
    for row in [MOVE, RATE, MEMORY] {
        table.divide(
            [BACKLOG, row, &ratio(LARGE, SMALL)],
            [BACKLOG, row, LARGE],
            [BACKLOG, row, SMALL],
        );
    }
    Ok(())
}

#[derive(Clone, Copy)]
enum Load {
    Backlog { row: &'static str, jobs: usize, keys: usize, bytes: usize },
    LoneJobs { counts_idle_scripts: bool },
}

impl Load {
    /// The first row that it fills.
    fn row(self) -> &'static str {
        match self {
            Self::Backlog { row, .. } => row,
            Self::LoneJobs { .. } => DELAY,
        }
    }
}

fn loads(section: &str, round: usize) -> [Load; 5] {
    // One key needs a round trip for each job, so distance makes it slow.
    let in_one_key = if section == FAR { 2_000 } else { 10_000 };
    [
        Load::Backlog { row: ONE_KEY, jobs: in_one_key, keys: 1, bytes: 100 },
        Load::Backlog { row: ONE_EACH, jobs: 10_000, keys: 10_000, bytes: 100 },
        Load::Backlog { row: MANY_KEYS, jobs: 20_000, keys: 2_000, bytes: 100 },
        Load::Backlog { row: LARGE_JOBS, jobs: 5_000, keys: 500, bytes: 10_000 },
        // The count of an idle worker's scripts hardly varies, so one round is enough for it.
        Load::LoneJobs { counts_idle_scripts: round == 1 && section == NEAR },
    ]
}

/// One library's queue, with a server of its own for one round.
struct Queue {
    section: &'static str,
    library: &'static str,
    server: Server,
    url: String,
}

impl Queue {
    async fn start(section: &'static str, library: &'static str) -> Self {
        let server = Server::start(PERSISTENT).await;
        let url = if section == FAR { server.behind(DISTANCE) } else { server.url() };
        Self { section, library, server, url }
    }

    async fn measure(&self, table: &mut Table, load: Load) -> Result<()> {
        let Self { section, library, server, url } = self;
        let mut add = |row: &str, value: f64| table.add([section, row, library], value);
        match load {
            Load::Backlog { row, jobs, keys, bytes } => {
                let mut meter = Meter::connect(&[server.url()], &[]).await;
                let pushed =
                    Process::run(library, url, &format!("push {jobs} {keys} 0 {bytes}")).await?;
                let pushing = meter.end_phase().await;
                let worked = Process::work(library, url, jobs).await?.report().await?;
                add(row, worked.rate(jobs));
                if row == MANY_KEYS {
                    let cpu = pushing.cpu + meter.end_phase().await.cpu;
                    add(PUSHES, pushed.rate(jobs));
                    add(CPU, cpu.as_secs_f64() * 1e6 / jobs as f64);
                    add(BYTES, pushing.memory / jobs as f64);
                }
            }
            Load::LoneJobs { counts_idle_scripts } => {
                const JOBS: usize = 200;
                let mut worker = Process::work(library, url, JOBS).await?;
                Process::push(library, url, JOBS, JOBS, 20).await?;
                add(DELAY, quantile(&worker.report().await?.delays, 0.5) / 1000.0);
                if counts_idle_scripts {
                    sleep(Duration::from_millis(500)).await;
                    let mut meter = Meter::connect(&[server.url()], &["eval", "evalsha"]).await;
                    sleep(IDLE_TIME).await;
                    add(IDLE, meter.end_phase().await.commands / IDLE_TIME.as_secs_f64());
                }
            }
        }
        server.clear().await;
        Ok(())
    }
}

/// Pushes a backlog with ten jobs in each key, and moves it to the server that this returns.
async fn move_backlog(table: &mut Table, column: &str, jobs: usize) -> Result<Server> {
    let source = Server::start(PERSISTENT).await;
    let server = Server::start(PERSISTENT).await;
    Process::push(OURS, &source.url(), jobs, jobs / 10, 0).await?;
    table.add([BACKLOG, MOVE, column], move_keys(&source, &server).await?.as_secs_f64() * 1000.0);
    Ok(server)
}

/// The memory is the peak resident set, which only Linux reports.
async fn drain_backlog(
    table: &mut Table,
    column: &str,
    jobs: usize,
    server: &Server,
    distance: Option<Duration>,
) -> Result<()> {
    let (url, suffix) =
        distance.map_or((server.url(), ""), |it| (server.behind(it), ", 1 ms away"));
    let mut worker = Process::work(OURS, &url, jobs).await?;
    table.add([BACKLOG, &format!("{RATE}{suffix}"), column], worker.report().await?.rate(jobs));
    table.add(
        [BACKLOG, &format!("{MEMORY}{suffix}"), column],
        peak_memory(&worker.child).unwrap_or(f64::NAN),
    );
    Ok(())
}

/// Moves all keys with one `MIGRATE`, as `redis-cli` does for a slot with up to ten keys. The source is blocked meanwhile.
async fn move_keys(source: &Server, target: &Server) -> Result<Duration> {
    let patient = AsyncConnectionConfig::new().set_response_timeout(None);
    let mut connection =
        Client::open(source.url())?.get_multiplexed_async_connection_with_config(&patient).await?;
    let mut migrate = cmd("MIGRATE");
    migrate.arg("127.0.0.1").arg(target.url().rsplit(':').next()).arg(&["", "0", "60000", "KEYS"]);
    migrate.arg(connection.keys("*").await?);
    let began = Instant::now();
    migrate.exec_async(&mut connection).await?;
    Ok(began.elapsed())
}
