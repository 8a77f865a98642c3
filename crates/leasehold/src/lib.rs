#![cfg_attr(docsrs, feature(doc_cfg))]
//! [guide]: guide
// The example needs a mutex, so it is a doc test only where there is one.
#![cfg_attr(any(not(doctest), feature = "mutex"), doc = include_str!("../README.md"))]

pub mod guide;

// The glob contains redis and deadpool_redis. If rustdoc inlined it, their documentation would be copied into ours.
#[doc(no_inline)]
pub use leasehold_runtime::exports::*;
// So our own types are inlined by name.
#[doc(inline)]
pub use leasehold_runtime::{
    AcquireError, AdoptError, Any, BackendError, BackendErrorKind, ConfigError, ConnectError,
    DrainError, Event, Exclusive, ExtendError, FencingToken, Finding, Guard, HealthError, Holder,
    LockOptions, Lost, LostFuture, LostReason, Mode, Name, Owner, Place, Position, Preflight,
    Queue, ReleaseError, Request, Server, Session, SessionBuilder, Severity, ShutdownError,
    Statistics, Subject, Trace, Waiter,
};

#[cfg(feature = "fair-lock")]
pub use leasehold_fair_lock::{self as fair_lock, FairLock, FairLockGuard};
#[cfg(feature = "latch")]
pub use leasehold_latch::{self as latch, Latch, LatchError, LatchOptions};
#[cfg(feature = "leader")]
pub use leasehold_leader::{self as leader, Job, Role, Schedule, Term, Tick};
#[cfg(feature = "multi-lock")]
pub use leasehold_multi_lock::{
    self as multi_lock, MultiGuard, MultiLock, QuorumGuard, QuorumLock, QuorumOptions,
};
#[cfg(feature = "mutex")]
pub use leasehold_mutex::{self as mutex, Mutex, MutexGuard, PassingMutex, PassingMutexGuard};
#[cfg(feature = "queue")]
pub use leasehold_queue::{self as queue, JobQueue, PartitionedQueue, QueueOptions};
#[cfg(feature = "rwlock")]
pub use leasehold_rwlock::{self as rwlock, ReadGuard, RwLock, WriteGuard};
#[cfg(feature = "semaphore")]
pub use leasehold_semaphore::{
    self as semaphore, PassingPermit, PassingSemaphore, Permit, Semaphore,
};
#[cfg(feature = "http")]
pub use leasehold_tower::HttpPermitLayer;
#[cfg(feature = "tower")]
pub use leasehold_tower::{self as tower, LimitError, PermitLayer};
