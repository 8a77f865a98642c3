//! The items that the crate of every primitive re-exports.

pub use crate::config_error::ConfigError;
pub use crate::engine::{Place, Request};
pub use crate::error::{
    AcquireError, AdoptError, BackendError, BackendErrorKind, ConnectError, DrainError,
    ExtendError, HealthError, Lost, LostReason, ReleaseError, ShutdownError,
};
pub use crate::event::Event;
pub use crate::guard::{Any, Exclusive, Guard, LostFuture, Mode};
pub use crate::holder::{Holder, Queue, Trace, Waiter};
pub use crate::name::Name;
pub use crate::options::LockOptions;
pub use crate::owner::Owner;
pub use crate::position::Position;
pub use crate::session::{
    Finding, Preflight, Server, Session, SessionBuilder, Severity, Statistics, Subject,
};
pub use crate::token::FencingToken;
#[cfg(feature = "deadpool")]
pub use deadpool_redis;
pub use redis;
