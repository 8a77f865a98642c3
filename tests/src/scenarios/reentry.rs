//! Owners that acquire a lock again, or adopt the hold of another client.

use leasehold_runtime::{AdoptError, LockOptions, Owner, ReleaseError};
use tokio::time::{Instant, sleep};

use super::{Kind, LEASE, Rig};
use crate::units::{MS, SECOND};

/// The two entries can be released in any order.
pub async fn owner_acquires_the_lock_again(rig: &Rig) {
    let lock = rig.lock().await;
    for outer_first in [false, true] {
        let outer = lock.acquire().await;
        assert_eq!(lock.holders().await.len(), 1);
        let inner = lock.by(outer.owner()).try_acquire().await.unwrap().expect("at once");
        assert_eq!(lock.holders().await.len(), 2);
        assert_eq!(outer.token, inner.token);
        let (first, last) = if outer_first { (outer, inner) } else { (inner, outer) };
        first.release().await;
        assert_eq!(lock.holders().await.len(), 1);
        assert!(last.is_held());
        last.release().await;
        assert_eq!(lock.holders().await.len(), 0);
    }
}

/// Adopting fails while another owner holds the lock, and after the owner's own release.
pub async fn owner_without_a_hold_cannot_adopt(rig: &Rig) {
    let (lock, other) = (rig.lock().await, rig.lock().await);
    let hold = lock.acquire().await;
    let former = hold.owner().clone();
    let adopted = other.adopt(&Owner::new()).await;
    assert!(matches!(adopted, Err(AdoptError::Lost(_))), "{adopted:?}");
    hold.release().await;
    let adopted = other.adopt(&former).await;
    assert!(matches!(adopted, Err(AdoptError::Lost(_))), "{adopted:?}");
    assert!(!lock.is_locked().await, "adopting never acquires");
}

/// The first guard can no longer release it (I8).
pub async fn adopted_hold_belongs_to_its_new_client(rig: &Rig) {
    let (lock, other) = (rig.lock().await, rig.lock().await);
    let first = lock.acquire().await;
    let adopted = other.adopt(first.owner()).await.unwrap();
    assert_eq!(first.token, adopted.token);
    let released = first.try_release().await;
    assert!(matches!(released, Err(ReleaseError::Lost(_))), "{released:?}");
    assert!(adopted.is_held());
    assert_eq!(lock.holders().await[0].trace.to_string(), adopted.trace());
    adopted.release().await;
}

/// The release of an inner hold does not change the lease of the outer one.
pub async fn release_of_one_entry_keeps_the_lease(rig: &Rig) {
    let lease = 10 * SECOND;
    let lock = rig.lock_with(LockOptions::default().fixed(lease)).await;
    let start = Instant::now();
    let outer = lock.acquire().await;
    let again = lock.by(outer.owner());
    for _ in 0..2 {
        again.acquire().await.release().await;
        let remaining = lock.holders().await[0].remaining;
        assert!(remaining <= lease && remaining + start.elapsed() + 20 * MS >= lease);
    }
    outer.release().await;
}

/// After nested holds have ended, the next hold is renewed as usual.
pub async fn lock_is_renewed_after_nested_holds(rig: &Rig) {
    let lock = rig.lock_with(LockOptions::default().lease(LEASE)).await;
    let outer = lock.acquire().await;
    lock.by(outer.owner()).acquire().await.release().await;
    outer.release().await;
    let next = lock.acquire().await;
    sleep(LEASE * 3 / 2).await;
    assert!(next.is_held() && lock.is_locked().await);
    next.release().await;
}

/// One client detaches its lock, and another client adopts it.
pub async fn detached_hold_waits_for_its_next_client(rig: &Rig) {
    let (lock, other) = (rig.lock().await, rig.lock().await);
    let hold = lock.acquire().await;
    let token = hold.token;
    let owner = hold.detach();
    if rig.kind() != Kind::Read {
        assert!(other.try_acquire().await.unwrap().is_none(), "it is still held");
    }
    let adopted = other.adopt(&owner).await.unwrap();
    assert_eq!(adopted.token, token);
    adopted.release().await;
    assert!(!lock.is_locked().await);
}
