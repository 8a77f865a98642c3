//! The tables of the documentation: which cells of the results they show, and under which titles.
//!
//! `scripts/bench --published` runs the loads of these cells and of the plots, and no others. No cell here may show the last
//! version. A row in which a rival wins has to stay.

use std::sync::LazyLock;

use crate::build::TREE;
use crate::coordination::{self, FROZEN};
use crate::fleet::{self, restart};
use crate::locks::{
    BARE, DISTRIBUTED_LOCK, EAGER_RSLOCK, FAIR_LOCK, MUTEX, PASSING, PERMIT, PYTHON, QUARANTINE,
    REDIS_LOCK, REDLOCK, REPLICAS, RSLOCK, UNSUBSCRIBED, WRITE,
};
use crate::overload::load::Limiter::{
    self, Bare, Dropped, FailOpen, MaxWait, Passing, Rslock, Tokio,
};
use crate::overload::load::Subject::{Mutex, Semaphore, Tenants};
use crate::overload::{self, FLEETS, SERVED, TENANTS_RATE, busy_names};
use crate::plan::{self, BUSY, COMMANDS, COST, FREE, HAND_OVER, POLLING};
use crate::queue::{self, GROUPMQ};
use crate::service::{self, limit};
use crate::{
    COMMAND, COMPARE, COORDINATION, DISTANT, FLEET, JOBS, OVERLOAD, PARTITIONS, QUEUE, SATURATION,
    SERVICE,
};
use crate::{command, partitions, plots, quarantine, saturation};

const MEASUREMENTS: &str = "crates/leasehold/src/guide/measurements.md";

pub static EXCERPTS: LazyLock<Vec<Excerpt>> = LazyLock::new(|| {
    vec![
        headline(),
        hand_overs(),
        uncontended_locks(),
        busy_lock(),
        costs(),
        command(),
        replicas(),
        coordination(),
        limit_with_room(),
        overload(),
        cost_of_overload(),
        many_busy_names(),
        saturated_server(),
        job_queue(),
        moved_queue(),
        partitions(),
        fleet(),
    ]
});

/// Stands for a column in which a row has no figure.
const BLANK: &str = "";

/// One table of a page.
#[derive(Default)]
pub struct Excerpt {
    /// Names its place on the page.
    pub name: &'static str,
    pub page: &'static str,
    /// The parts whose results it needs.
    pub parts: &'static [&'static str],
    pub header: Vec<&'static str>,
    pub lines: Vec<Line>,
    /// The sections of incidents that are listed below the table.
    pub incidents: &'static [&'static str],
}

pub struct Line {
    pub title: String,
    /// The section, row and column of each figure in the results.
    pub places: Vec<[String; 3]>,
}

/// Whether a table or a plot shows the cell at this section, row and column.
pub fn shows(place: [&str; 3]) -> bool {
    let mut lines = EXCERPTS.iter().flat_map(|excerpt| &excerpt.lines);
    plots::shows(place) || lines.any(|line| line.places.iter().any(|shown| *shown == place))
}

impl Excerpt {
    fn new(
        name: &'static str,
        parts: &'static [&'static str],
        corner: &'static str,
        columns: &[&'static str],
    ) -> Self {
        let header = [&[corner], columns].concat();
        Self { name, page: MEASUREMENTS, parts, header, ..Self::default() }
    }

    /// Adds rows of the results that have the same titles and columns here.
    fn rows(&mut self, section: &str, rows: &[&str]) {
        let columns = self.header[1..].to_vec();
        for row in rows {
            self.row(row, section, row, &columns);
        }
    }

    /// Adds these columns of a row of the results, under a title of its own.
    fn row(&mut self, title: &str, section: &str, row: &str, columns: &[&str]) {
        self.line(title, columns.iter().map(|column| [section, row, column]));
    }

    fn line<'a>(&mut self, title: &str, places: impl IntoIterator<Item = [&'a str; 3]>) {
        let places = places.into_iter().map(|place| place.map(String::from)).collect();
        self.lines.push(Line { title: title.into(), places });
    }
}

