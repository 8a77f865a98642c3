//! The commands for locks and semaphores.

use std::io::Write;
use std::sync::Arc;

use leasehold::{
    FairLock, FairLockGuard, Holder, LockOptions, MultiGuard, MultiLock, Mutex, MutexGuard, Name,
    Owner, PassingMutex, PassingMutexGuard, Permit, QuorumGuard, QuorumLock, QuorumOptions,
    ReadGuard, RwLock, Semaphore, Session, WriteGuard,
};
use tokio::task::JoinSet;

use crate::{HOUR, MINUTE, Result};

/// The limit of the semaphore. The kind `permits` takes all of them, and `permit` takes one.
const LIMIT: u32 = 2;

/// The holds of this process, the newest last.
pub(crate) struct Locks {
    kinds: Arc<Kinds>,
    holds: Vec<Hold>,
    /// The same locks with `hold_at_least`.
    cooling: Kinds,
}

/// One lock of each kind, all with the same name.
struct Kinds {
    name: Name,
    mutex: Mutex,
    passing: PassingMutex,
    fair: FairLock,
    rwlock: RwLock,
    semaphore: Semaphore,
    multi: MultiLock,
    quorum: Option<QuorumLock>,
}

enum Hold {
    Mutex(MutexGuard),
    Fair(FairLockGuard),
    Read(ReadGuard),
    Write(WriteGuard),
    Permit(Permit),
    Passing(PassingMutexGuard),
    Multi(MultiGuard),
    Quorum(QuorumGuard),
}

/// Evaluates `$plain` for a hold that is a `Guard`, and continues with the other arms.
macro_rules! match_hold {
    ($hold:expr, $guard:ident => $plain:expr, $($other:tt)*) => {
        match $hold {
            Hold::Mutex($guard) => $plain,
            Hold::Fair($guard) => $plain,
            Hold::Read($guard) => $plain,
            Hold::Write($guard) => $plain,
            Hold::Permit($guard) => $plain,
            $($other)*
        }
    };
}

/// Evaluates `$call` with the lock that shows the holders and waiters of this kind.
macro_rules! inspect {
    ($kinds:expr, $kind:expr, $lock:ident => $call:expr) => {
        match ($kind, &*$kinds) {
            ("mutex" | "passing", Kinds { mutex: $lock, .. }) => $call,
            ("fair" | "multi", Kinds { fair: $lock, .. }) => $call,
            ("read" | "write", Kinds { rwlock: $lock, .. }) => $call,
            ("permit" | "permits", Kinds { semaphore: $lock, .. }) => $call,
            _ => return Err("this kind cannot be inspected".into()),
        }
    };
}

impl Locks {
    pub(crate) fn new(sessions: Vec<Session>, name: &Name, options: LockOptions) -> Result<Self> {
        let kinds = Arc::new(Kinds::new(&sessions, name, options.clone())?);
        let cooling = Kinds::new(&sessions, name, options.hold_at_least(HOUR))?;
        Ok(Self { kinds, holds: Vec::new(), cooling })
    }

    pub(crate) async fn run(&mut self, words: &[&str]) -> Result<String> {
        let kinds = Arc::clone(&self.kinds);
        let hold = match *words {
            ["acquire", kind] => Some(kinds.acquire(kind).await?),
            ["acquire", kind, owner] => Some(kinds.reenter(kind, &owner.parse()?).await?),
            ["try", kind] => kinds.try_acquire(kind).await?,
            ["adopt", kind, owner] => Some(kinds.adopt(kind, &owner.parse()?).await?),
            ["downgrade" | "upgrade"] => Some(kinds.exchange(self.holds.pop()).await?),
            [verb @ ("release" | "extend" | "detach" | "lost")] => {
                return self.use_hold(verb).await;
            }
            ["cool"] => {
                for kind in ["mutex", "write", "permits"] {
                    release(self.cooling.acquire(kind).await?).await?;
                }
                return Ok("ok".into());
            }
            _ => return operate(kinds, words).await,
        };
        let Some(hold) = hold else { return Ok("busy".into()) };
        let owner = match_hold!(&hold, guard => guard.owner().as_str(), _ => "-");
        let answer = format!("held {} {owner}", kinds.token(&hold));
        self.holds.push(hold);
        Ok(answer)
    }

    pub(crate) fn semaphore(&mut self) -> Result<&mut Semaphore> {
        Ok(&mut Arc::get_mut(&mut self.kinds).ok_or("a command is still running")?.semaphore)
    }

