//! Each tick of a job has one run that ends.

mod crowds;
mod deployments;
mod trouble;

use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use leasehold_leader::{Closed, Job, LockOptions, Schedule, TickError};
use leasehold_tests::rounds;
use leasehold_tests::scenarios::{Client, Kind, Rig};
use leasehold_tests::units::{HOUR, MINUTE, MS, SECOND};
use tokio::task::JoinHandle;
use tokio::time::sleep;

use crate::client::{HAND_OVER, spawn};

const LEASE: Duration = Duration::from_secs(30);

/// A run of a job.
#[derive(Debug, Clone)]
struct Run {
    /// When it was due, began and ended, by the server's clock.
    tick: Duration,
    began: Duration,
    ended: Option<Duration>,
    is_repeat: bool,
    process: usize,
}

/// A job that several processes have, and all of its runs.
#[derive(Clone)]
struct Log {
    schedule: Schedule,
    takes: Duration,
    options: LockOptions,
    set: fn(Job) -> Job,
    /// The run with this number panics.
    panics: Option<usize>,
    runs: Arc<Mutex<Vec<Run>>>,
    reports: Arc<Mutex<Vec<TickError>>>,
}

impl Log {
    fn new(schedule: Schedule, takes: Duration) -> Self {
        let (options, runs, reports) = Default::default();
        Self { schedule, takes, options, set: |job| job, panics: None, runs, reports }
    }

    /// Starts processes that have the job.
    async fn start(&self, rig: &Rig, processes: usize) -> Vec<Client> {
        let mut clients = Vec::new();
        for _ in 0..processes {
            clients.push(rig.client().await);
            drop(self.start_in(rig, clients.last().unwrap(), clients.len() - 1));
        }
        clients
    }

    fn job(&self, client: &Client) -> Job {
        let job =
            Job::with_options(client.session(), "job", self.schedule.clone(), self.options.clone());
        let reports = self.reports.clone();
        (self.set)(job.unwrap()).on_error(move |error| {
            reports.lock().unwrap().extend(error.downcast_ref::<TickError>().cloned());
        })
    }

    fn start_in(
        &self,
        rig: &Rig,
        client: &Client,
        process: usize,
    ) -> JoinHandle<Result<(), Closed>> {
        let (log, server, job) = (self.clone(), rig.simulation().1.clone(), self.job(client));
        let work = async move {
            job.run(async |tick| {
                let due = tick.time().duration_since(SystemTime::UNIX_EPOCH).unwrap();
                let (began, is_repeat) = (server.time(), tick.is_repeat());
                let run = Run { tick: due, began, ended: None, is_repeat, process };
                let number = {
                    let mut runs = log.runs.lock().unwrap();
                    runs.push(run);
                    runs.len() - 1
                };
                assert_ne!(Some(number), log.panics, "this run panics on purpose");
                sleep(log.takes).await;
                log.runs.lock().unwrap()[number].ended = Some(server.time());
            })
            .await
        };
        spawn(client, work)
    }

    fn reports(&self) -> Vec<TickError> {
        self.reports.lock().unwrap().clone()
    }

    /// For each run: how many periods after the first one it was due, whether it was a repeat, and whether it ended.
    fn story(&self, period: Duration) -> Vec<(u64, bool, bool)> {
        let runs = self.runs();
        let number = |run: &Run| (run.tick - runs[0].tick).as_secs() / period.as_secs();
        runs.iter().map(|run| (number(run), run.is_repeat, run.ended.is_some())).collect()
    }

    fn runs(&self) -> Vec<Run> {
        self.runs.lock().unwrap().clone()
    }

    /// The ticks whose runs have ended, in the order of the runs.
    fn done(&self) -> Vec<Duration> {
        self.runs().iter().filter(|run| run.ended.is_some()).map(|run| run.tick).collect()
    }
}

/// Runs a scenario that ends when nobody runs the job.
pub(crate) fn play(scenario: impl AsyncFn(&Rig) + Copy + Send + Sync + 'static) {
    crate::client::play(Kind::Mutex, async move |rig: &Rig| {
        scenario(rig).await;
        rig.lose_data().await; // The latch of the last tick would stay until the next one.
    });
}

