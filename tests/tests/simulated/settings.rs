//! The limits of all settings, and how locks work with the largest and smallest values.

use std::time::Duration;

use leasehold_fair_lock::FairLock;
use leasehold_latch::{Latch, LatchOptions};
use leasehold_multi_lock::{QuorumLock, QuorumOptions};
use leasehold_mutex::{
    AcquireError, ConnectError, ExtendError, LockOptions, LostReason, Mutex, Name, Owner, Session,
    SessionBuilder,
};
use leasehold_simulation::{Network, Process, simulate};
use leasehold_tests::scenarios::{Kind, Rig, simulated};
use leasehold_tests::units::{MS, SECOND};

const DAY: Duration = Duration::from_secs(24 * 3600);

/// Redis cannot store such a lease, or would delete the lock immediately.
#[test]
fn invalid_settings_are_refused_before_anything_is_sent() {
    simulated(&[Kind::Mutex], async |rig: &Rig| {
        let client = rig.client().await;
        let (hold, session) = (client.lock().acquire().await, client.session());
        let before = rig.simulation().1.commands();
        let refused =
            |name: Name, options| Mutex::with_options(session, name, options).unwrap_err();
        let leases = [Duration::ZERO, 999 * MS / 1000, DAY + MS, Duration::MAX];
        for lease in leases {
            for options in
                [LockOptions::default().lease(lease), LockOptions::default().fixed(lease)]
            {
                let error = refused("a".into(), options);
                assert!(error.setting() == "lease", "{lease:?}: {error:?}");
            }
            let error = hold.extend(lease).await.unwrap_err();
            assert!(matches!(error, ExtendError::Config(_)), "{error:?}");
        }
        for name in [Name::from(""), "x".repeat(513).into(), Name::in_group("", "x")] {
            let error = refused(name, LockOptions::default());
            assert!(error.setting() == "name", "{error:?}");
        }
        let defaults = LockOptions::default;
        for (setting, options) in [
            ("label", defaults().label("x".repeat(129))),
            ("lease", defaults().lease(601 * SECOND).hold_at_most(600 * SECOND)),
            ("hold_at_most", defaults().hold_at_most(Duration::MAX)),
            ("lease", defaults().hold_forever().lease(DAY + MS)),
            ("hold_at_least", defaults().hold_forever().hold_at_least(7 * DAY + MS)),
            ("hold_at_least", defaults().hold_at_least(601 * SECOND).hold_at_most(600 * SECOND)),
            ("wait_replicas", defaults().wait_replicas(1, Duration::ZERO)),
            ("wait_replicas", defaults().wait_replicas(1, 15 * SECOND + MS).lease(30 * SECOND)),
        ] {
            let error = refused("a".into(), options);
            assert!(error.setting() == setting, "{error:?}");
        }
        for text in ["billing", &"x".repeat(32), &"A".repeat(32), &"a".repeat(33)] {
            assert!(text.parse::<Owner>().is_err(), "{text}");
        }
        let latch = LatchOptions::default().expires_after(Duration::ZERO);
        let error = Latch::with_options(session, "a", latch).unwrap_err();
        assert_eq!(error.setting(), "expires_after");
        assert_eq!(rig.simulation().1.commands(), before);
        hold.release().await;
    });
}

#[test]
fn invalid_session_settings_are_refused_before_connecting() {
    simulate(1, || async {
        // There is no server, so connecting would return another error.
        let process = Process::new("client", &Network::new(1));
        let settings: [fn(SessionBuilder) -> SessionBuilder; 10] = [
            |it| it.connect_timeout(Duration::ZERO),
            |it| it.response_timeout(Duration::MAX),
            |it| it.check_every(2 * SECOND),
            |it| it.grant_lease(SECOND).check_every(501 * MS),
            |it| it.waiter_deadline(SECOND).check_every(SECOND),
            |it| it.fence_memory(31 * DAY),
            |it| it.clock_drift(500_001, MS),
            |it| it.clock_drift(10_000, Duration::MAX),
            |it| it.prefix("a{b"),
            |it| it.prefix("x".repeat(257)),
        ];
        for set in settings {
            let builder = set(Session::builder("redis://server/").unwrap());
            let error = process.run(builder.connect()).await.unwrap_err();
            assert!(matches!(error, ConnectError::Config(_)), "{error:?}");
        }
        for url in ["", "no url", "http://127.0.0.1/", "redis://:battery-staple@host:port/"] {
            let error = process.run(Session::connect(url)).await.unwrap_err();
            assert!(matches!(error, ConnectError::Url), "{url}: {error:?}");
            assert!(!format!("{error} {error:?}").contains("staple"));
        }
    });
}

