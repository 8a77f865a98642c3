//! What routine events cost with a quarantine, on a primary with replicas and three sentinels.

use std::time::Duration;

use leasehold_mutex::{AcquireError, Mutex, Session, Severity, Subject};
use leasehold_semaphore::Semaphore;
use leasehold_simulation::{Address, Network, Process, Replicated, Server, simulate};
use leasehold_tests::units::{HOUR, MS, SECOND};
use tokio::time::{Instant, sleep};

/// The longest lease, as in the guide.
const LEASE: Duration = Duration::from_secs(15);

struct Scene {
    network: Network,
    group: Replicated,
    session: Session,
}

/// Runs a scenario on three servers when the first quarantine is over.
fn with_group(lease: Duration, scenario: impl AsyncFnOnce(&Scene) + Send + 'static) {
    with_servers(3, lease, scenario);
}

fn with_servers(count: u32, lease: Duration, scenario: impl AsyncFnOnce(&Scene) + Send + 'static) {
    simulate(1, move || async move {
        let network = Network::new(1);
        let process = Process::new("test", &network);
        let run = async {
            let group = Replicated::start(&network, 1, count, 3);
            let session = group.session(0).quarantine(count, lease).connect().await.unwrap();
            sleep(2 * lease).await;
            scenario(&Scene { network, group, session }).await;
        };
        Box::pin(process.run(run)).await;
    });
}

/// Counts the pipelines in the server's recording.
fn count_confirmations(server: &Server) -> usize {
    String::from_utf8_lossy(&server.take_recording()).matches("\r\nWAIT\r\n").count()
}

impl Scene {
    fn lock(&self, name: &str) -> Mutex {
        Mutex::new(&self.session, name).unwrap()
    }

    fn reconnect_replica(&self, address: Address) {
        self.group.relink(&self.group.replicas()[0], address);
    }

    async fn finding(&self) -> (Severity, String) {
        let preflight = self.session.preflight().await.unwrap();
        let finding = preflight.about(Subject::Quarantine).next().unwrap();
        (finding.severity, finding.text.clone())
    }

    /// Restarts both replicas, fails over, and restarts the former primary. Each is down for 5 s.
    async fn restart_all(&self, pause: Duration) {
        let (primary, replicas) = (self.group.primary(), self.group.replicas());
        for server in replicas.iter().chain([&primary]) {
            if *server == primary {
                self.group.switch_over();
                sleep(2 * SECOND).await;
            }
            self.group.restart_replica(server, 5 * SECOND).await;
            sleep(pause).await;
        }
    }
}

/// Of four replicas, one acknowledges at once, and the others after 100 ms. Meanwhile something changes the history.
#[test]
fn only_an_attachment_voids_a_confirmation() {
    for (attaches, confirmations) in [(true, 2), (false, 1)] {
        with_servers(5, LEASE, async move |scene| {
            let (guard, primary) =
                (scene.lock("a").acquire().await.unwrap(), scene.group.primary());
            scene.group.replicas()[1..].iter().for_each(|it| scene.group.lag(it, 100 * MS));
            primary.start_recording();
            let upsetting = async {
                sleep(50 * MS).await;
                if attaches {
                    scene.reconnect_replica(Address::Same);
                } else {
                    primary.evict(&b"lh1:quarantine"[..].into());
                }
            };
            let began = Instant::now();
            tokio::join!(guard.extend(LEASE), upsetting).0.unwrap();
            assert!(began.elapsed() >= 100 * MS, "one replica was a majority");
            assert_eq!(count_confirmations(&primary), confirmations);
            let refused = scene.lock("b").try_acquire().await.unwrap_err();
            assert!(matches!(refused, AcquireError::Quarantined { .. }), "{refused}");
        });
    }
}

/// The replica is replaced at every phase of the renewals.
#[test]
fn replaced_replica_costs_no_hold_and_at_most_two_leases() {
    for lease in [7 * SECOND, LEASE] {
        with_group(lease, async move |scene| {
            for phase in 0..10 {
                let guard = scene.lock("held").acquire().await.unwrap();
                sleep(lease / 30 * phase).await;
                scene.reconnect_replica(Address::New);
                let other = scene.lock("other").acquire_within(2 * lease).await.unwrap();
                other.release().await.unwrap();
                guard.release().await.unwrap();
            }
        });
    }
}

#[test]
fn dead_link_fails_no_extension_and_no_new_session() {
    with_group(LEASE, async |scene| {
        let guard = scene.lock("held").acquire().await.unwrap();
        scene.reconnect_replica(Address::New);
        let opening = scene.group.session(0).quarantine(3, LEASE).connect();
        let extending = async {
            sleep(2 * SECOND).await;
            guard.extend(LEASE).await
        };
        let (opened, extended) = tokio::join!(opening, extending);
        opened.unwrap();
        extended.unwrap();
    });
}

#[test]
fn extra_replica_ends_holds_and_acquires_wait_for_it_to_leave() {
    with_group(LEASE, async |scene| {
        let (guard, lock) = (scene.lock("held").acquire().await.unwrap(), scene.lock("other"));
        let extra = scene.network.add_server("extra", 1);
        extra.follow(&scene.group.primary());
        let began = Instant::now();
        let refused = lock.acquire_within(2 * LEASE).await.unwrap_err();
        assert!(refused.to_string().contains("there are 4 servers"), "{refused}");
        assert!(began.elapsed() >= 2 * LEASE - MS && !guard.is_held());
        let leaving = async {
            sleep(LEASE).await;
            scene.group.primary().lose_replica(&extra);
            Instant::now()
        };
        let (acquired, left) = tokio::join!(lock.acquire_within(HOUR), leaving);
        assert!(acquired.unwrap().is_held() && left.elapsed() < SECOND);
    });
}