/// Waits until this long after the next time at which an hourly job is due.
pub(crate) async fn after_the_hour(rig: &Rig, span: Duration) {
    let now = rig.simulation().1.time().as_secs_f64();
    sleep(Duration::from_secs_f64(3600.0 - now % 3600.0) + span).await;
}

/// However short the run is, and whichever clock is fast.
#[test]
fn each_tick_is_run_by_one_process() {
    for ppm in [-5000, 0, 5000] {
        let scenario = async move |rig: &Rig| {
            let (_, server) = rig.simulation();
            server.set_clock_rate(ppm);
            let log = Log::new(Schedule::every(MINUTE), MS);
            let _processes = log.start(rig, 5).await;
            let first = server.time();
            sleep(rounds(120) * MINUTE + MINUTE / 2).await;
            let last = server.time();
            let ticks = (1..).map(|minute| minute * MINUTE);
            let ticks = ticks.skip_while(|tick| *tick < first).take_while(|tick| *tick < last);
            assert_eq!(log.done(), ticks.collect::<Vec<_>>(), "{ppm} ppm");
            let is_on_time = |run: &Run| run.began < run.tick + SECOND && !run.is_repeat;
            assert!(log.runs().iter().all(is_on_time), "{:?}", log.runs());
        };
        play(scenario);
    }
}

#[test]
fn tick_of_a_killed_process_is_started_again_once() {
    play(async |rig| {
        let log = Log::new(Schedule::every(HOUR), MINUTE);
        let mut processes = log.start(rig, 3).await;
        after_the_hour(rig, MINUTE / 2).await;
        let runner = log.runs()[0].process;
        rig.kill(&processes.remove(runner));
        sleep(3 * MINUTE).await;
        let runs = log.runs();
        assert!(runs.len() == 2 && runs[1].is_repeat && runs[1].tick == runs[0].tick, "{runs:?}");
        assert!(runs[1].began <= runs[0].began + MINUTE / 2 + LEASE + HAND_OVER, "{runs:?}");
        assert_eq!(log.done().len(), 1);

        // This time nobody is left. A process that starts later finds the run unfinished.
        after_the_hour(rig, MINUTE / 2).await;
        processes.iter().for_each(|process| rig.kill(process));
        sleep(10 * MINUTE).await;
        log.start(rig, 2).await;
        sleep(10 * MINUTE).await;
        let runs = log.runs();
        assert!(runs.len() == 4 && runs[3].is_repeat && runs[3].tick == runs[2].tick, "{runs:?}");
        assert_eq!(log.done().len(), 2);
    });
}

/// The process without a network stops its run before another one starts the tick again.
#[test]
fn tick_whose_lock_is_lost_is_started_again() {
    play(async |rig| {
        let log = Log::new(Schedule::every(HOUR), 10 * MINUTE);
        let processes = log.start(rig, 2).await;
        after_the_hour(rig, MINUTE).await;
        rig.silence(&processes[log.runs()[0].process], 2 * MINUTE);
        sleep(20 * MINUTE).await;
        let runs = log.runs();
        assert!(runs.len() == 2 && runs[0].ended.is_none() && runs[1].is_repeat, "{runs:?}");
        assert_ne!(runs[0].process, runs[1].process);
    });
}

/// The outage begins before the run ends, and is shorter than the lease.
#[test]
fn tick_is_recorded_after_an_outage() {
    play(async |rig| {
        let log = Log::new(Schedule::every(HOUR), MINUTE);
        let processes = log.start(rig, 3).await;
        after_the_hour(rig, MINUTE - SECOND).await;
        rig.silence(&processes[log.runs()[0].process], LEASE / 3);
        sleep(20 * MINUTE).await;
        assert_eq!(log.runs().len(), 1);
    });
}

