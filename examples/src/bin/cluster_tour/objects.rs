//! The locks that the program shows. The code is the same as for a single server.

use std::str::FromStr;

use leasehold::multi_lock::{MultiGuard, MultiReleaseError};
use leasehold::{
    ConfigError, FairLock, FencingToken, Guard, Latch, LockOptions, MultiLock, Mutex, Name,
    ReleaseError, RwLock, Semaphore, Session,
};
use leasehold_examples::Failure;

/// A primitive, or a way to use it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Object {
    Mutex,
    FairLock,
    RwLock,
    Semaphore,
    Latch,
    /// A multi-lock of two mutexes in the same slot.
    InGroup,
    /// A multi-lock of two mutexes in different slots.
    Across,
}

/// The part that a process plays with the lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// Acquires it first.
    Holder,
    /// Waits until the holder releases it.
    Waiter,
}

/// One or several acquired locks.
#[derive(Debug)]
pub(crate) enum Held {
    /// A guard, with its fencing token if the lock has one.
    One(Guard, Option<FencingToken>),
    Several(Box<MultiGuard>),
}

impl Object {
    /// All of them, in the order in which they are shown.
    pub(crate) const ALL: [Self; 7] = [
        Self::Mutex,
        Self::FairLock,
        Self::RwLock,
        Self::Semaphore,
        Self::Latch,
        Self::InGroup,
        Self::Across,
    ];

    /// Acquires the lock, and waits if necessary.
    pub(crate) async fn acquire(self, session: &Session, role: Role) -> Result<Held, Failure> {
        Ok(match self {
            Self::Mutex => {
                let mutex = Mutex::with_options(session, "order:42", options())?;
                let guard = mutex.acquire().await?;
                let token = guard.fencing_token();
                Held::One(guard.into_any(), Some(token))
            }
            Self::FairLock => {
                let lock = FairLock::with_options(session, "account:7", options())?;
                let guard = lock.acquire().await?;
                let token = guard.fencing_token();
                Held::One(guard.into_any(), Some(token))
            }
            Self::RwLock => {
                let lock = RwLock::with_options(session, "config", options())?;
                match role {
                    Role::Holder => {
                        let guard = lock.write().acquire().await?;
                        let token = guard.fencing_token();
                        Held::One(guard.into_any(), Some(token))
                    }
                    Role::Waiter => {
                        let guard = lock.read().acquire().await?;
                        // Readers have no fencing token, but they know the one of the last writer.
                        let last = lock.last_token(&guard);
                        Held::One(guard.into_any(), last)
                    }
                }
            }
            Self::Semaphore => {
                let permits = Semaphore::with_options(session, "api-calls", 2, options())?
                    .with_lowest_limit();
                let wanted = if role == Role::Holder { 2 } else { 1 };
                Held::One(permits.many(wanted)?.acquire().await?.into_any(), None)
            }
            Self::InGroup | Self::Across => {
                let [one, other] =
                    self.pair().map(|name| Mutex::with_options(session, name, options()));
                let both = MultiLock::of(&one?).and(&other?);
                Held::Several(Box::new(both.acquire().await?))
            }
            Self::Latch => return Err("a latch cannot be acquired".into()),
        })
    }

    /// The names of the two mutexes.
    pub(crate) fn pair(self) -> [Name; 2] {
        ["account:1", "account:2"].map(|name| {
            if self == Self::InGroup { Name::in_group("bank", name) } else { Name::new(name) }
        })
    }

    /// The name in the output, and in commands for the second process.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Mutex => "mutex",
            Self::FairLock => "fair lock",
            Self::RwLock => "read-write lock",
            Self::Semaphore => "semaphore",
            Self::Latch => "latch",
            Self::InGroup => "multi-lock, one group",
            Self::Across => "multi-lock, two slots",
        }
    }
}

pub(crate) fn latch(session: &Session) -> Result<Latch, ConfigError> {
    Latch::new(session, "import")
}

fn options() -> LockOptions {
    LockOptions::default().label("cluster tour").max_wait(std::time::Duration::from_secs(20))
}

impl Held {
    pub(crate) fn tokens(&self) -> Vec<u64> {
        match self {
            Self::One(_, token) => token.iter().map(|token| token.get()).collect(),
            Self::Several(guard) => guard.tokens().map(|(_, token)| token.get()).collect(),
        }
    }

    pub(crate) async fn release(self) -> Result<(), Failure> {
        match self {
            Self::One(guard, _) => {
                guard.release().await.map_err(|error: ReleaseError| error.into())
            }
            Self::Several(guard) => {
                guard.release().await.map_err(|error: MultiReleaseError| error.into())
            }
        }
    }
}

impl FromStr for Object {
    type Err = Failure;

    fn from_str(name: &str) -> Result<Self, Failure> {
        let found = Self::ALL.into_iter().find(|object| object.name() == name);
        found.ok_or_else(|| format!("unknown primitive: {name}").into())
    }
}
