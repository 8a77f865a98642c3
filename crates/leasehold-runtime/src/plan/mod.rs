//! Plans as pure values: names and options turned into calls of scripts. No I/O, no clock.

mod acquisition;
mod spec;
mod topic;

pub use acquisition::{Acquisition, Plan};
pub(crate) use acquisition::{Calls, Identity};
pub(crate) use spec::CoalescingKey;
pub use spec::Spec;
pub use topic::{Ended, Listener, Look, News, ONGOING, Topic, WaitError};
