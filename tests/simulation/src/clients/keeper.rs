//! A *keeper* holds a lock of its own for a whole run, and a *rival* keeps trying to get it. The other clients hold their
//! locks too briefly to show what becomes of a hold after a restart or a failover (I30).

use std::time::Duration;

use leasehold_mutex::Mutex;
use leasehold_runtime::{LockOptions, Mode, Name, Owner, Request};
use leasehold_rwlock::RwLock;
use leasehold_semaphore::Semaphore;
use tokio::time::{Instant, sleep};

use crate::lock_state::LOCK;
use crate::log::log;
use crate::process::Process;
use crate::world::World;

/// The names of the processes.
pub(crate) const KEEPER: &str = "keeper";
const RIVAL: &str = "rival";

/// Outlasts all outages of a run.
const LEASE: Duration = Duration::from_secs(300);

const PAUSE: Duration = Duration::from_millis(500);

/// The longest grace, and a heartbeat after it.
const SETTLING: Duration = Duration::from_secs(12);

/// Holds the lock until the last grace after `until` is over.
pub(crate) async fn run_keeper(world: World, seed: u64, until: Instant) {
    let [keeper, rival] = [KEEPER, RIVAL].map(|name| Process::new(name, &world.network));
    let open = async |process: &Process| process.run(world.deployment.session(0).connect()).await;
    let (Ok(own), Ok(other)) = tokio::join!(open(&keeper), open(&rival)) else { return };
    let (name, options) = (Name::in_group(LOCK, KEEPER), LockOptions::default().lease(LEASE));
    let mutex = |session| {
        let mutex = Mutex::with_options(session, name.clone(), options.clone());
        mutex.expect("legal options").by(&Owner::new())
    };
    let rwlock = |session| {
        RwLock::with_options(session, name.clone(), options.clone()).expect("legal options")
    };
    let permit = |session| {
        let semaphore = Semaphore::with_options(session, name.clone(), 1, options.clone());
        semaphore.and_then(|it| it.many(1)).expect("legal options")
    };
    let contest = Contest { world, keeper, rival, until };
    match seed % 4 {
        0 => contest.run(&mutex(&own), &mutex(&other)).await,
        1 => contest.run(rwlock(&own).read(), rwlock(&other).write()).await,
        2 => contest.run(rwlock(&own).write(), rwlock(&other).read()).await,
        _ => contest.run(&permit(&own), &permit(&other)).await,
    }
}

struct Contest {
    world: World,
    keeper: Process,
    rival: Process,
    until: Instant,
}

impl Contest {
    async fn run(&self, kept: &Request<impl Mode>, wanted: &Request<impl Mode>) {
        let Self { world, keeper, rival, until } = self;
        let since = Instant::now();
        let Ok(Some(guard)) = keeper.run(kept.try_acquire()).await else { return };
        log!(world, "{KEEPER} holds its own lock");
        let mut was_taken = false;
        while Instant::now() < *until + SETTLING {
            if !was_taken && let Ok(Some(taken)) = rival.run(wanted.try_acquire()).await {
                log!(world, "{RIVAL} has the lock of the {KEEPER}");
                was_taken = true;
                drop(rival.run(taken.release()).await);
            }
            sleep(PAUSE).await;
        }
        let is_held = keeper.run(guard.extend(LEASE)).await.is_ok() && guard.is_held();
        world.checker.check_kept([KEEPER, RIVAL], since, is_held, was_taken);
        drop(keeper.run(guard.release()).await);
    }
}