#[test]
fn idle_session_notices_a_cause_with_few_commands() {
    with_group(LEASE, async |scene| {
        scene.reconnect_replica(Address::Same);
        sleep(LEASE * 4 / 3 + SECOND).await;
        scene.lock("a").try_acquire().await.unwrap().unwrap().release().await.unwrap();

        let primary = scene.group.primary();
        primary.start_recording();
        sleep(10 * LEASE).await;
        let reads = count_confirmations(&primary);
        assert!((29..=30).contains(&reads), "{reads}");
    });
}

#[test]
fn sick_replica_is_a_problem_with_a_remedy() {
    with_group(LEASE, async |scene| {
        scene.reconnect_replica(Address::Same);
        let (severity, text) = scene.finding().await;
        assert!(severity == Severity::Note && text.contains("a replica has connected"), "{text}");

        let lock = scene.lock("a");
        let reconnecting = async {
            for _ in 0..9 {
                sleep(5 * SECOND).await;
                scene.reconnect_replica(Address::Same);
            }
        };
        let (refused, ()) = tokio::join!(lock.acquire_within(3 * LEASE), reconnecting);
        let refused = refused.unwrap_err();
        assert!(refused.to_string().contains("preflight"), "{refused}");
        let AcquireError::Quarantined { retry_after, .. } = refused else { panic!("{refused}") };
        assert!(retry_after > LEASE / 2, "{retry_after:?}");
        let (severity, text) = scene.finding().await;
        assert!(severity == Severity::Problem && text.contains("stop the replica"), "{text}");

        sleep(2 * LEASE).await;
        assert_eq!(scene.finding().await.0, Severity::Good);
        scene.reconnect_replica(Address::Same);
        assert_eq!(scene.finding().await.0, Severity::Note);
    });
}

/// The wait ends just before the quarantine that it has met would, but another one has begun by then.
#[test]
fn refusal_names_the_end_of_the_latest_quarantine() {
    with_group(LEASE, async |scene| {
        scene.reconnect_replica(Address::Same);
        let lock = scene.lock("a");
        let reconnecting = async {
            sleep(LEASE / 2).await;
            scene.reconnect_replica(Address::Same);
        };
        let (refused, ()) = tokio::join!(lock.acquire_within(LEASE - 100 * MS), reconnecting);
        let refused = refused.unwrap_err();
        let AcquireError::Quarantined { retry_after, .. } = refused else { panic!("{refused}") };
        assert!((LEASE / 2..LEASE).contains(&retry_after), "{retry_after:?}");
    });
}

/// The guide has these figures.
#[test]
fn rolling_restart_costs_three_to_four_leases_and_no_hold() {
    for (pause, longest_gap) in [(10, 4 * LEASE), (30, LEASE * 3 / 2)] {
        with_group(LEASE, async move |scene| {
            let (guard, lock) = (scene.lock("held").acquire().await.unwrap(), scene.lock("other"));
            let (mut gaps, mut last) = (Vec::new(), Instant::now());
            let acquiring = async {
                loop {
                    if let Ok(Some(guard)) = lock.try_acquire().await {
                        gaps.push(std::mem::replace(&mut last, Instant::now()).elapsed());
                        drop(guard.release().await);
                    }
                    sleep(200 * MS).await;
                }
            };
            let restarting = async {
                scene.restart_all(pause * SECOND).await;
                sleep(LEASE).await;
            };
            tokio::select! {
                () = restarting => {}
                never = acquiring => never,
            }
            gaps.retain(|gap| *gap > SECOND);
            let (sum, longest) = (gaps.iter().sum::<Duration>(), gaps.iter().max().unwrap());
            println!("pauses of {pause} s: nothing was granted for {gaps:?}");
            assert!((3 * LEASE..=4 * LEASE).contains(&sum) && *longest <= longest_gap, "{gaps:?}");
            guard.release().await.unwrap();
        });
    }
}

#[test]
fn server_that_stops_sending_messages_may_be_a_proxy() {
    with_group(LEASE, async |scene| {
        let (primary, began) = (scene.group.primary(), Instant::now());
        let losing = async {
            while began.elapsed() < 30 * SECOND {
                primary.lose_message("test");
                sleep(100 * MS).await;
            }
        };
        let refused = async {
            sleep(27 * SECOND).await;
            scene.lock("a").try_acquire().await.unwrap_err()
        };
        let ((), refused) = tokio::join!(losing, refused);
        assert!(refused.to_string().contains("so a proxy may hide several servers"), "{refused}");
        scene.lock("a").acquire_within(HOUR).await.unwrap().release().await.unwrap();
    });
}

#[test]
fn passing_permits_wait_for_a_quarantine() {
    with_group(LEASE, async |scene| {
        let semaphore = Semaphore::new(&scene.session, "a", 1).unwrap().passing(100 * MS);
        drop(semaphore.acquire().await.unwrap());
        let start = Instant::now();
        let held = semaphore.acquire().await.unwrap();
        assert_eq!(start.elapsed(), Duration::ZERO, "it was passed on");
        scene.group.primary().clear();
        let refused = semaphore.acquire_within(SECOND).await.unwrap_err();
        assert!(matches!(refused, AcquireError::Quarantined { .. }), "{refused}");
        let next = semaphore.acquire_within(2 * LEASE).await.unwrap();
        assert!(next.is_held() && !held.is_held() && start.elapsed() >= LEASE);
    });
}
