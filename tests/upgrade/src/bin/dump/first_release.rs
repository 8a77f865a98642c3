//! What only b6eb8b7 stores, and the constructors that it lacks.

use leasehold::{
    ConfigError, FairLock, Latch, LatchOptions, Mutex, Name, Options, Owner, QuorumLock,
    QuorumOptions, RwLock, Semaphore, Session,
};

use crate::Result;
use crate::limits::semaphore;
use crate::writer::{Writer, keep, options};

pub(crate) async fn write(writer: &mut Writer) -> Result {
    let session = &writer.session.clone();
    let owner = Owner::parse("job-42")?;
    keep(Mutex::new(session, "named", options("holder"))?.by(&owner).acquire().await?);
    keep(FairLock::new(session, "named", options("holder"))?.by(&owner).acquire().await?);
    let rwlock = |name| RwLock::new(session, name, options("holder"));
    keep(rwlock("named-write")?.write().by(&owner).acquire().await?);
    keep(rwlock("named-read")?.read().by(&owner).acquire().await?);

    // Neither hold has the number of permits that is in its id: 5 - 1 = 4, and 1 + 1 = 2.
    let permits = semaphore(session, "split", 6)?;
    let mut large = permits.many(5).acquire().await?;
    let part = permits.split(&mut large, 1).await?;
    keep((large, permits.merge(permits.acquire().await?, part).await?));
    Ok(())
}

pub(crate) trait WithOptions<S: ?Sized, O>: Sized {
    fn with_options(at: &S, name: impl Into<Name>, options: O) -> Result<Self>;
}

macro_rules! with_options {
    ($($lock:ty: $at:ty, $options:ty;)*) => {$(
        impl WithOptions<$at, $options> for $lock {
            fn with_options(at: &$at, name: impl Into<Name>, options: $options) -> Result<Self> {
                Ok(Self::new(at, name, options)?)
            }
        }
    )*};
}

with_options! {
    Mutex: Session, Options;
    FairLock: Session, Options;
    RwLock: Session, Options;
    Latch: Session, LatchOptions;
    QuorumLock: [Session; 3], QuorumOptions;
}

pub(crate) trait WithOptionsAndLimit {
    fn with_options(
        session: &Session,
        name: &str,
        limit: u32,
        options: Options,
    ) -> std::result::Result<Semaphore, ConfigError> {
        Semaphore::new(session, name, limit, options)
    }
}

impl WithOptionsAndLimit for Semaphore {}
