//! Limits that get more requests than they can serve.
//!
//! The other loads wait for their answers, so they slow down with the lock. Here the requests arrive at a fixed rate,
//! as they do in a real service. tokio's semaphore shows the most that a limit can serve, so each row has a run of it.
//!
//! Each run has a new process. Each mode of leasehold runs with the working tree and with the last version, one
//! right after the other. In the rows with "two versions", a process of each gets half of the requests; throttled processes
//! need not get equal shares of the grants. Each process records when its requests run, which gives the most at once.
//!
//! The fleets and the rows with deadlines or labels show where admission control settles, so their served requests count
//! from the third second on. In the first two, `fail_open_after` may exceed the limit. All other figures cover the whole run.
//!
//! With `max_wait` and `dropped`, the heaviest loads serve little just after the first waiters give up, because those have to
//! leave the queue. With several sessions, one of them may then get no reply for half of its wait, and take that for an outage.
//!
//! With 64 or 200 sessions and `max_waiters`, refusals keep Redis nearly saturated, because each asks for the subscribers of up
//! to 16 other sessions. On slow cores, replies then come so late that plain `fail_open` would lift the limit, even without
//! `max_waiters`. A stronger backoff would throttle a healthy service on a noisy network.

pub mod arrivals;
pub mod bare;
pub mod busy_names;
mod clients;
pub mod load;

use std::fmt;
use std::ops::Range;
use std::time::Duration;

use crate::build::{Build, LAST_RELEASE, TREE};
use crate::selection::Selection;
use crate::server::{Meter, Server, busy_machine};
use crate::table::{Failure, Kind, Table, readable};
use crate::{Result, plan, rounds};
use load::{Limiter, Load, Sample, Setting, Subject};

pub const SERVED: &str = "Overload: requests served per second";
pub const SHARE_OF_RELEASE: &str = "The same, as a share of what the last version serves";
pub const SHARE_OF_TOKIO: &str = "Limits, as a share of what tokio's semaphore serves";
/// Only the shares are shown.
const SERVED_BY_RELEASE: &str = "Requests served per second by the last version";
pub const WARM_UP_RATE: &str = "served per second";
pub const WARM_UP: &str = "The first two seconds of the rows that count from the third";
pub const EXCESS: &str = "Requests that ran above the limit";
pub const REDIS: &str = "CPU time of Redis, in cores";
pub const NEIGHBOUR: &str = "Failed acquires of the uncontended mutex";
pub const LOST: &str = "Losses of a mutex with a lease of 3 s on the same session";
const LONGEST_WAIT: &str = "The longest acquire of an uncontended mutex on the same session, in ms";
pub const OUTAGES: &str = "Requests that failed as if Redis were unreachable";
const VERSIONS: &str = "Two versions share the semaphore: requests served per second";

/// Requests per second: about 0.5, 2, 10 and 50 times what the semaphore can serve.
pub const RATES: [u32; 4] = [500, 2_000, 10_000, 50_000];

/// Ten times what the semaphores of the tenants can serve.
pub const TENANTS_RATE: u32 = 20_000;

/// The rounds of a complete run.
const ROUNDS: usize = 5;

/// Many sessions share one limit.
pub const FLEETS: [Row; 2] =
    [Row::semaphore(10_000, Setting::Fleet(64)), Row::semaphore(5_000, Setting::Fleet(200))];

pub const DEADLINES: Row = Row::semaphore(10_000, Setting::Deadlines);
pub const LABELS: Row = Row::semaphore(10_000, Setting::Labels);

/// What is offered, and where.
#[derive(Debug, Clone, Copy)]
pub struct Row {
    pub subject: Subject,
    pub rate: u32,
    pub setting: Setting,
}

#[derive(Debug, Clone, Copy)]
struct Run {
    row: Row,
    limiter: Limiter,
    /// Each build gets a process, and an equal share of the requests.
    builds: &'static [Build],
}

impl Row {
    pub const fn near(subject: Subject, rate: u32) -> Self {
        Self { subject, rate, setting: Setting::Near }
    }

    pub const fn distant(subject: Subject, rate: u32) -> Self {
        Self { subject, rate, setting: Setting::Distant }
    }

    pub const fn semaphore(rate: u32, setting: Setting) -> Self {
        Self { subject: Subject::Semaphore, rate, setting }
    }

