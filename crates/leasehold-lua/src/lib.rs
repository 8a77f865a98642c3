#![doc = include_str!("../README.md")]

pub mod call;
pub mod fair;
mod fields;
pub mod grace;
pub mod group;
pub mod inspect;
pub mod job;
pub mod keys;
mod kinds;
pub mod latch;
pub mod list;
pub mod multi;
pub mod mutex;
pub mod quarantine;
pub mod queue;
pub mod reply;
pub mod rwlock;
pub mod script;
pub mod semaphore;
pub mod slots;
pub mod terms;
pub mod trial;
pub mod verbs;
pub mod wire;

pub use call::{Call, Reply, Words};
pub use keys::{FoundName, Keys, LatchKeys, ObjectName};
pub use kinds::kinds;
pub use reply::DecodeError;
pub use script::Script;
pub use terms::{Acquisition, Mode, Share, Terms, WaiterTerms};
pub use verbs::Verbs;

/// All scripts.
pub fn scripts() -> Vec<&'static Script> {
    [
        mutex::SCRIPTS,
        fair::SCRIPTS,
        rwlock::SCRIPTS,
        semaphore::SCRIPTS,
        latch::SCRIPTS,
        job::SCRIPTS,
        list::SCRIPTS,
        quarantine::SCRIPTS,
        grace::SCRIPTS,
        queue::SCRIPTS,
        queue::repair::SCRIPTS,
        multi::SCRIPTS,
    ]
    .concat()
}
