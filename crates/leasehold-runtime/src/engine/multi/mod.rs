//! The multi-lock: several locks that are acquired, lost and released as one (I16).

mod acquire_all;
mod budget;
mod bundle;

pub(super) use acquire_all::is_unreachable;
pub use acquire_all::{Lockable, Member, acquire_all, try_acquire_all};
pub(super) use budget::MAX_OVERTIME;
pub use bundle::Bundle;