    /// For example "semaphore, 2,000/s, 4 sessions, 1 ms away".
    pub fn name(self) -> String {
        let setting = match self.setting {
            Setting::Near => "",
            Setting::Distant => ", 4 sessions, 1 ms away",
            Setting::Fleet(sessions) => &format!(", {sessions} sessions"),
            Setting::Deadlines => ", deadline",
            Setting::Labels => ", labelled-bounded",
        };
        format!("{}, {}/s{setting}", self.subject.name(), readable(self.rate.into()))
    }

    /// Whether it can use up two cores. The rounds of the other rows agree within a few percent.
    fn is_heavy(self) -> bool {
        self.rate >= TENANTS_RATE || matches!(self.setting, Setting::Fleet(_))
    }

    /// The start of a run that is reported separately.
    fn warm_up(self) -> Option<Duration> {
        match self.setting {
            _ if self.subject.has_busy_names() => Some(busy_names::WARM_UP),
            Setting::Near | Setting::Distant => None,
            Setting::Fleet(_) | Setting::Deadlines | Setting::Labels => {
                Some(Duration::from_secs(2))
            }
        }
    }

    /// How long requests arrive. Heavy loads serve little at their start, which would dominate a short run.
    fn window(self) -> Duration {
        match self.warm_up() {
            _ if self.subject.has_busy_names() => busy_names::WINDOW,
            Some(warm_up) => warm_up + Duration::from_secs(3),
            None if self.rate <= 2_000 => Duration::from_secs(2),
            None => Duration::from_secs(4),
        }
    }
}

impl Run {
    fn row(self) -> String {
        self.row.name() + if self.builds.len() > 1 { ", two versions" } else { "" }
    }

    fn name(self) -> String {
        let build = if self.builds == [Build::LastRelease] { ", last version" } else { "" };
        format!("{}, {}{build}", self.row(), self.limiter.name())
    }

    /// In how many rounds it takes part. tokio's semaphore hardly varies, and no limit applies to the speed of the
    /// rivals or of two versions. A run with busy names is long enough by itself.
    fn rounds(self) -> usize {
        if !self.limiter.is_ours() || self.builds.len() > 1 || self.row.subject.has_busy_names() {
            1
        } else if self.row.is_heavy() {
            ROUNDS
        } else {
            3
        }
    }
}

/// Runs the selected loads, and prints each result. Every other round goes backwards. `--only` gets a single round.
pub async fn measure(selection: Selection<'_>) -> Result<Table> {
    let text = selection.text();
    let rounds = if text.is_empty() { ROUNDS } else { 1 };
    let mut plan = select(text);
    if selection == Selection::Published {
        plan.retain(|run| {
            let is_shown = run.row.subject.has_busy_names()
                || !selection.skips([SERVED, &run.row(), run.limiter.name()]);
            run.builds == [Build::Tree] && is_shown
        });
    }
    let window = chosen_window(selection)?;
    if window.is_some() {
        plan.retain(|run| run.builds == [Build::Tree] && run.limiter.is_ours());
    }
    if plan.is_empty() {
        return Err(format!("no load has {text} in its name").into());
    }
    let mut table = Table::new(format!("{}.", busy_machine()?));
    let server = Server::start(&[]).await;
    let distant = server.behind(Duration::from_millis(1));
    for round in 1..=rounds {
        plan.retain(|run| round <= run.rounds());
        for &run in &plan {
            eprint!("round {round} of {rounds}: {}: ", run.name());
            let is_distant = run.row.setting == Setting::Distant;
            let url = if is_distant { distant.clone() } else { server.url() };
            match offer(run, window.unwrap_or(run.row.window()), &server, url).await {
                Ok(outcome) => {
                    eprintln!("{outcome}");
                    let has_busy_names = run.row.subject.has_busy_names();
                    let record = if has_busy_names { busy_names::record } else { record };
                    record(&mut table, run, &outcome);
                }
                Err(error) => {
                    eprintln!("{error}");
                    let is_release = run.builds == [Build::LastRelease];
                    let section = if is_release { SERVED_BY_RELEASE } else { SERVED };
                    table.add([section, &run.row(), run.limiter.name()], f64::NAN);
                    table.failures.push(Failure {
                        section: SERVED.into(),
                        what: run.name(),
                        why: error.to_string(),
                        is_ours: run.limiter.is_ours(),
                    });
                }
            }
        }
        plan.reverse();
    }
    add_shares(&mut table);
    Ok(table)
}