/// Repeats figures of the other tables.
fn headline() -> Excerpt {
    let titles = [TREE, "rslock, default retry delay of up to 200 ms", "rslock, up to 10 ms"];
    let mut table = Excerpt::new(
        "headline",
        &[COMPARE, DISTANT, OVERLOAD],
        "With 1 ms added to each round trip",
        &titles,
    );
    table.page = "README.md";
    for (title, section, row) in [
        ("hand-over to the next waiter, median in ms", HAND_OVER, "median, 1 ms away"),
        ("commands per second while 8 tasks wait", COMMANDS, POLLING),
        (
            "one busy lock, 8 tasks: acquired per second",
            BUSY,
            "8 tasks, 1 ms away: acquired per second",
        ),
        (
            "one busy lock, 8 tasks: longest wait in ms",
            BUSY,
            "8 tasks, 1 ms away: longest wait in ms",
        ),
        ("uncontended locks per second, 1 task", FREE, "1 task, 1 ms away"),
        ("uncontended locks per second, 64 tasks", FREE, "64 tasks, 1 ms away"),
        ("without that delay: uncontended locks per second, 1 task", FREE, "1 task"),
    ] {
        table.row(title, section, row, &[MUTEX, RSLOCK, EAGER_RSLOCK]);
    }
    table.row(
        "an overloaded semaphore: served per second, of 1,000 possible",
        SERVED,
        &overload::Row::distant(Semaphore, 10_000).name(),
        &[Passing.name(), BLANK, BLANK],
    );
    table
}

fn hand_overs() -> Excerpt {
    let locks = [
        MUTEX,
        UNSUBSCRIBED,
        BARE,
        RSLOCK,
        EAGER_RSLOCK,
        REDLOCK,
        REDIS_LOCK,
        DISTRIBUTED_LOCK,
        PYTHON,
    ];
    let mut table = Excerpt::new("hand-overs", &[COMPARE, DISTANT], "Hand-over in ms", &locks);
    table.rows(
        HAND_OVER,
        &["median", "99th percentile", "median, 1 ms away", "99th percentile, 1 ms away"],
    );
    table.row("commands per second of 8 waiters, 1 ms away", COMMANDS, POLLING, &locks);
    table
}

fn uncontended_locks() -> Excerpt {
    let locks = [MUTEX, BARE, RSLOCK, EAGER_RSLOCK, REDLOCK, REDIS_LOCK, DISTRIBUTED_LOCK];
    let mut table =
        Excerpt::new("uncontended locks", &[COMPARE, DISTANT], "Locks per second", &locks);
    for place in ["", ", 1 ms away"] {
        for tasks in plan::TASKS {
            table.rows(FREE, &[&(plan::count(tasks, "task") + place)]);
        }
    }
    table.rows(FREE, &["64 tasks, cluster"]);
    table
}

fn busy_lock() -> Excerpt {
    let locks = [MUTEX, PASSING, RSLOCK, EAGER_RSLOCK, REDLOCK, REDIS_LOCK, DISTRIBUTED_LOCK];
    let mut table = Excerpt::new("a busy lock", &[COMPARE, DISTANT], "One lock", &locks);
    for who in ["8 tasks", "4 processes with 4 tasks"] {
        for place in ["", ", 1 ms away"] {
            for what in ["acquired per second", "longest wait in ms"] {
                table.rows(BUSY, &[&format!("{who}{place}: {what}")]);
            }
        }
    }
    table.rows(BUSY, &["8 tasks: least / most successful task"]);
    table
}

fn costs() -> Excerpt {
    let locks = [MUTEX, FAIR_LOCK, WRITE, PERMIT, BARE];
    let mut table = Excerpt::new("costs", &[COMPARE, SERVICE], "Cost in Redis", &locks);
    table.rows(
        COST,
        &[plan::SERVER_TIME, plan::HELD_BYTES, plan::LISTPACK_BYTES, plan::WAITER_BYTES],
    );
    table.row("bytes for a released name", plan::LEFT, plan::BYTES_LEFT, &locks);
    table.row("% of a core to renew 100,000 locks", plan::LEASES, plan::RENEWALS, &locks);
    let crowded = service::beside_holders(120);
    for (title, settings) in
        [(&*crowded, service::DEFAULTS), ("the same, with larger listpacks", service::LISTPACKS)]
    {
        table.row(title, service::LISTPACK_COST, &crowded, &[BLANK, BLANK, BLANK, settings, BLANK]);
    }
    table
}

