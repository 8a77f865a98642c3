//! One process leads, and the next one takes over.

use std::panic::AssertUnwindSafe;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::FutureExt;
use leasehold_leader::{BackendErrorKind, Closed, LockOptions, Role};
use leasehold_runtime::Event;
use leasehold_tests::scenarios::{Client, Kind, Rig, eventually};
use leasehold_tests::units::{MINUTE, SECOND};
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use crate::client::{HAND_OVER, assert_after, play, spawn};

const LEASE: Duration = Duration::from_secs(30);
const DAY: Duration = Duration::from_secs(24 * 3600);

/// The time in which a process led.
#[derive(Debug, Clone)]
struct Led {
    label: &'static str,
    token: u64,
    from: Instant,
    until: Option<Instant>,
}

/// All terms, in their order.
#[derive(Debug, Clone, Default)]
struct Terms(Arc<Mutex<Vec<Led>>>);

impl Terms {
    fn all(&self) -> Vec<Led> {
        self.0.lock().unwrap().clone()
    }

    fn last(&self) -> Led {
        self.all().pop().expect("somebody leads")
    }

    /// Notes a term from now until the value is dropped.
    fn begin(&self, label: &'static str, token: u64) -> impl Drop + use<> {
        struct End(Terms, usize);
        impl Drop for End {
            fn drop(&mut self) {
                self.0.0.lock().unwrap()[self.1].until = Some(Instant::now());
            }
        }
        let mut terms = self.0.lock().unwrap();
        assert!(terms.iter().all(|earlier| earlier.token < token));
        terms.push(Led { label, token, from: Instant::now(), until: None });
        End(self.clone(), terms.len() - 1)
    }

    async fn reach(&self, count: usize) {
        eventually("the next process leads", async || self.all().len() >= count).await;
    }
}

/// A process that wants to lead, and works until it is stopped.
struct Candidate {
    client: Client,
    stop: Arc<Notify>,
    running: JoinHandle<Result<&'static str, Closed>>,
}

impl Candidate {
    async fn new(rig: &Rig, terms: &Terms, label: &'static str) -> Self {
        Self::with(rig, terms, label, LockOptions::default()).await
    }

    async fn with(rig: &Rig, terms: &Terms, label: &'static str, options: LockOptions) -> Self {
        let (client, terms, stop) = (rig.client().await, terms.clone(), Arc::new(Notify::new()));
        let role = Role::with_options(client.session(), "role", options.label(label)).unwrap();
        let stopped = stop.clone();
        let running = spawn(&client, async move {
            role.run(async |term| {
                let _term = terms.begin(label, term.fencing_token().get());
                stopped.notified().await;
                label
            })
            .await
        });
        sleep(SECOND).await; // The next one stands behind it in the queue.
        Self { client, stop, running }
    }
}

#[test]
fn next_process_leads_when_the_leader_stops() {
    play(Kind::Mutex, async |rig| {
        let terms = Terms::default();
        let first = Candidate::new(rig, &terms, "first").await;
        let second = Candidate::new(rig, &terms, "second").await;
        let third = Candidate::new(rig, &terms, "third").await;
        let fourth = Candidate::new(rig, &terms, "fourth").await;

        first.stop.notify_one();
        assert_eq!(first.running.await.unwrap(), Ok("first"));
        terms.reach(2).await;
        second.running.abort();
        terms.reach(3).await;
        third.client.run(third.client.session().shutdown(SECOND)).await.unwrap();
        assert!(matches!(third.running.await.unwrap(), Err(Closed { .. })));
        terms.reach(4).await;

        let all = terms.all();
        assert_eq!(
            all.iter().map(|led| led.label).collect::<Vec<_>>(),
            ["first", "second", "third", "fourth"]
        );
        for pair in all.windows(2) {
            assert!(pair[0].until <= Some(pair[1].from), "two lead: {pair:?}");
            assert_after(pair[0].until.expect("it stopped"), pair[1].from, Duration::ZERO);
        }
        assert!(!fourth.running.is_finished());
    });
}

