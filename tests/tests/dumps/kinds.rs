//! The five ways to hold a lock, behind one type.

use std::time::Duration;

use leasehold::{
    AdoptError, Any, Exclusive, FairLock, Guard, Holder, Mutex, Owner, ReadGuard, RwLock,
    Semaphore, Session, Waiter,
};

/// The label of the holders in the dumps.
pub(crate) const HOLDER: &str = "holder é|";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Mutex,
    Fair,
    Write,
    Read,
    Permits,
}

/// The locks that are held and waited for, and their names.
pub(crate) const BUSY: [(Kind, &str); 5] = [
    (Kind::Mutex, "mutex"),
    (Kind::Fair, "fair"),
    (Kind::Write, "write"),
    (Kind::Read, "read"),
    (Kind::Permits, "permits"),
];

pub(crate) struct Lock {
    kind: Kind,
    mutex: Mutex,
    fair: FairLock,
    rwlock: RwLock,
    semaphore: Semaphore,
}

pub(crate) struct Hold {
    pub(crate) guard: Guard<Any>,
    /// A reader has the token of the last writer.
    pub(crate) token: Option<u64>,
}

/// Evaluates `$call` with the lock of this kind.
macro_rules! inspect {
    ($self:ident, $lock:ident => $call:expr) => {
        match ($self.kind, $self) {
            (Kind::Mutex, Lock { mutex: $lock, .. }) => $call,
            (Kind::Fair, Lock { fair: $lock, .. }) => $call,
            (Kind::Write | Kind::Read, Lock { rwlock: $lock, .. }) => $call,
            (Kind::Permits, Lock { semaphore: $lock, .. }) => $call,
        }
        .expect("a reply")
    };
}

impl Lock {
    /// The semaphore asks for a higher limit than any in the dumps.
    pub(crate) fn new(session: &Session, kind: Kind, name: &str) -> Self {
        Self {
            kind,
            mutex: Mutex::new(session, name).expect("a name"),
            fair: FairLock::new(session, name).expect("a name"),
            rwlock: RwLock::new(session, name).expect("a name"),
            semaphore: Semaphore::new(session, name, 99).expect("a name"),
        }
    }

    pub(crate) async fn holders(&self) -> Vec<Holder> {
        inspect!(self, lock => lock.holders().await)
    }

    /// The labels of the holders, sorted.
    pub(crate) async fn labels(&self) -> Vec<String> {
        let mut labels = Vec::from_iter(self.holders().await.into_iter().map(|it| it.label));
        labels.sort();
        labels
    }

    pub(crate) async fn remaining(&self) -> Option<Duration> {
        inspect!(self, lock => lock.remaining().await)
    }

    pub(crate) async fn waiters(&self) -> Vec<Waiter> {
        inspect!(self, lock => lock.queue().await).waiters
    }

    pub(crate) async fn force_release(&self) -> Vec<Holder> {
        inspect!(self, lock => lock.force_release(|_| true).await)
    }

    /// Tries to acquire the least that a hold of this kind excludes.
    pub(crate) async fn try_rival(&self) -> Option<Hold> {
        let hold = match self.kind {
            Kind::Mutex => self.mutex.try_acquire().await.map(|it| it.map(fenced)),
            Kind::Fair => self.fair.try_acquire().await.map(|it| it.map(fenced)),
            Kind::Write => {
                self.rwlock.read().try_acquire().await.map(|it| it.map(|it| self.read(it)))
            }
            Kind::Read => self.rwlock.write().try_acquire().await.map(|it| it.map(fenced)),
            Kind::Permits => {
                let permit = self.semaphore.try_acquire().await;
                permit.map(|it| it.map(|it| Hold { guard: it.into_any(), token: None }))
            }
        };
        hold.expect("a reply")
    }

    pub(crate) async fn try_reenter(&self, owner: &Owner) -> Option<Hold> {
        let hold = match self.kind {
            Kind::Mutex => self.mutex.by(owner).try_acquire().await.map(|it| it.map(fenced)),
            Kind::Fair => self.fair.by(owner).try_acquire().await.map(|it| it.map(fenced)),
            Kind::Write => {
                self.rwlock.write().by(owner).try_acquire().await.map(|it| it.map(fenced))
            }
            Kind::Read => self
                .rwlock
                .read()
                .by(owner)
                .try_acquire()
                .await
                .map(|it| it.map(|it| self.read(it))),
            Kind::Permits => panic!("a semaphore has no re-entry"),
        };
        hold.expect("a reply")
    }

    pub(crate) async fn adopt(&self, owner: &Owner) -> Result<Hold, AdoptError> {
        Ok(match self.kind {
            Kind::Mutex => fenced(self.mutex.adopt(owner).await?),
            Kind::Fair => fenced(self.fair.adopt(owner).await?),
            Kind::Write => fenced(self.rwlock.adopt_write(owner).await?),
            Kind::Read => self.read(self.rwlock.adopt_read(owner).await?),
            Kind::Permits => {
                Hold { guard: self.semaphore.adopt(owner).await?.into_any(), token: None }
            }
        })
    }

    fn read(&self, guard: ReadGuard) -> Hold {
        Hold { token: self.rwlock.last_token(&guard).map(u64::from), guard: guard.into_any() }
    }
}

fn fenced<M: Exclusive>(guard: Guard<M>) -> Hold {
    Hold { token: Some(guard.fencing_token().get()), guard: guard.into_any() }
}
