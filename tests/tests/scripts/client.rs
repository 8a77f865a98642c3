//! An acquisition, with the ID, owner and note that the scripts get.

use leasehold_lua::wire::acquisition_id;
use leasehold_lua::{Acquisition, Share};

/// The channels of three processes. They contain what looks like a share, because a user's key prefix may do so too.
pub(crate) const INBOXES: [&str; 3] = ["inbox|1|p|0", "inbox|1|r|1", "inbox|1|w|2"];

/// Owners with smaller numbers have many acquisitions. The others have only one.
pub(crate) const SHARED_OWNERS: u32 = 2;

/// An acquisition and its owner. Two values with the same number are the same acquisition.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Client {
    pub(crate) number: u32,
    pub(crate) owner: u32,
    pub(crate) lease_ms: u64,
    pub(crate) inbox: usize,
    pub(crate) share: Share,
}

impl Client {
    pub(crate) fn uuid(&self) -> String {
        name(self.number)
    }

    pub(crate) fn owner_name(&self) -> String {
        name(self.owner)
    }

    pub(crate) fn words(&self) -> Words {
        let inbox = INBOXES[self.inbox].as_bytes();
        Words {
            id: acquisition_id(&self.uuid(), self.lease_ms, self.share, inbox),
            owner: self.owner_name(),
            note: self.note(),
            lease_ms: self.lease_ms,
        }
    }

    pub(crate) fn id(&self) -> Vec<u8> {
        self.words().id
    }

    /// The description that operators see.
    pub(crate) fn note(&self) -> Vec<u8> {
        format!("{}|a|note", self.uuid()).into_bytes()
    }

    pub(crate) fn writes(&self) -> bool {
        matches!(self.share, Share::Exclusive | Share::Passing)
    }

    pub(crate) fn weight(&self) -> u32 {
        if let Share::Weight(weight) = self.share { weight } else { 0 }
    }
}

/// The names of acquisitions and owners begin and end with `@`, so that they can be found in any data.
fn name(number: u32) -> String {
    format!("@{number}@")
}

/// The strings of an acquisition, which calls borrow.
pub(crate) struct Words {
    pub(crate) id: Vec<u8>,
    pub(crate) owner: String,
    note: Vec<u8>,
    lease_ms: u64,
}

impl Words {
    pub(crate) fn acquisition(&self) -> Acquisition<'_> {
        let Self { id, owner, note, lease_ms } = self;
        Acquisition { id, owner, note, lease_ms: *lease_ms }
    }
}

/// The settings of an acquire.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Request {
    /// Whether it waits if the lock is not free.
    pub(crate) waits: bool,
    pub(crate) max_waiters: Option<u32>,
    /// The limit that the client expects a semaphore to have.
    pub(crate) limit: u32,
    /// Whether the lowest such number of the live processes applies.
    pub(crate) seeks_lowest: bool,
}

impl Request {
    pub(crate) const ANY: Self =
        Self { waits: true, max_waiters: None, limit: 3, seeks_lowest: false };
}