/// The lease ends while a renewal waits for its reply.
#[test]
fn leader_notices_a_loss_during_a_renewal() {
    play(Kind::Mutex, async |rig| {
        let client = rig.client_with(|builder| builder.response_timeout(MINUTE)).await;
        let (role, terms) = (Role::new(client.session(), "role").unwrap(), Terms::default());
        let noted = terms.clone();
        drop(spawn(&client, async move {
            role.run(async |term| {
                let _term = noted.begin("first", term.fencing_token().get());
                sleep(2 * DAY).await;
            })
            .await
        }));
        sleep(DAY - SECOND).await;
        rig.silence(&client, MINUTE);
        sleep(LEASE).await;
        assert!(terms.last().until.is_some(), "it still leads");
        sleep(MINUTE).await;
    });
}

#[test]
fn next_process_leads_when_the_work_panics() {
    play(Kind::Mutex, async |rig| {
        let (client, terms) = (rig.client().await, Terms::default());
        let role = Role::new(client.session(), "role").unwrap();
        let panics = role.run(async |_| -> () { panic!("a panic that the test wants") });
        assert!(client.run(AssertUnwindSafe(panics).catch_unwind()).await.is_err());
        let start = Instant::now();
        let _next = Candidate::new(rig, &terms, "next").await;
        assert!(terms.last().from - start < HAND_OVER);
    });
}

#[test]
fn next_process_leads_when_the_lease_of_a_dead_leader_ends() {
    play(Kind::Mutex, async |rig| {
        let terms = Terms::default();
        let leader = Candidate::new(rig, &terms, "leader").await;
        let _next = Candidate::new(rig, &terms, "next").await;
        rig.kill(&leader.client);
        let killed = Instant::now();
        sleep(LEASE + HAND_OVER).await;
        assert_eq!(terms.last().label, "next");
        assert!(terms.last().from - killed > LEASE / 2);
    });
}

/// A leader without a network stops before the next one begins. Later it leads again.
#[test]
fn process_that_lost_the_role_waits_for_it_again() {
    play(Kind::Mutex, async |rig| {
        let terms = Terms::default();
        let first = Candidate::new(rig, &terms, "first").await;
        let second = Candidate::new(rig, &terms, "second").await;
        rig.silence(&first.client, 2 * LEASE);
        sleep(3 * LEASE).await;
        let all = terms.all();
        assert!(all.len() == 2 && all[0].until.expect("it stopped") < all[1].from, "{all:?}");
        assert_eq!(first.client.reported(|it| matches!(it, Event::OutageStarted { .. })), 1);
        assert_eq!(first.client.reported(|it| matches!(it, Event::Lost { .. })), 1);
        second.stop.notify_one();
        terms.reach(3).await;
        assert_eq!(terms.last().label, "first");
    });
}

/// The whole term is one hold, so operators see how long it has lasted.
#[test]
fn term_has_no_longest_time() {
    play(Kind::Mutex, async |rig| {
        let (terms, options) = (Terms::default(), LockOptions::default().lease(3600 * SECOND));
        let leader = Candidate::with(rig, &terms, "leader", options).await;
        sleep(15 * DAY).await;
        let role = Role::new(leader.client.session(), "role").unwrap();
        let held = leader.client.run(role.leader()).await.unwrap().unwrap().held_for;
        assert!(held >= 15 * DAY, "{held:?}");
        let _next = Candidate::new(rig, &terms, "next").await;
        assert_eq!(terms.all().len(), 1);
        assert_eq!(leader.client.reported(|_| true), 0);
        leader.stop.notify_one();
        terms.reach(2).await;
    });
}

/// The Redis user may lack a right for hours. Nobody would start the service again when that is over.
#[test]
fn refused_candidate_reports_it_and_tries_again() {
    play(Kind::Mutex, async |rig| {
        let (client, errors) = (rig.client().await, Arc::new(Mutex::new(Vec::new())));
        let heard = errors.clone();
        let role = Role::new(client.session(), "role").unwrap();
        let role = role.on_error(move |error| heard.lock().unwrap().push(error.to_string()));
        rig.simulation().1.forbid(Some("HSET"));
        let leading = spawn(&client, async move { role.run(async |_| Instant::now()).await });
        sleep(10 * MINUTE).await;
        let errors = std::mem::take(&mut *errors.lock().unwrap());
        assert!((20..=30).contains(&errors.len()), "{errors:?}");
        assert!(errors[0].contains("acquiring \"role\" failed: the redis user lacks a right"));
        rig.simulation().1.forbid(None);
        let allowed = Instant::now();
        assert!(leading.await.unwrap().unwrap() - allowed <= MINUTE / 2);
    });
}

