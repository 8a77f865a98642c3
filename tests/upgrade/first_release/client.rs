//! The client of the first release with the key layout `lh1`. It has the same arguments as `src/bin/client`, and these
//! of its commands: `acquire KIND [OWNER]`, `try KIND`, `release` and `detach`. An owner can be any name.

use std::time::Duration;

use leasehold::{Any, FairLock, Guard, Mutex, Name, Options, Owner, RwLock, Semaphore, Session};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [url, name, lease] = &arguments[..] else {
        return Err("usage: client URL NAME LEASE_MS".into());
    };
    let builder = Session::builder(url)?.prefix("app:");
    let builder = builder.connect_timeout(MINUTE).response_timeout(MINUTE);
    let session = builder.grant_lease(HOUR).waiter_deadline(HOUR).connect().await?;
    let name =
        name.split_once('/').map_or(name.as_str().into(), |(it, name)| Name::in_group(it, name));
    let lease = Duration::from_millis(lease.parse()?);
    let options = Options::default().lease(lease).hold_at_most(24 * HOUR);

    println!("ready");
    let mut held: Option<Guard<Any>> = None;
    for line in std::io::stdin().lines() {
        let line = line?;
        let (kind, owner, wait) = match line.split(' ').collect::<Vec<_>>()[..] {
            ["acquire", kind] => (kind, Owner::new(), HOUR),
            ["acquire", kind, owner] => (kind, Owner::parse(owner)?, HOUR),
            ["try", kind] => (kind, Owner::new(), Duration::ZERO),
            [verb @ ("release" | "detach")] => {
                let guard = held.take().ok_or("nothing is held")?;
                if verb == "release" {
                    guard.release().await?
                } else {
                    drop(guard.detach())
                }
                println!("ok");
                continue;
            }
            _ => return Err("unknown command".into()),
        };
        match acquire(&session, name.clone(), options.clone(), kind, &owner, wait).await? {
            Ok((token, guard)) => {
                println!("held {token} {}", guard.owner().as_str());
                held = Some(guard);
            }
            Err(leasehold::AcquireError::TimedOut { .. }) => println!("busy"),
            Err(error) => println!("error: {error}"),
        }
    }
    Ok(())
}

/// Returns the guard with its fencing token, or with 0 if it has none. Permits always have a random owner.
async fn acquire(
    session: &Session,
    name: Name,
    options: Options,
    kind: &str,
    owner: &Owner,
    wait: Duration,
) -> Result<std::result::Result<(u64, Guard<Any>), leasehold::AcquireError>> {
    let rwlock = RwLock::new(session, name.clone(), options.clone())?;
    Ok(match kind {
        "mutex" => {
            let guard = Mutex::new(session, name, options)?.by(owner).acquire_within(wait).await;
            guard.map(|guard| (guard.fencing_token().get(), guard.into_any()))
        }
        "fair" => {
            let guard = FairLock::new(session, name, options)?.by(owner).acquire_within(wait).await;
            guard.map(|guard| (guard.fencing_token().get(), guard.into_any()))
        }
        "write" => {
            let guard = rwlock.write().by(owner).acquire_within(wait).await;
            guard.map(|guard| (guard.fencing_token().get(), guard.into_any()))
        }
        "read" => rwlock.read().by(owner).acquire_within(wait).await.map(|it| (0, it.into_any())),
        "permits" => {
            let all = Semaphore::new(session, name, 2, options)?.many(2);
            all.acquire_within(wait).await.map(|permit| (0, permit.into_any()))
        }
        _ => return Err("unknown kind".into()),
    })
}