/// Ticks that a run covers have one run together.
#[test]
fn runs_never_overlap() {
    play(async |rig| {
        let log = Log::new(Schedule::every(MINUTE), 150 * SECOND);
        let _processes = log.start(rig, 3).await;
        sleep(9 * MINUTE).await;
        let runs = log.runs();
        let first = runs[0].tick;
        let minutes = runs.iter().map(|run| (run.tick - first).as_secs() / 60);
        assert_eq!(minutes.take(4).collect::<Vec<_>>(), [0, 2, 5, 7]);
        assert!(runs.windows(2).all(|pair| pair[0].ended.unwrap() <= pair[1].began));
    });
}

#[test]
fn cool_down_of_one_run_does_not_delay_the_next() {
    play(async |rig| {
        let mut log = Log::new(Schedule::every(MINUTE), SECOND);
        log.options = log.options.hold_at_least(50 * SECOND);
        after_the_hour(rig, SECOND).await;
        let _process = log.start(rig, 1).await;
        sleep(10 * MINUTE + 55 * SECOND).await; // The last cool-down is over by then.
        let runs = log.runs();
        assert!(
            runs.len() == 10 && runs.iter().all(|run| run.began < run.tick + SECOND),
            "{runs:?}"
        );
    });
}

#[test]
fn earlier_ticks_are_left_out() {
    play(async |rig| {
        let log = Log::new(Schedule::every(HOUR), SECOND);
        after_the_hour(rig, MINUTE).await;
        log.start(rig, 3).await;
        sleep(50 * MINUTE).await;
        assert_eq!(log.runs().len(), 0);
        sleep(10 * MINUTE).await;
        assert_eq!(log.runs().len(), 1);
    });
}

#[test]
fn tick_is_not_repeated_when_the_clock_goes_back() {
    play(async |rig| {
        let (_, server) = rig.simulation();
        let log = Log::new(Schedule::every(HOUR), SECOND);
        let _processes = log.start(rig, 3).await;
        after_the_hour(rig, MINUTE).await;
        server.set_time(server.time() - 10 * MINUTE);
        after_the_hour(rig, MINUTE).await;
        assert_eq!(log.runs().len(), 1);
        after_the_hour(rig, MINUTE).await;
        assert_eq!(log.runs().len(), 2);
    });
}

/// The record of a tick lasts for a week. The clients' clocks are fast, so they wake two minutes early.
#[test]
fn tick_is_not_repeated_before_a_distant_next_one() {
    play(async |rig| {
        let (_, server) = rig.simulation();
        server.set_time(1_893_456_000 * SECOND); // 1 January 2030
        server.set_clock_rate(-100);
        let log = Log::new(Schedule::cron("0 2 1,16 * *").unwrap(), SECOND);
        let _processes = log.start(rig, 3).await;
        sleep((15 * 24 + 3) * HOUR).await;
        let (runs, done) = (log.runs(), log.done());
        assert!(runs.len() >= 2 && done.windows(2).all(|pair| pair[0] < pair[1]), "{runs:?}");
    });
}

#[test]
fn refusal_of_a_name_states_its_own_length_and_limit() {
    leasehold_tests::scenarios::simulated(&[Kind::Mutex], async |rig| {
        let client = rig.client().await;
        let job = |bytes| Job::new(client.session(), "x".repeat(bytes), Schedule::every(HOUR));
        job(491).unwrap();
        for bytes in [0, 492] {
            let expected = format!("name must be 1 to 491 bytes, not {bytes} bytes");
            assert_eq!(job(bytes).unwrap_err().to_string(), expected);
        }
    });
}

#[test]
fn job_ends_at_a_shutdown_between_ticks() {
    leasehold_tests::scenarios::simulated(&[Kind::Mutex], async |rig| {
        let client = rig.client().await;
        let job = Job::new(client.session(), "job", Schedule::every(24 * HOUR)).unwrap();
        let running = spawn(&client, async move { job.run(|_| async {}).await });
        sleep(MINUTE).await;
        client.session().shutdown(SECOND).await.unwrap();
        assert!(tokio::time::timeout(MS, running).await.expect("it has ended").unwrap().is_err());
    });
}