fn command() -> Excerpt {
    let mut table = Excerpt::new("the command", &[COMMAND], "100,000 held locks", &[TREE]);
    table.rows(command::SECTION, &[command::LS_SERVER, command::TOP_SERVER]);
    table
}

fn replicas() -> Excerpt {
    let locks = [MUTEX, REPLICAS, QUARANTINE];
    let mut table = Excerpt::new("replicas", &[crate::QUARANTINE], "Acquired per second", &locks);
    table.rows(quarantine::SECTION, &[quarantine::ONE_TASK, quarantine::MANY_TASKS]);
    table
}

fn coordination() -> Excerpt {
    let titles = ["time", "time of the rival", "CPU time of Redis", "CPU time for the rival"];
    let mut table =
        Excerpt::new("other primitives", &[COORDINATION], "µs for each operation", &titles);
    for (row, rival) in [
        ("Latch: a batch of 20 jobs, 4 waiters", BARE),
        ("Latch: a batch of 200 jobs, 40 waiters", BARE),
        ("MultiLock: a transfer, 8 tasks, 100 accounts", BARE),
        ("MultiLock: a transfer, 80 tasks, 1000 accounts", BARE),
        ("RwLock: 20 readers behind a writer", BARE),
        ("RwLock: 200 readers behind a writer", BARE),
        ("QuorumLock: a deposit, 8 tasks", RSLOCK),
        ("QuorumLock: a deposit, 80 tasks", RSLOCK),
        (FROZEN, RSLOCK),
    ] {
        let pair = |section| [[section, row, TREE], [section, row, rival]];
        table.line(row, [coordination::TIME, coordination::CPU].map(pair).concat());
    }
    table
}

fn limit_with_room() -> Excerpt {
    let limiters = [limit::PLAIN, limit::PASSING, limit::BARE, limit::TOKIO];
    let mut table = Excerpt::new("a limit with room", &[SERVICE], "100 permits", &limiters);
    let rows = [service::LOOP, service::SHORT_REQUESTS, service::LONG_REQUESTS, service::QUIET];
    table.rows(service::WITH_ROOM, &rows);
    table
}

const LIMITERS: [Limiter; 7] = [MaxWait, Passing, FailOpen, Dropped, Bare, Rslock, Tokio];