/// The length of each run, if the user looks for a slow decline. Such figures must not be saved, so that needs `--only`.
fn chosen_window(selection: Selection<'_>) -> Result<Option<Duration>> {
    let Ok(seconds) = std::env::var("BENCH_OVERLOAD_SECONDS") else { return Ok(None) };
    match (seconds.parse(), selection) {
        (Ok(seconds @ 5..), Selection::Only(_)) => Ok(Some(Duration::from_secs(seconds))),
        _ => Err("BENCH_OVERLOAD_SECONDS needs --only, and a whole number of at least 5".into()),
    }
}

/// The runs whose names contain one of the texts that `|` separates, and tokio's semaphore in their rows.
fn select(texts: &str) -> Vec<Run> {
    let all = plan();
    let is_chosen = |run: &Run| texts.split('|').any(|text| run.name().contains(text));
    let has_chosen = |row| all.iter().any(|run| is_chosen(run) && run.row() == row);
    let is_needed = |run: &Run| run.limiter == Limiter::Tokio && has_chosen(run.row());
    all.iter().copied().filter(|run| is_chosen(run) || is_needed(run)).collect()
}

fn plan() -> Vec<Run> {
    use Limiter::{Bare, Dropped, FailOpen, FailOpenUnbounded, MaxWait, MaxWaiters};
    use Limiter::{Passing, Rslock, Tokio};
    use Subject::{Mutex, Semaphore, Tenants};
    let plotted = &[Tokio, MaxWait][..];
    let modes = &[Tokio, MaxWait, Dropped, MaxWaiters, FailOpen][..];
    let exclusive = &[Tokio, MaxWait, Dropped, Rslock][..];
    let fleet = &[Tokio, MaxWait, FailOpen, FailOpenUnbounded][..];
    let [half, twice, ten_times, fifty_times] = RATES;
    let rows = [
        (Row::near(Semaphore, half), plotted),
        (Row::near(Semaphore, twice), modes),
        (Row::near(Semaphore, ten_times), modes),
        (Row::near(Semaphore, fifty_times), modes),
        (Row::distant(Semaphore, half), plotted),
        (Row::distant(Semaphore, twice), modes),
        (Row::distant(Semaphore, ten_times), modes),
        (Row::distant(Semaphore, fifty_times), plotted),
        (Row::near(Mutex, ten_times), exclusive),
        (Row::distant(Mutex, ten_times), exclusive),
        (Row::near(Tenants, TENANTS_RATE), exclusive),
        (Row::distant(Tenants, TENANTS_RATE), exclusive),
        (FLEETS[0], &[Tokio, MaxWait, FailOpen, FailOpenUnbounded, Limiter::Try]),
        (FLEETS[1], fleet),
        (DEADLINES, &[Tokio, MaxWait]),
        (LABELS, &[Tokio, MaxWaiters]),
    ];
    let mut plan = Vec::new();
    for (row, limiters) in rows {
        for &limiter in limiters {
            plan.push(Run { row, limiter, builds: &[Build::Tree] });
            if limiter.is_ours() {
                plan.push(Run { row, limiter, builds: &[Build::LastRelease] });
            }
        }
        if row.subject != Mutex && !matches!(row.setting, Setting::Deadlines | Setting::Labels) {
            plan.push(Run { row, limiter: Passing, builds: &[Build::Tree] });
            plan.push(Run { row, limiter: Passing, builds: &[Build::LastRelease] });
            plan.push(Run { row, limiter: Bare, builds: &[Build::Tree] });
        }
    }
    for row in [twice, ten_times].map(|rate| Row::near(Semaphore, rate)) {
        plan.push(Run { row, limiter: MaxWait, builds: &[Build::Tree, Build::LastRelease] });
    }
    plan.extend(busy_names::runs());
    plan
}

/// What a run has measured.
struct Outcome {
    /// One for each build.
    samples: Vec<Sample>,
    /// The time after the warm-up, on the clock of the samples.
    counted: Range<Duration>,
    /// The CPU time of Redis, in cores.
    redis: f64,
}