    async fn use_hold(&mut self, verb: &str) -> Result<String> {
        let hold = self.holds.pop().ok_or("nothing is held")?;
        match verb {
            "release" => release(hold).await?,
            "extend" => {
                match_hold!(&hold, guard => guard.extend(2 * HOUR).await?, _ => return Err("no guard".into()));
                self.holds.push(hold);
            }
            "detach" => {
                drop(match_hold!(hold, guard => guard.detach(), _ => return Err("no guard".into())))
            }
            _ => {
                let reason = match_hold!(&hold, guard => guard.lost().await,
                    Hold::Multi(guard) => guard.lost().await.reason,
                    Hold::Quorum(guard) => guard.lost().await.reason,
                    Hold::Passing(guard) => {
                        let never = guard.while_held(std::future::pending::<()>()).await;
                        never.err().ok_or("the work cannot end")?.reason
                    }
                );
                return Ok(format!("{reason:?}"));
            }
        }
        Ok("ok".into())
    }
}

/// The commands that need no hold of this process.
async fn operate(kinds: Arc<Kinds>, words: &[&str]) -> Result<String> {
    let pids = |pids: Vec<u32>| pids.iter().map(u32::to_string).collect::<Vec<_>>().join(" ");
    Ok(match *words {
        ["holders", kind] => {
            let holders = inspect!(kinds, kind, lock => lock.holders().await?);
            pids(holders.iter().map(|holder| holder.pid).collect())
        }
        ["waiters", kind] => {
            let queue = inspect!(kinds, kind, lock => lock.queue().await?);
            pids(queue.waiters.iter().map(|waiter| waiter.pid).collect())
        }
        ["force", kind] => {
            inspect!(kinds, kind, lock => lock.force_release(|_: &Holder| true).await?)
                .len()
                .to_string()
        }
        ["cancel"] => kinds.fair.cancel(|_| true).await?.len().to_string(),
        ["contend", "passing-permits", file] => pass_permits(&kinds.semaphore, file).await?,
        ["contend", kind, file] => contend(kinds, kind, file).await?,
        ["set-limit", limit] => {
            kinds.semaphore.set_limit(limit.parse()?).await.map(|()| "ok")?.into()
        }
        ["pause", minutes] => {
            kinds.semaphore.pause(MINUTE * minutes.parse()?).await.map(|_| "ok")?.into()
        }
        ["resume"] => kinds.semaphore.resume().await.map(|_| "ok")?.into(),
        ["pause-left"] => {
            let left = kinds.semaphore.usage().await?.resumes_in.unwrap_or_default();
            left.as_secs().div_ceil(60).to_string()
        }
        ["usage"] => {
            let usage = kinds.semaphore.usage().await?;
            format!("{} of {}", usage.used, usage.limit)
        }
        _ => return Err("unknown command".into()),
    })
}

/// Four tasks acquire the lock 25 times each. Each holder appends its token to the file twice, with a pause in between.
async fn contend(kinds: Arc<Kinds>, kind: &str, file: &str) -> Result<String> {
    let mut tasks = JoinSet::<Result<()>>::new();
    for _ in 0..4 {
        let (kinds, kind) = (Arc::clone(&kinds), kind.to_owned());
        let mut file = std::fs::File::options().append(true).open(file)?;
        tasks.spawn(async move {
            for _ in 0..25 {
                let hold = kinds.acquire(&kind).await?;
                let token = kinds.token(&hold);
                file.write_all(format!("begin {token}\n").as_bytes())?;
                tokio::time::sleep(std::time::Duration::from_millis(1)).await;
                file.write_all(format!("end {token}\n").as_bytes())?;
                release(hold).await?;
            }
            Ok(())
        });
    }
    tasks.join_all().await.into_iter().collect::<Result<()>>()?;
    Ok("ok".into())
}

/// The same with all permits of the semaphore, which the tasks pass on for a short turn.
async fn pass_permits(semaphore: &Semaphore, file: &str) -> Result<String> {
    const MS: std::time::Duration = std::time::Duration::from_millis(1);
    let mut tasks = JoinSet::<Result<()>>::new();
    for task in 0..4 {
        let permits = semaphore.passing(10 * MS).many(LIMIT)?;
        let mut file = std::fs::File::options().append(true).open(file)?;
        tasks.spawn(async move {
            for _ in 0..25 {
                let _permits = permits.acquire().await?;
                file.write_all(format!("begin {task}\n").as_bytes())?;
                tokio::time::sleep(MS).await;
                file.write_all(format!("end {task}\n").as_bytes())?;
            }
            Ok(())
        });
    }
    tasks.join_all().await.into_iter().collect::<Result<()>>()?;
    Ok("ok".into())
}

async fn release(hold: Hold) -> Result<()> {
    match_hold!(hold, guard => guard.release().await?,
        Hold::Passing(guard) => guard.release().await?,
        Hold::Multi(guard) => guard.release().await?,
        Hold::Quorum(guard) => drop(guard.release().await?),
    );
    Ok(())
}

