//! A process that opens sessions and then forks, as a server with worker processes does.
//!
//! `forking_worker CASE URL URL URL`, with three servers for a quorum lock. Each case is a function below. It panics if
//! something is wrong, in the parent or in a child.

use std::error::Error;
use std::hint::black_box;
use std::time::Duration;

use fork::Fork;
use futures_util::FutureExt;
use leasehold::{
    JobQueue, Latch, LockOptions, MultiLock, Mutex, Owner, QuorumLock, QuorumOptions, ReleaseError,
    Semaphore, Session,
};
use leasehold_leader::Role;
use leasehold_runtime::engine::{Lockable, acquire_or_bypass_after};
use rustix::process::{Pid, Signal, kill_process};
use tokio::runtime::{Builder, Runtime};

/// Much longer than anything takes, even on a busy machine.
const PATIENCE: Duration = Duration::from_secs(30);

type Outcome = Result<(), Box<dyn Error>>;

fn main() -> Outcome {
    let arguments: Vec<_> = std::env::args().skip(1).collect();
    let (case, urls) = arguments.split_first().expect("CASE URL URL URL");
    let parent = runtime();
    let sessions = urls.iter().map(|url| parent.block_on(Session::connect(url)));
    let sessions = sessions.collect::<Result<Vec<_>, _>>()?;
    match &**case {
        "compete" => compete(&parent, &sessions[0], &urls[0]),
        "call" => call(&parent, &sessions),
        "permits" => drop_passing_permits(&parent, &sessions[0]),
        "stalled" => report_beside_a_stall(&parent, &urls[0]),
        _ => drop_everything(&parent, sessions),
    }
}

/// Two children open their own sessions. Each prints a new owner, whether it has got a mutex through its own session,
/// and whether it has got another one through the inherited session. It keeps what it gets.
fn compete(parent: &Runtime, session: &Session, url: &str) -> Outcome {
    parent.block_on(Mutex::new(session, "used")?.by(&Owner::new()).acquire()).map(drop)?;
    let inherited = Mutex::new(session, "inherited")?;
    for _ in 0..2 {
        in_child((), async |()| {
            let owner = Owner::new();
            let mutex = Mutex::new(&Session::connect(url).await?, "wanted")?;
            let kept = mutex.by(&owner).try_acquire().await?.map(|guard| guard.detach());
            let also = inherited.try_acquire().await.ok().flatten().map(|guard| guard.detach());
            println!("{} {} {}", owner.as_str(), kept.is_some(), also.is_some());
            Ok(())
        });
    }
    Ok(())
}

/// A child calls what it has inherited, and prints each error. The parent is not disturbed.
fn call(parent: &Runtime, sessions: &[Session]) -> Outcome {
    let session = &sessions[0];
    let (held, free) = (Mutex::new(session, "held")?, Mutex::new(session, "free")?);
    let guard = parent.block_on(held.acquire())?;
    let place = parent.block_on(held.by(&Owner::new()).enqueue())?;
    let (guard, _place) = in_child((guard, place), async |(guard, place)| {
        let (multi, latch) = (MultiLock::of(&free).and(&held), Latch::new(session, "latch")?);
        let errors = [
            free.acquire().await.err().map(text),
            free.try_acquire().await.err().map(text),
            free.member().request().enqueue().await.err().map(text),
            place.acquire().await.err().map(text),
            held.by(guard.owner()).acquire().await.err().map(text),
            held.adopt(guard.owner()).await.err().map(text),
            free.passing().acquire().await.err().map(text),
            free.passing().try_acquire().await.err().map(text),
            multi.acquire().await.err().map(text),
            multi.try_acquire().await.err().map(text),
            quorum(sessions)?.acquire().await.err().map(text),
            acquire_or_bypass_after(free.member().request(), Duration::ZERO).await.err().map(text),
            latch.arm(1).await.err().map(text),
            latch.wait().await.err().map(text),
            JobQueue::new(session, "queue")?.push("a", "").await.err().map(text),
            held.holders().await.err().map(text),
            session.preflight().await.err().map(text),
            guard.release().await.err().map(text),
        ];
        errors.iter().for_each(|error| println!("{}", error.as_deref().unwrap_or("no error")));
        let role = Role::new(session, "role")?.on_error(|error| println!("{error}"));
        assert!(role.run(async |_| ()).await.is_err());
        Ok(session.shutdown(PATIENCE).await?)
    });
    Ok(parent.block_on(guard.release())?)
}