#[test]
fn everybody_can_see_who_leads() {
    play(Kind::Mutex, async |rig| {
        let (watcher, terms) = (rig.client().await, Terms::default());
        let role = Role::new(watcher.session(), "role").unwrap();
        assert_eq!(watcher.run(role.leader()).await.unwrap(), None);
        let first = Candidate::new(rig, &terms, "first").await;
        let _second = Candidate::new(rig, &terms, "second").await;
        let leader = watcher.run(role.leader_other_than(None)).await.unwrap();
        assert_eq!(leader.as_ref().unwrap().label, "first");
        let watching =
            spawn(&watcher, async move { role.leader_other_than(leader.as_ref()).await });
        sleep(MINUTE).await;
        assert!(!watching.is_finished());
        first.stop.notify_one();
        let stopped = Instant::now();
        assert_eq!(watching.await.unwrap().unwrap().unwrap().label, "second");
        assert!(stopped.elapsed() <= SECOND + HAND_OVER);
    });
}

/// The shutdown comes during a pause after an error, and between two looks at the leader.
#[test]
fn pauses_end_at_a_shutdown() {
    play(Kind::Mutex, async |rig| {
        for after in [SECOND / 2, 4 * SECOND + SECOND / 2, 10 * MINUTE + SECOND / 2] {
            let client = rig.client().await;
            let role = Role::new(client.session(), "role").unwrap();
            let watcher = role.clone();
            rig.simulation().1.forbid(Some("HSET"));
            let leading = spawn(&client, async move { role.run(async |_| ()).await });
            let watching = spawn(&client, async move { watcher.leader_other_than(None).await });
            sleep(after).await;
            rig.simulation().1.forbid(None);
            let start = Instant::now();
            client.session().shutdown(SECOND).await.unwrap();
            assert_eq!(leading.await.unwrap(), Err(Closed { name: "role".into() }));
            let watched = timeout(MINUTE, watching).await.expect("it ends").unwrap();
            assert_eq!(watched.unwrap_err().kind(), BackendErrorKind::Closed);
            assert!(start.elapsed() <= HAND_OVER, "{:?}", start.elapsed());
        }
    });
}

/// The task of the leader is not polled, as if it were in a long step of its work.
#[test]
fn shutdown_waits_for_the_work_but_not_beyond_its_limit() {
    for stops_in_time in [true, false] {
        play(Kind::Mutex, async move |rig: &Rig| {
            let (client, terms) = (rig.client().await, Terms::default());
            let options = LockOptions::default().lease(3 * SECOND);
            let role = Role::with_options(client.session(), "role", options).unwrap();
            let mut leading = Box::pin(client.run(role.run(async |term| {
                let _term = terms.begin("first", term.fencing_token().get());
                sleep(DAY).await;
            })));
            timeout(SECOND, &mut leading).await.unwrap_err();
            let _second = Candidate::new(rig, &terms, "second").await;

            let (session, began) = (client.session().clone(), Instant::now());
            let shutdown = spawn(&client, async move { session.shutdown(20 * SECOND).await });
            sleep(19 * SECOND).await;
            assert_eq!(terms.all().len(), 1, "the lease is still renewed");
            if stops_in_time {
                assert!(leading.await.is_err());
                shutdown.await.unwrap().unwrap();
                terms.reach(2).await;
                assert_after(terms.all()[0].until.unwrap(), terms.last().from, Duration::ZERO);
            } else {
                assert_eq!(shutdown.await.unwrap().unwrap_err().unanswered, 1);
                assert_after(began, Instant::now(), 20 * SECOND);
                sleep(SECOND).await;
                assert!(leading.await.is_err());
                assert_eq!(terms.all().len(), 1, "the lock ends with its lease");
                terms.reach(2).await;
            }
        });
    }
}

#[test]
fn roles_and_jobs_refuse_a_limit_that_takes_the_lock() {
    play(Kind::Mutex, async |rig| {
        let (client, options) = (rig.client().await, LockOptions::default().hold_at_most(MINUTE));
        let schedule = leasehold_leader::Schedule::every(MINUTE);
        let role = Role::with_options(client.session(), "a", options.clone()).map(drop);
        let job =
            leasehold_leader::Job::with_options(client.session(), "a", schedule, options).map(drop);
        for refusal in [role, job].map(Result::unwrap_err) {
            assert!(refusal.to_string().contains("hold_at_most"), "{refusal}");
        }
    });
}