/// Each row under overload, and the limiters that it leaves out to save time.
fn overloads() -> [(overload::Row, &'static [Limiter]); 10] {
    use overload::Row;
    [
        (Row::near(Semaphore, 10_000), &[Dropped]),
        (Row::distant(Semaphore, 10_000), &[Dropped]),
        (Row::near(Semaphore, 50_000), &[Dropped]),
        (Row::distant(Semaphore, 50_000), &[]),
        (FLEETS[0], &[]),
        (FLEETS[1], &[]),
        (Row::near(Tenants, TENANTS_RATE), &[]),
        (Row::distant(Tenants, TENANTS_RATE), &[]),
        (Row::near(Mutex, 10_000), &[]),
        (Row::distant(Mutex, 10_000), &[]),
    ]
}

fn overload() -> Excerpt {
    let mut table =
        Excerpt::new("overload", &[OVERLOAD], "Served per second", &LIMITERS.map(Limiter::name));
    for (row, left_out) in overloads() {
        let columns = LIMITERS.map(|it| if left_out.contains(&it) { BLANK } else { it.name() });
        let name = row.name();
        table.row(&name, SERVED, &name, &columns);
        if FLEETS.iter().any(|fleet| fleet.name() == name) {
            let runs = LIMITERS.map(|limiter| format!("{name}, {}", limiter.name()));
            let places = runs.iter().map(|run| [overload::WARM_UP, run, overload::WARM_UP_RATE]);
            table.line("the same, in the first two seconds", places);
        }
    }
    table
}

fn cost_of_overload() -> Excerpt {
    let limiters = [MaxWait, Passing, Bare, Rslock].map(Limiter::name);
    let mut table =
        Excerpt::new("the cost of overload", &[OVERLOAD], "CPU time of Redis, in cores", &limiters);
    for (row, _) in overloads() {
        table.rows(overload::REDIS, &[&row.name()]);
    }
    table.incidents = &[overload::EXCESS, overload::OUTAGES, overload::NEIGHBOUR];
    table
}

fn many_busy_names() -> Excerpt {
    use busy_names::{LOST, MEAN, REDIS, ROWS, SHARE, WORST};
    let mut table =
        Excerpt::new("busy names", &[OVERLOAD], "Share of the capacity", &[MEAN, WORST, REDIS]);
    for (row, limiter) in ROWS {
        table.rows(SHARE, &[&busy_names::title(row, limiter)]);
    }
    table.incidents = &[LOST];
    table
}

fn saturated_server() -> Excerpt {
    use saturation::load::Kind;
    use saturation::{FAILED, KINDS, LOST, MEAN, OFFERED, SERVED, SESSIONS, WORST};
    let columns = ["offered at 1", "served at 1/2", "at 1", "at 4", "mean at 4", "worst 5 s"];
    let mut table = Excerpt::new("saturation", &[SATURATION], "Requests per second", &columns);
    let places =
        [(OFFERED, "1"), (SERVED, "1/2"), (SERVED, "1"), (SERVED, "4"), (MEAN, "4"), (WORST, "4")];
    let ours = KINDS.into_iter().flat_map(|kind| SESSIONS.map(|sessions| (kind, sessions, TREE)));
    let rivals = SESSIONS.map(|sessions| (Kind::Mutex, sessions, Kind::Rslock.name()));
    for (kind, sessions, who) in ours.chain(rivals) {
        let row = saturation::row(kind, sessions, who);
        let title = format!("{}, {sessions} sessions", if who == TREE { kind.name() } else { who });
        table.line(&title, places.map(|(section, column)| [section, &*row, column]));
    }
    table.incidents = &[LOST, FAILED];
    table
}

fn job_queue() -> Excerpt {
    let libraries = [TREE, GROUPMQ];
    let mut table = Excerpt::new("the job queue", &[JOBS, QUEUE], "One worker", &libraries);
    let rates = [queue::MANY_KEYS, queue::ONE_EACH, queue::PUSHES];
    table.rows(queue::NEAR, &rates);
    table.rows(queue::NEAR, &[queue::DELAY, queue::CPU, queue::BYTES, queue::IDLE]);
    for row in [queue::MANY_KEYS, queue::ONE_KEY, queue::DELAY] {
        table.row(&format!("1 ms away: {row}"), queue::FAR, row, &libraries);
    }
    table
}

fn moved_queue() -> Excerpt {
    let mut table =
        Excerpt::new("a moved queue", &[QUEUE], "A backlog", &[queue::SMALL, queue::LARGE]);
    table.rows(queue::BACKLOG, &[queue::MOVE]);
    table
}

fn partitions() -> Excerpt {
    use partitions::{CEILING, CPU, IDLE_CPU, IDLE_SCRIPTS, ONE, SECTION, TWELVE};
    let mut table = Excerpt::new("partitions", &[PARTITIONS], "Three masters", &[ONE, TWELVE]);
    table.rows(SECTION, &[CEILING, CPU, IDLE_SCRIPTS, IDLE_CPU]);
    table
}

fn fleet() -> Excerpt {
    let mut table = Excerpt::new("a fleet", &[FLEET], "A fleet", &[fleet::LARGEST]);
    for row in ["a limit", "a rate limit", "a mutex", "a queue"] {
        table.row(&format!("scripts per second for {row}"), fleet::SCRIPTS, row, &[fleet::LARGEST]);
    }
    for row in restart::Settings::ALL.map(restart::Settings::row) {
        table.row(
            &format!("seconds to recover from {row}"),
            restart::SECTION,
            row,
            &[fleet::LARGEST],
        );
    }
    table
}
