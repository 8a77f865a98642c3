//! Turns names and options into script calls, which higher layers send. This layer does no I/O.
//!
//! A [`Spec`] describes a lock, an [`Acquisition`] is one attempt to get it, and a [`Plan`] pairs the two. A [`Topic`]
//! describes something that tasks wait for without holding it, such as a latch.

mod acquisition;
mod lazy;
mod spec;
mod topic;

pub use acquisition::{Acquisition, Plan};
pub(crate) use acquisition::{Calls, Identity};
pub(crate) use lazy::LazyPlan;
pub(crate) use spec::CoalescingKey;
pub use spec::Spec;
pub use topic::{Ended, Listener, Look, News, ONGOING, Topic, WaitError};
