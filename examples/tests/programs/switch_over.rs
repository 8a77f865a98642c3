//! The example `switch_over`, beside workers that lock with `SET NX` or with rslock.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex as Shared};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use leasehold::Mutex;
use leasehold::redis::{AsyncCommands, cmd};
use leasehold_tests::scene::{TIMEOUT, keys_left, run_command, session};
use leasehold_tests::{Server, eventually};
use rustix::process::Signal;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use crate::program::{Program, after};

const OLD_KEY: &str = "example:invoices";

/// The length of a turn, and of the pause after it.
const WORK: Duration = Duration::from_millis(20);

/// When a worker began and ended, in microseconds of the machine's clock. Redis has no part in that record.
type Turn = (u128, u128);

enum Worker {
    Old { turns: Arc<Shared<Vec<Turn>>>, stop: oneshot::Sender<()>, task: JoinHandle<()> },
    New(Program),
}

fn example(server: &Server, deployment: &str, work: Duration) -> Program {
    let arguments = [deployment, &work.as_millis().to_string()];
    Program::start(env!("CARGO_BIN_EXE_switch_over"), server, &arguments)
}

fn turns_in(printed: &str) -> Vec<Turn> {
    let times = |start| after(printed, start).into_iter().map(|time| time.parse().unwrap());
    times("began at ").zip(times("ended at ")).collect()
}

async fn work() -> Turn {
    let now = || SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_micros();
    let began = now();
    sleep(WORK).await;
    (began, now())
}

/// One attempt of a worker with `SET NX`. An error counts as a busy lock.
async fn try_with_set_nx(server: &Server, value: &str) -> Option<Turn> {
    let mut connection = server.client().get_multiplexed_async_connection().await.ok()?;
    let mut set = cmd("SET");
    set.arg(&[OLD_KEY, value, "NX", "PX", "3000"]);
    set.query_async::<Option<String>>(&mut connection).await.ok()??;
    let turn = work().await;
    let release = "return redis.call('GET', KEYS[1]) == ARGV[1] and redis.call('DEL', KEYS[1])";
    cmd("EVAL").arg(&[release, "1", OLD_KEY, value]).exec_async(&mut connection).await.ok();
    Some(turn)
}

async fn try_with_rslock(manager: &rslock::LockManager) -> Option<Turn> {
    let lock = manager.lock(OLD_KEY, Duration::from_secs(3)).await.ok()?;
    let turn = work().await;
    manager.unlock(&lock).await;
    Some(turn)
}

impl Worker {
    /// The worker with the number 1 uses rslock.
    fn old(server: &Arc<Server>, number: usize) -> Self {
        let (turns, (stop, mut stopped)) = (Arc::new(Shared::new(Vec::new())), oneshot::channel());
        let (server, recorded) = (server.clone(), turns.clone());
        let mut manager = rslock::LockManager::new(vec![server.url()]);
        manager.set_retry(1, WORK);
        let task = tokio::spawn(async move {
            while stopped.try_recv().is_err() {
                let turn = match number {
                    1 => try_with_rslock(&manager).await,
                    _ => try_with_set_nx(&server, &number.to_string()).await,
                };
                recorded.lock().unwrap().extend(turn);
                sleep(if turn.is_some() { WORK } else { WORK / 2 }).await;
            }
        });
        Self::Old { turns, stop, task }
    }

    fn turns(&self) -> usize {
        match self {
            Self::Old { turns, .. } => turns.lock().unwrap().len(),
            Self::New(program) => after(&program.printed(), "ended at ").len(),
        }
    }

    /// A process has to exit successfully.
    async fn stop(self) -> Vec<Turn> {
        match self {
            Self::Old { turns, stop, task } => {
                stop.send(()).unwrap();
                task.await.unwrap();
                turns.lock().unwrap().clone()
            }
            Self::New(program) => turns_in(&program.stop(Signal::TERM).await),
        }
    }
}

async fn until_all_have_worked(workers: &VecDeque<Worker>) {
    let wanted: Vec<_> = workers.iter().map(|worker| worker.turns() + 5).collect();
    let have_worked =
        async || workers.iter().zip(&wanted).all(|(it, wanted)| it.turns() >= *wanted);
    eventually(3 * TIMEOUT, "every worker has had five more turns", have_worked).await;
}