#[test]
fn defaults_give_way_to_the_options_that_are_set() {
    simulated(&[Kind::Mutex], async |rig: &Rig| {
        let defaults = LockOptions::default;
        let hour = 3600 * SECOND;
        for (given, meant) in [
            (
                defaults().hold_at_most(5 * SECOND),
                defaults().lease(5 * SECOND).hold_at_most(5 * SECOND),
            ),
            (
                defaults().hold_at_most(SECOND).hold_at_most(hour),
                defaults().lease(30 * SECOND).hold_at_most(hour),
            ),
            (
                defaults().hold_at_most(SECOND).hold_forever(),
                defaults().hold_forever().lease(30 * SECOND),
            ),
            (defaults().hold_forever().hold_at_most(hour), defaults().hold_at_most(hour)),
            (defaults().wait_replicas(1, hour), defaults().lease(2 * hour).wait_replicas(1, hour)),
            (
                defaults().wait_replicas(1, None).lease(80 * MS),
                defaults().lease(80 * MS).wait_replicas(1, 40 * MS),
            ),
        ] {
            assert_eq!(given, meant);
        }
        for given in [defaults().lease(hour), defaults().hold_at_least(hour)] {
            assert!(format!("{given:?}").contains("hold_at_most: Some(3600s)"), "{given:?}");
        }
        let client = rig.client_with(|it| it.grant_lease(SECOND)).await;
        let others = [rig.client_with(|it| it.waiter_deadline(SECOND)).await, rig.client().await];
        let sessions = [&client, &others[0], &others[1]].map(|it| it.session().clone());
        FairLock::new(&sessions[0], "a").unwrap().wait_for_absent(hour).map(drop).unwrap();
        let quorum = QuorumOptions::default;
        for options in
            [quorum().node_timeout(60 * SECOND), quorum().each(defaults().lease(100 * MS))]
        {
            QuorumLock::with_options(&sessions, "a", options).map(drop).unwrap();
        }

        let brief =
            Mutex::with_options(&sessions[0], "a", defaults().hold_at_most(5 * SECOND)).unwrap();
        let (guard, began) =
            (client.run(brief.acquire()).await.unwrap(), tokio::time::Instant::now());
        assert_eq!(guard.lost().await, LostReason::HoldLimit);
        assert!((4900 * MS..=5 * SECOND).contains(&began.elapsed()), "{:?}", began.elapsed());
    });
}

/// I2: the server rounds a lease up, and the guard does not.
#[test]
fn fractions_of_a_millisecond_are_rounded_safely() {
    simulated(&[Kind::Mutex], async |rig: &Rig| {
        let client = rig.client_with(|it| it.clock_drift(0, Duration::ZERO)).await;
        let lease = SECOND + MS / 3;
        let mutex = Mutex::with_options(client.session(), "a", LockOptions::default().fixed(lease));
        let (mutex, server) = (mutex.unwrap(), rig.simulation().1);
        let guard = client.run(mutex.acquire()).await.unwrap();
        let holder = client.run(mutex.holders()).await.unwrap().remove(0);
        assert_eq!(holder.held_for + holder.remaining, SECOND + MS);
        client.run(guard.extend(2 * lease)).await.unwrap();
        let ends_ms = server.snapshot()[&b"lh1:mutex:{a}"[..].into()].expires_ms.unwrap();
        assert!(
            server.time() + guard.remaining() <= Duration::from_millis(ends_ms.unsigned_abs() + 1)
        );
        assert!(guard.remaining() <= 2 * lease);
        client.run(guard.release()).await.unwrap();
    });
}

#[test]
fn largest_settings_work_together() {
    simulated(Kind::ALL, async |rig: &Rig| {
        let largest = |builder: SessionBuilder| {
            let builder = builder.waiter_deadline(DAY).grant_lease(DAY).fence_memory(30 * DAY);
            let builder = builder.response_timeout(60 * SECOND).connect_timeout(60 * SECOND);
            builder.clock_drift(500_000, SECOND)
        };
        let client = rig.client_with(largest).await;
        let options = LockOptions::default().lease(DAY).hold_at_most(7 * DAY).max_waiters(u32::MAX);
        let lock = client.lock_with(&"x".repeat(512), options.clone());
        let hold = lock.acquire_within(Duration::MAX).await.unwrap();
        hold.extend(DAY).await.unwrap();
        let next = lock.clone();
        let next = tokio::spawn(async move { next.acquire_within(Duration::MAX).await.unwrap() });
        hold.release().await;
        next.await.unwrap().release().await;
        // This lock stays closed for a week.
        client.lock_with("closed", options.hold_at_least(7 * DAY)).acquire().await.release().await;
        let (_, server) = rig.simulation();
        let latest = server.time() + 30 * DAY;
        for (key, item) in server.snapshot() {
            let expires_ms = item.expires_ms.expect("every key expires");
            assert!(u128::try_from(expires_ms).unwrap() <= latest.as_millis(), "{key:?}");
        }
        server.clear();
    });
}

/// These leases are shorter than a network round trip.
#[test]
fn smallest_settings_end_in_errors() {
    simulated(Kind::ALL, async |rig: &Rig| {
        let client = rig.client().await;
        let too_short = client.lock_with("lock", LockOptions::default().lease(MS));
        let acquired = too_short.acquire_within(SECOND).await;
        assert!(matches!(acquired, Err(AcquireError::ValidityTooShort { .. })), "{acquired:?}");
        rig.simulation().0.slow_down(1000, 10 * MS);
        for lease in (1..=20).map(|length| length * MS) {
            for options in
                [LockOptions::default().lease(lease), LockOptions::default().fixed(lease)]
            {
                let lock = client.lock_with("lock", options);
                match lock.acquire_within(100 * MS).await {
                    Ok(hold) => drop(hold.try_release().await),
                    Err(AcquireError::ValidityTooShort { remaining, .. }) => {
                        assert!(remaining < lease)
                    }
                    Err(AcquireError::TimedOut { .. } | AcquireError::Backend { .. }) => {}
                    Err(error) => panic!("{error:?}"),
                }
            }
        }
        rig.simulation().0.slow_down(0, Duration::ZERO);
        client.lock().acquire().await.release().await;
    });
}
