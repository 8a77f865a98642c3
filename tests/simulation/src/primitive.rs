//! The primitives that the simulation tests.

/// The primitive that the clients of a run use.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[expect(missing_docs, reason = "the names are those of the primitives")]
pub enum Primitive {
    Mutex,
    FairLock,
    RwLock,
    Semaphore,
    Latch,
    MultiLock,
    QuorumLock,
    Role,
    Job,
    JobQueue,
}

impl Primitive {
    /// The job queue has seeds of its own.
    const DRAWN: [Self; 9] = [
        Self::Mutex,
        Self::FairLock,
        Self::RwLock,
        Self::Semaphore,
        Self::Latch,
        Self::MultiLock,
        Self::QuorumLock,
        Self::Role,
        Self::Job,
    ];

    /// Finds a primitive by the name of its variant.
    #[must_use]
    pub fn find(name: &str) -> Option<Self> {
        Self::DRAWN
            .into_iter()
            .chain([Self::JobQueue])
            .find(|primitive| format!("{primitive:?}") == name)
    }

    pub(crate) fn draw(random: &mut fastrand::Rng) -> Self {
        random.choice(Self::DRAWN).expect("the list is not empty")
    }

    /// Returns the main Redis key of an object with this name. All its other keys begin with the main key.
    pub(crate) fn key(self, name: &str) -> String {
        let kind = match self {
            Self::Mutex | Self::MultiLock | Self::Role | Self::Job => "mutex",
            Self::FairLock => "fair",
            Self::RwLock => "rwlock",
            Self::Semaphore => "semaphore",
            Self::Latch => "latch",
            Self::JobQueue => "queue",
            Self::QuorumLock => "quorum",
        };
        format!("lh1:{kind}:{{{name}}}")
    }
}