/// Starts a process while Redis is unreachable. The outage lasts until an acquire of that process has failed.
async fn start_in_an_outage(server: &Server, deployment: &str) -> Program {
    run_command(server, &["SET", "kept", "yes", "EX", "600"]).await;
    server.freeze();
    let program = example(server, deployment, WORK);
    program.line("started").await;
    program.line("failed: ").await;
    assert!(!program.printed().contains("began"), "{}", program.printed());
    server.thaw();
    let kept: u64 = server.connection().await.del("kept").await.unwrap();
    assert_eq!(kept, 1, "the data is intact");
    program
}

/// Replaces three old workers one by one, in each of the deployments. The second new process starts in an outage. Returns
/// how many turns began before an earlier one had ended.
async fn overlaps_of(deployments: &[&str]) -> usize {
    let server = Arc::new(Server::start());
    let mut workers: VecDeque<_> = (0..3).map(|number| Worker::old(&server, number)).collect();
    let mut turns = Vec::new();
    until_all_have_worked(&workers).await;
    for (step, deployment) in deployments.iter().flat_map(|it| [it; 3]).enumerate() {
        let program = match step {
            1 => start_in_an_outage(&server, deployment).await,
            _ => example(&server, deployment, WORK),
        };
        workers.push_back(Worker::New(program));
        until_all_have_worked(&workers).await;
        turns.extend(workers.pop_front().unwrap().stop().await);
    }
    for worker in workers {
        turns.extend(worker.stop().await);
    }
    assert_eq!(keys_left(&server).await, [""; 0]);
    turns.sort_unstable();
    let (mut busy_until, mut overlaps) = (0, 0);
    for (began, ended) in &turns {
        overlaps += usize::from(*began < busy_until);
        busy_until = busy_until.max(*ended);
    }
    println!("{deployments:?}: {overlaps} overlaps in {} turns", turns.len());
    overlaps
}

#[tokio::test]
async fn two_deployments_never_have_a_second_holder() {
    assert_eq!(overlaps_of(&["both", "new"]).await, 0);
}

#[tokio::test]
async fn one_deployment_has_second_holders() {
    assert_ne!(overlaps_of(&["new"]).await, 0);
}

/// A process of the first deployment, in the middle of work that would last for ten minutes.
async fn at_work(server: &Server) -> Program {
    let program = example(server, "both", 60 * TIMEOUT);
    program.line("began at ").await;
    program
}

async fn old_value(server: &Server) -> Option<String> {
    server.connection().await.get(OLD_KEY).await.unwrap()
}

#[tokio::test]
async fn old_key_is_renewed_until_it_is_taken() {
    let server = Server::start();
    let program = at_work(&server).await;
    let value = old_value(&server).await.unwrap();
    sleep(Duration::from_secs(4)).await; // longer than its TTL
    assert_eq!(old_value(&server).await, Some(value));
    assert!(!program.printed().contains("ended"), "{}", program.printed());
    run_command(&server, &["SET", OLD_KEY, "another"]).await;
    assert_eq!(program.line("failed: ").await, "the old lock was lost");
    assert_eq!(turns_in(&program.printed()).len(), 1, "the work has stopped");
    assert_eq!(old_value(&server).await.unwrap(), "another");
}

/// The new lock's lease is ten times as long, so it is still held.
#[tokio::test]
async fn work_stops_if_renewals_get_no_reply() {
    let server = Server::start();
    let program = at_work(&server).await;
    server.freeze();
    program.line("ended at ").await;
    assert_eq!(program.line("failed: ").await, "the old lock was lost");
}

#[tokio::test]
async fn work_stops_if_the_new_lock_is_lost() {
    let server = Server::start();
    let program = at_work(&server).await;
    let mutex = Mutex::new(&session(&server.url()).await, "invoices").unwrap();
    mutex.force_release(|_| true).await.unwrap();
    assert!(program.line("failed: ").await.contains("by force"));
    assert_eq!(turns_in(&program.printed()).len(), 1, "the work has stopped");
    assert_eq!(old_value(&server).await, None);
}