/// Starts a process for each build.
async fn offer(run: Run, window: Duration, server: &Server, url: String) -> Result<Outcome> {
    let Run { row: row @ Row { subject, rate, setting }, limiter, builds } = run;
    let rate = rate / builds.len() as u32;
    let load = Load { subject, limiter, rate, setting, window, url };
    let commands = builds.iter().map(|build| build.command(&["offer"]));
    let commands = commands.collect::<Result<_>>()?;

    server.clear().await;
    let mut meter = Meter::connect(&[server.url()], &[]).await;
    let samples: Vec<Sample> = rounds::outputs(commands, &load).await?;
    let Sample { began, ended, .. } = samples[0];
    let redis = meter.end_phase().await.cpu.div_duration_f64(ended - began);
    Ok(Outcome { samples, counted: began + row.warm_up().unwrap_or_default()..ended, redis })
}

fn record(table: &mut Table, run: Run, Outcome { samples, counted, redis }: &Outcome) {
    let row = run.row();
    let column = run.limiter.name();
    let sample = &samples[0];
    let served = sample.per_second(counted);
    if run.builds == [Build::LastRelease] {
        table.add([SERVED_BY_RELEASE, &row, column], served);
        return;
    }
    if run.limiter.is_ours() {
        // Only failing open may lift the limit, and only during the warm-up.
        let fails_open = matches!(run.limiter, Limiter::FailOpen | Limiter::FailOpenUnbounded);
        let limited = if fails_open { counted.clone() } else { sample.began..counted.end };
        let excess = load::most_at_once(samples, &limited) - f64::from(run.row.subject.limit());
        table.add_incidents([EXCESS, &row, column], excess.max(0.0));
    }
    if let [_, theirs] = &samples[..] {
        let theirs = theirs.per_second(counted);
        table.add([VERSIONS, &row, TREE], served);
        table.add([VERSIONS, &row, LAST_RELEASE], theirs);
        return;
    }
    table.add([SERVED, &row, column], served);
    if matches!(run.limiter, Limiter::MaxWait | Limiter::Passing | Limiter::Bare)
        && run.row.subject != Subject::Mutex
        && let Some(best) = table.value(SERVED, &row, Limiter::Tokio.name())
    {
        table.add([SHARE_OF_TOKIO, &row, column], served / best);
    }
    if run.limiter != Limiter::Tokio {
        table.add([REDIS, &row, column], *redis);
    }
    if !run.limiter.is_ours() {
        return;
    }
    table.add_incidents([OUTAGES, &row, column], sample.outages.into());
    table.add_incidents([NEIGHBOUR, &row, column], sample.neighbour.failures.into());
    table.add_incidents([LOST, &row, column], u8::from(sample.neighbour.has_lost).into());
    table.add([LONGEST_WAIT, &row, column], plan::ms(sample.neighbour.longest_wait));
    let warm_up = sample.began..counted.start;
    if !warm_up.is_empty() {
        table.add([WARM_UP, &run.name(), WARM_UP_RATE], sample.per_second(&warm_up));
        table.add([WARM_UP, &run.name(), "most at once"], load::most_at_once(samples, &warm_up));
    }
}

/// Divides what each mode has served by the figure of the last version in the same round.
fn add_shares(table: &mut Table) {
    for run in plan().into_iter().filter(|run| run.builds == [Build::LastRelease]) {
        let row = run.row();
        let place = |section| [section, row.as_str(), run.limiter.name()];
        table.divide(place(SHARE_OF_RELEASE), place(SERVED), place(SERVED_BY_RELEASE));
    }
    table.cells.retain(|cell| cell.section != SERVED_BY_RELEASE);
    table.add_ratio(SHARE_OF_TOKIO, Limiter::Passing.name(), Limiter::MaxWait.name());
    let first = [SERVED, SHARE_OF_TOKIO, SHARE_OF_RELEASE];
    table.cells.sort_by_key(|cell| {
        (cell.kind != Kind::Incidents, first.map(|section| cell.section != section))
    });
}

/// One line about the first process, with a figure for each whole second.
impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sample = &self.samples[0];
        let served: Vec<_> = sample.seconds().map(|second| sample.per_second(&second)).collect();
        let at_once: Vec<_> =
            sample.seconds().map(|second| load::most_at_once(&self.samples, &second)).collect();
        write!(
            f,
            "{:.0}/s {served:.0?}, at once {at_once:.0?}, Redis {:.2} cores, {} unreachable",
            sample.per_second(&self.counted),
            self.redis,
            sample.outages
        )
    }
}
