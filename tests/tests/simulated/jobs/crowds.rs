//! Many jobs are due at once.

use std::sync::{Arc, Mutex};
use std::time::{Duration, UNIX_EPOCH};

use leasehold_leader::{Job, Name, Schedule, Session};
use leasehold_simulation::{Cluster, Network, Process, Server, simulate};
use leasehold_tests::units::{MINUTE, MS, SECOND};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

const WORK: Duration = Duration::from_secs(5);

/// Jobs of one group that are due each minute.
#[derive(Default)]
struct Crowd {
    /// How late each run began.
    delays: Arc<Mutex<Vec<Duration>>>,
    /// These include repeats.
    errors: Arc<Mutex<Vec<String>>>,
    tasks: JoinSet<()>,
}

struct Stage {
    network: Network,
    process: Process,
    cluster: Cluster,
}

fn play(scenario: impl AsyncFnOnce(&Stage) + Send + 'static) {
    simulate(1, move || async move {
        let network = Network::new(1);
        let (process, cluster) =
            (Process::new("test", &network), Cluster::start(&network, "node", 3, 1));
        let stage = Stage { network, process, cluster };
        stage.until_second(1).await;
        Box::pin(stage.process.run(scenario(&stage))).await;
    });
}

fn job(session: &Session, group: &str, number: usize) -> Job {
    Job::new(session, Name::in_group(group, number.to_string()), Schedule::every(MINUTE)).unwrap()
}

impl Stage {
    /// The master of the group "b". That of "a" is another one.
    fn master(&self) -> &Server {
        &self.cluster.nodes()[0]
    }

    async fn session(&self) -> Session {
        self.cluster.session().connect().await.unwrap()
    }

    async fn until_second(&self, second: u32) {
        let past = (self.master().time() - second * SECOND).as_secs_f64() % 60.0;
        sleep(MINUTE - Duration::from_secs_f64(past)).await;
    }

    fn start(&self, sessions: &[&Session], group: &str, count: usize) -> Crowd {
        let mut crowd = Crowd::default();
        for (session, number) in sessions.iter().flat_map(|it| (0..count).map(move |n| (it, n))) {
            let (delays, errors) = (crowd.delays.clone(), crowd.errors.clone());
            let job = job(session, group, number)
                .on_error(move |error| errors.lock().unwrap().push(error.to_string()));
            let (process, clock) = (self.process.clone(), self.master().clone());
            crowd.tasks.spawn(async move {
                let running = job.run(|tick| {
                    let due = tick.time().duration_since(UNIX_EPOCH).unwrap();
                    delays.lock().unwrap().push(clock.time() - due);
                    sleep(WORK)
                });
                Box::pin(process.run(running)).await.unwrap_err();
            });
        }
        crowd
    }
}

impl Crowd {
    /// Checks the runs since the last check.
    #[track_caller]
    fn assert_ran(&self, count: usize, within: Duration) {
        let delays = std::mem::take(&mut *self.delays.lock().unwrap());
        let latest = delays.iter().max();
        assert!(delays.len() == count && latest < Some(&within), "{}, {latest:?}", delays.len());
    }

    #[track_caller]
    fn assert_no_errors(&self) {
        assert_eq!(self.errors.lock().unwrap().first(), None);
    }
}

/// One call of each job would take the server longer than a response timeout.
#[test]
fn jobs_run_once_on_a_slow_server() {
    play(async |stage| {
        let crowd = stage.start(&[&stage.session().await, &stage.session().await], "b", 1600);
        stage.until_second(59).await;
        stage.master().set_cost(2 * MS / 3);
        sleep(MINUTE).await;
        crowd.assert_no_errors();
        crowd.assert_ran(1600, MINUTE);
    });
}

/// A single job needs seven round trips. Even without permits, the first tick of a hundred needs up to ten.
#[test]
fn hundred_distant_jobs_start_promptly() {
    for (round_trip, within) in [(50 * MS, 7 * 50 * MS + 500 * MS), (300 * MS, 10 * 300 * MS)] {
        play(async move |stage| {
            stage.network.set_round_trip(round_trip);
            let crowd = stage.start(&[&stage.session().await], "b", 100);
            stage.until_second(59).await;
            sleep(10 * SECOND).await;
            crowd.assert_ran(100, within);
        });
    }
}

#[test]
fn dead_master_delays_only_its_own_jobs() {
    play(async |stage| {
        let session = stage.session().await;
        let (stuck, healthy) =
            (stage.start(&[&session], "b", 500), stage.start(&[&session], "a", 10));
        stage.until_second(59).await;
        stage.master().freeze(20 * SECOND);
        sleep(2 * SECOND).await;
        healthy.assert_ran(10, 50 * MS);
        timeout(2010 * MS, job(&session, "b", 0).last_run()).await.unwrap().unwrap_err();
        stuck.assert_ran(0, MINUTE);
        stage.until_second(40).await;
        stuck.assert_ran(500, 23 * SECOND);
        healthy.assert_no_errors();
    });
}

/// Their runs have ended, so the jobs try to record that for as long as their leases last.
#[test]
fn jobs_of_a_dead_master_end_together() {
    play(async |stage| {
        let session = stage.session().await;
        let crowd = stage.start(&[&session], "b", 500);
        sleep(MINUTE + SECOND).await;
        stage.master().freeze(10 * MINUTE);
        sleep(WORK).await;
        timeout(1010 * MS, session.shutdown(SECOND)).await.unwrap().unwrap_err();
        stage.until_second(33).await;
        timeout(MS, crowd.tasks.join_all()).await.unwrap();
    });
}
