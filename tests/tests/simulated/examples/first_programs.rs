//! The answers to compile errors in the guide's `troubleshooting.md`. The example `event_service` has the others.

use leasehold::{AcquireError, Guard, Mode, Mutex, MutexGuard, Role, Semaphore};
use leasehold_tests::units::{HOUR, MINUTE, SECOND};

use super::{FINISHED, with_fleet, work};

type Error = Box<dyn std::error::Error>;

async fn under<M: Mode>(
    acquire: impl Future<Output = Result<Guard<M>, AcquireError>>,
) -> Result<(), Error> {
    Ok(acquire.await?.while_held(work(SECOND)).await?)
}

struct Export {
    guard: MutexGuard,
    state: Steps,
}

struct Steps(u32);

impl Steps {
    async fn step(&mut self) {
        self.0 += 1;
        work(HOUR).await;
    }
}

impl Export {
    async fn is_finished(&mut self) -> bool {
        self.guard.while_held(self.state.step()).await.is_ok()
    }
}

#[test]
fn one_helper_takes_any_lock() {
    with_fleet(async |fleet| {
        under(Mutex::new(fleet.session(0), "a").unwrap().acquire()).await.unwrap();
        under(Semaphore::new(fleet.session(0), "a", 2).unwrap().acquire()).await.unwrap();
        assert_eq!(FINISHED.get(), 2);
    });
}

#[test]
fn method_with_a_guard_in_its_struct_ends_at_a_loss() {
    with_fleet(async |fleet| {
        let guard = Mutex::new(fleet.session(0), "a").unwrap().acquire().await.unwrap();
        let mut export = Export { guard, state: Steps(0) };
        fleet.servers[0].restart(MINUTE);
        assert_eq!((export.is_finished().await, export.state.0), (false, 1));
    });
}

#[test]
fn role_borrows_its_state() {
    with_fleet(async |fleet| {
        let (role, state) = (Role::new(fleet.session(0), "a").unwrap(), String::from("state"));
        assert_eq!(role.run(async |_| state.len()).await.unwrap(), 5);
    });
}
