//! The guide's remedies for what outlives cancelled work, in a queue's handler, a periodic job and a role.
//!
//! Each run starts something that echoes on a socket for as long as it lives.

use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream as BlockingStream;

use leasehold::{JobQueue, LockOptions, Mutex, Session};
use leasehold_leader::{Job, Role, Schedule};
use leasehold_tests::Server;
use leasehold_tests::scene::{TIMEOUT, mutex, queued, session};
use leasehold_tests::units::SECOND;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::process::Command;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::timeout;

#[derive(Debug, Clone, Copy)]
enum Runner {
    Queue,
    PeriodicJob,
    Role,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Leftover {
    Task,
    Child,
    Closure,
}

#[derive(Clone)]
struct Work {
    leftover: Leftover,
    has_remedy: bool,
    second_mutex: Mutex,
    runs: UnboundedSender<UnixStream>,
}

impl Work {
    async fn run(&self) {
        let (observed, socket) = UnixStream::pair().unwrap();
        self.runs.send(observed).unwrap();
        match self.leftover {
            Leftover::Task if self.has_remedy => {
                drop(JoinSet::from_iter([echo(socket)]).join_all().await)
            }
            Leftover::Task => tokio::spawn(echo(socket)).await.unwrap(),
            Leftover::Child => {
                let socket = OwnedFd::from(blocking(socket));
                let mut cat = Command::new("cat");
                cat.stdin(socket.try_clone().unwrap()).stdout(socket);
                cat.kill_on_drop(self.has_remedy).status().await.unwrap();
            }
            Leftover::Closure => {
                let socket = blocking(socket);
                let guard = if self.has_remedy {
                    Some(self.second_mutex.acquire().await.unwrap())
                } else {
                    None
                };
                let closure = spawn_blocking(move || {
                    std::io::copy(&mut &socket, &mut &socket).unwrap();
                    drop(guard);
                });
                closure.await.unwrap();
            }
        }
    }
}

async fn echo(mut socket: UnixStream) {
    let (mut from, mut to) = socket.split();
    tokio::io::copy(&mut from, &mut to).await.unwrap();
}

fn blocking(socket: UnixStream) -> BlockingStream {
    let socket = socket.into_std().unwrap();
    socket.set_nonblocking(false).unwrap();
    socket
}

async fn assert_alive(run: &mut UnixStream) {
    run.write_u8(7).await.unwrap();
    assert_eq!(run.read_u8().await.unwrap(), 7);
}

impl Runner {
    async fn run(self, session: &Session, work: Work) {
        match self {
            Self::Queue => {
                let queue = JobQueue::new(session, "work").unwrap().on_error(|_| {});
                queue.push("key", "").await.unwrap();
                let handler = async move |_| {
                    work.run().await;
                    Ok(())
                };
                queue.work(1, handler).await.unwrap();
            }
            Self::PeriodicJob => {
                let job = Job::new(session, "work", Schedule::every(SECOND)).unwrap();
                job.run(|_| work.run()).await.unwrap();
            }
            Self::Role => Role::new(session, "work").unwrap().run(|_| work.run()).await.unwrap(),
        }
    }

    /// Takes the lock away, so that the work is cancelled and starts again.
    async fn cancel(self, session: &Session) {
        let key = JobQueue::new(session, "work").unwrap().lock("key").unwrap();
        let ended = match self {
            Self::Queue => key.force_release(|_| true).await,
            Self::PeriodicJob | Self::Role => {
                Mutex::new(session, "work").unwrap().force_release(|_| true).await
            }
        };
        assert_eq!(ended.unwrap().len(), 1);
    }
}

async fn cancel_once(runner: Runner, leftover: Leftover, has_remedy: bool) {
    println!("{runner:?}, {leftover:?}, with the remedy: {has_remedy}");
    let server = Server::start();
    let session = session(&server.url()).await;
    let second_mutex =
        mutex(&session, "second", LockOptions::default().wait_forever().hold_forever());
    let (runs, mut begun) = unbounded_channel();
    let observe = async {
        let mut first = begun.recv().await.unwrap();
        assert_alive(&mut first).await;
        runner.cancel(&session).await;
        let mut second = begun.recv().await.unwrap();
        if !has_remedy {
            assert_alive(&mut first).await;
        } else if leftover == Leftover::Closure {
            queued(&server, "second", 1).await;
            drop(first);
        } else {
            first.read_u8().await.unwrap_err();
        }
        assert_alive(&mut second).await;
    };
    tokio::select! {
        () = Box::pin(runner.run(&session, Work { leftover, has_remedy, second_mutex, runs })) => panic!("the session is open"),
        observed = timeout(3 * TIMEOUT, Box::pin(observe)) => observed.unwrap(),
    }
}

async fn assert_remedy_works(leftover: Leftover) {
    for runner in [Runner::Queue, Runner::PeriodicJob, Runner::Role] {
        for has_remedy in [false, true] {
            cancel_once(runner, leftover, has_remedy).await;
        }
    }
}

#[tokio::test]
async fn join_set_ends_spawned_tasks() {
    assert_remedy_works(Leftover::Task).await;
}

#[tokio::test]
async fn kill_on_drop_ends_a_child_process() {
    assert_remedy_works(Leftover::Child).await;
}

#[tokio::test]
async fn second_mutex_keeps_blocking_work_apart() {
    assert_remedy_works(Leftover::Closure).await;
}