impl Kinds {
    fn new(sessions: &[Session], name: &Name, options: LockOptions) -> Result<Self> {
        let session = &sessions[0];
        let mutex = Mutex::with_options(session, name.clone(), options.clone())?;
        let fair = FairLock::with_options(session, name.clone(), options.clone())?;
        let rwlock = RwLock::with_options(session, name.clone(), options.clone())?;
        let semaphore = Semaphore::with_options(session, name.clone(), LIMIT, options.clone())?;
        let multi = MultiLock::of(&mutex).and(&fair).and(rwlock.write()).and(&semaphore);
        let quorum = QuorumOptions::default().each(options).node_timeout(MINUTE).retries(10_000);
        let quorum = QuorumLock::with_options(sessions, name.clone(), quorum).ok();
        let (name, passing) = (name.clone(), mutex.passing());
        Ok(Self { name, mutex, passing, fair, rwlock, semaphore, multi, quorum })
    }

    async fn acquire(&self, kind: &str) -> Result<Hold> {
        Ok(match kind {
            "mutex" => Hold::Mutex(self.mutex.acquire().await?),
            "passing" => Hold::Passing(self.passing.acquire().await?),
            "fair" => Hold::Fair(self.fair.acquire().await?),
            "read" => Hold::Read(self.rwlock.read().acquire().await?),
            "write" => Hold::Write(self.rwlock.write().acquire().await?),
            "permit" => Hold::Permit(self.semaphore.acquire().await?),
            "permits" => Hold::Permit(self.semaphore.many(LIMIT)?.acquire().await?),
            "multi" => Hold::Multi(self.multi.acquire_within(HOUR).await?),
            "quorum" => Hold::Quorum(self.quorum()?.acquire_within(HOUR).await?),
            _ => return Err("unknown kind".into()),
        })
    }

    async fn try_acquire(&self, kind: &str) -> Result<Option<Hold>> {
        Ok(match kind {
            "mutex" => self.mutex.try_acquire().await?.map(Hold::Mutex),
            "passing" => self.passing.try_acquire().await?.map(Hold::Passing),
            "fair" => self.fair.try_acquire().await?.map(Hold::Fair),
            "read" => self.rwlock.read().try_acquire().await?.map(Hold::Read),
            "write" => self.rwlock.write().try_acquire().await?.map(Hold::Write),
            "permit" => self.semaphore.try_acquire().await?.map(Hold::Permit),
            "permits" => self.semaphore.many(LIMIT)?.try_acquire().await?.map(Hold::Permit),
            "multi" => self.multi.try_acquire().await?.map(Hold::Multi),
            "quorum" => self.quorum()?.try_acquire().await?.map(Hold::Quorum),
            _ => return Err("unknown kind".into()),
        })
    }

    async fn reenter(&self, kind: &str, owner: &Owner) -> Result<Hold> {
        Ok(match kind {
            "mutex" => Hold::Mutex(self.mutex.by(owner).acquire().await?),
            "fair" => Hold::Fair(self.fair.by(owner).acquire().await?),
            "read" => Hold::Read(self.rwlock.read().by(owner).acquire().await?),
            "write" => Hold::Write(self.rwlock.write().by(owner).acquire().await?),
            _ => return Err("this kind has no re-entry".into()),
        })
    }

    async fn adopt(&self, kind: &str, owner: &Owner) -> Result<Hold> {
        Ok(match kind {
            "mutex" => Hold::Mutex(self.mutex.adopt(owner).await?),
            "fair" => Hold::Fair(self.fair.adopt(owner).await?),
            "read" => Hold::Read(self.rwlock.adopt_read(owner).await?),
            "write" => Hold::Write(self.rwlock.adopt_write(owner).await?),
            "permit" | "permits" => Hold::Permit(self.semaphore.adopt(owner).await?),
            _ => return Err("this kind cannot be adopted".into()),
        })
    }

    /// Turns a writer into a reader, or a reader into a writer.
    async fn exchange(&self, hold: Option<Hold>) -> Result<Hold> {
        match hold {
            Some(Hold::Write(guard)) => Ok(Hold::Read(self.rwlock.downgrade(guard).await?)),
            Some(Hold::Read(guard)) => Ok(Hold::Write(self.rwlock.try_upgrade(guard).await?)),
            _ => Err("the read-write lock is not held".into()),
        }
    }

    /// The fencing token of a hold, or 0 if it has none. A reader has that of the last writer.
    fn token(&self, hold: &Hold) -> u64 {
        let token = match hold {
            Hold::Mutex(guard) => Some(guard.fencing_token()),
            Hold::Fair(guard) => Some(guard.fencing_token()),
            Hold::Read(guard) => self.rwlock.last_token(guard),
            Hold::Write(guard) => Some(guard.fencing_token()),
            Hold::Permit(_) => None,
            Hold::Passing(guard) => Some(guard.fencing_token()),
            Hold::Multi(guard) => guard.fencing_token(&self.name),
            Hold::Quorum(guard) => Some(guard.fencing_token()),
        };
        token.map_or(0, |token| token.get())
    }

    fn quorum(&self) -> Result<&QuorumLock> {
        Ok(self.quorum.as_ref().ok_or("a quorum lock needs three URLs")?)
    }
}