/// Children drop every kind of guard, a waiter, and the sessions. Every second child tries to release a guard first. During each
/// fork, other threads of the parent are likely to hold the mutexes that a drop or a release would take.
fn drop_everything(parent: &Runtime, sessions: Vec<Session>) -> Outcome {
    let mutex = |name| Mutex::new(&sessions[0], name);
    let single = parent.block_on(mutex("single")?.acquire())?;
    let place = parent.block_on(mutex("single")?.member().request().enqueue())?;
    let passing = parent.block_on(mutex("passing")?.passing().acquire())?;
    let multi = parent.block_on(MultiLock::of(&mutex("a")?).and(&mutex("b")?).acquire())?;
    let majority = parent.block_on(quorum(&sessions)?.acquire())?;
    let wanted = mutex("passing")?;
    let mut waiter = Box::pin(wanted.acquire());
    while parent.block_on(wanted.queue())?.length == 0 {
        assert!(parent.block_on(async { (&mut waiter).now_or_never() }).is_none());
    }
    let (session, mut lost) = (sessions[0].clone(), single.lost());
    let mut majority_lost = Box::pin(majority.lost());
    keep_busy(move || session.statistics());
    keep_busy(move || ((&mut lost).now_or_never(), (&mut majority_lost).now_or_never()));

    let mut all = (single, place, passing, waiter, multi, majority, sessions);
    for _ in 0..30 {
        all = in_child(all, async |all| {
            drop(all);
            Ok(())
        });
        all = in_child(all, async |(single, ..)| {
            assert!(matches!(single.release().await, Err(ReleaseError::Backend { .. })));
            Ok(())
        });
    }
    let (single, place, passing, waiter, multi, majority, _sessions) = all;
    parent.block_on(async {
        single.release().await?;
        place.acquire_within(PATIENCE).await?.release().await?;
        passing.release().await?;
        waiter.await?.release().await?;
        multi.release().await?;
        majority.release().await?;
        Ok(())
    })
}

/// Children drop a passing permit and a waiter, while a thread of the parent keeps using their pool.
fn drop_passing_permits(parent: &Runtime, session: &Session) -> Outcome {
    let semaphore = Semaphore::new(session, "permits", 1)?;
    let passing = semaphore.passing(Duration::MAX);
    let permit = parent.block_on(passing.acquire())?;
    let mut waiter = Box::pin(passing.acquire_within(PATIENCE));
    assert!(parent.block_on(async { (&mut waiter).now_or_never() }).is_none());
    let (busy, own) = (passing.clone(), runtime());
    keep_busy(move || own.block_on(async { busy.acquire().now_or_never().is_none() }));
    let mut all = (permit, waiter);
    for _ in 0..30 {
        all = in_child(all, async |all| {
            drop(all);
            assert!(passing.acquire().await.is_err() && passing.try_acquire().await.is_err());
            Ok(())
        });
    }
    let (permit, waiter) = all;
    parent.block_on(async {
        assert!(semaphore.usage().await?.used == 1 && permit.is_held());
        permit.release().await?;
        Ok(waiter.await?.release().await?)
    })
}

/// The parent's callback is blocked, with more events behind it. A child drops that session, and gets the events of its own.
fn report_beside_a_stall(parent: &Runtime, url: &str) -> Outcome {
    let lose = async |session: &Session, name| -> Outcome {
        let options = LockOptions::default().fixed(Duration::from_secs(1));
        Mutex::with_options(session, name, options)?.acquire().await?.lost().await;
        Ok(())
    };
    let builder = Session::builder(url)?.on_event(|_| std::thread::sleep(2 * PATIENCE));
    let stalled = parent.block_on(builder.connect())?;
    let guard = parent.block_on(Mutex::new(&stalled, "kept")?.acquire())?;
    parent.block_on(async { tokio::try_join!(lose(&stalled, "a"), lose(&stalled, "b")) })?;
    let (guard, _stalled) = in_child((guard, stalled), async |inherited| {
        drop(inherited);
        let builder = Session::builder(url)?.on_event(|event| println!("{event}"));
        builder.run(async |session| lose(&session, "of the child").await).await
    });
    Ok(parent.block_on(guard.release())?)
}

/// Forks. The child runs `work` with its copy of `inherited`, and the parent gets its own back when that has succeeded.
fn in_child<T>(inherited: T, work: impl AsyncFnOnce(T) -> Outcome) -> T {
    let Fork::Parent(child) = fork::fork().expect("a new process") else {
        let outcome = runtime().block_on(work(inherited));
        std::process::exit(outcome.map_err(|error| eprintln!("{error}")).is_err().into());
    };
    let (ended, status) = std::sync::mpsc::channel();
    let waiting = std::thread::spawn(move || ended.send(fork::waitpid(child).expect("a child")));
    let Ok(status) = status.recv_timeout(PATIENCE) else {
        kill_process(Pid::from_raw(child).expect("a child"), Signal::KILL).expect("a child");
        panic!("the child hangs");
    };
    drop(waiting.join());
    assert_eq!(status, 0, "the child has failed");
    inherited
}

fn keep_busy<T>(mut step: impl FnMut() -> T + Send + 'static) {
    std::thread::spawn(move || {
        loop {
            black_box(step());
        }
    });
}

fn quorum(sessions: &[Session]) -> Result<QuorumLock, leasehold::ConfigError> {
    let options = QuorumOptions::default().node_timeout(PATIENCE / 10);
    QuorumLock::with_options(sessions, "quorum", options)
}

fn text(error: impl Error) -> String {
    error.to_string()
}

fn runtime() -> Runtime {
    Builder::new_current_thread().enable_all().build().expect("a runtime")
}
