//! The spans and log lines that the feature `tracing` records.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use leasehold::{Event, Semaphore, Session};
use leasehold_tests::scenarios::Kind;
use leasehold_tests::units::SECOND;
use tokio::time::{sleep, timeout};
use tracing::field::{Field, Visit};
use tracing::{Dispatch, Instrument, Metadata, Subscriber, info_span, span};

use crate::client::{play, spawn};
use crate::maintenance::open;

#[derive(Clone, Debug, Default)]
struct Span {
    name: &'static str,
    parent: Option<&'static str>,
    fields: BTreeMap<&'static str, String>,
}

impl Visit for Span {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        self.fields.insert(field.name(), format!("{value:?}"));
    }
}

/// Records the spans of one thread. The id of a span is its position, from 1.
#[derive(Clone, Default)]
struct Recorder {
    spans: Arc<Mutex<Vec<Span>>>,
    lines: Arc<Mutex<Vec<Span>>>,
    entered: Arc<Mutex<Vec<&'static str>>>,
}

fn index(id: &span::Id) -> usize {
    usize::try_from(id.into_u64()).unwrap() - 1
}

impl Subscriber for Recorder {
    fn enabled(&self, _: &Metadata<'_>) -> bool {
        true
    }

    fn new_span(&self, attributes: &span::Attributes<'_>) -> span::Id {
        let current = self.entered.lock().unwrap().last().copied();
        let parent = current.filter(|_| attributes.is_contextual());
        let mut span = Span { name: attributes.metadata().name(), parent, ..Span::default() };
        attributes.record(&mut span);
        let mut spans = self.spans.lock().unwrap();
        spans.push(span);
        span::Id::from_u64(spans.len() as u64)
    }

    fn record(&self, id: &span::Id, values: &span::Record<'_>) {
        values.record(&mut self.spans.lock().unwrap()[index(id)]);
    }

    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}

    fn event(&self, event: &tracing::Event<'_>) {
        let mut line = Span::default();
        event.record(&mut line);
        self.lines.lock().unwrap().push(line);
    }

    fn enter(&self, id: &span::Id) {
        let name = self.spans.lock().unwrap()[index(id)].name;
        self.entered.lock().unwrap().push(name);
    }

    fn exit(&self, _: &span::Id) {
        self.entered.lock().unwrap().pop();
    }
}

#[test]
fn spans_show_where_a_request_waited() {
    play(Kind::Mutex, async |rig| {
        let (ours, theirs) = (rig.client().await, rig.client().await);
        let [lock, other] =
            [&ours, &theirs].map(|it| leasehold::Mutex::new(it.session(), "stock").unwrap());
        let held = other.acquire().await.unwrap();

        let recorder = Recorder::default();
        // While there is only one subscriber, a thread of another test can switch spans off for all threads.
        let _second = Dispatch::new(recorder.clone());
        let _installed = tracing::subscriber::set_default(recorder.clone());
        let request = async { lock.acquire().await.unwrap() }.instrument(info_span!("request"));
        let release = async {
            sleep(2 * SECOND).await;
            held.release().await.unwrap();
        };
        let (guard, ()) = tokio::join!(request, release);
        let token = guard.fencing_token().to_string();
        let trace = guard.trace().to_string();
        guard.release().await.unwrap();

        let spans = recorder.spans.lock().unwrap().clone();
        let [_, acquire, hold] = &spans[..] else { panic!("{spans:?}") };
        for (span, name) in [(acquire, "acquire"), (hold, "hold")] {
            assert_eq!((span.name, span.parent), (name, Some("request")));
            assert_eq!([&span.fields["lock"], &span.fields["token"]], ["stock", &token]);
            assert_eq!(span.fields["trace"], trace);
        }
        assert_eq!(acquire.fields["outcome"], "\"acquired\"");
        let waited: f64 = acquire.fields["waited"].trim_end_matches('s').parse().unwrap();
        assert!((2.0..2.1).contains(&waited), "{waited}");
    });
}

#[test]
fn timeout_and_loss_carry_the_listed_traces() {
    play(Kind::Mutex, async |rig| {
        let recorder = Recorder::default();
        let _second = Dispatch::new(recorder.clone());
        let _installed = tracing::subscriber::set_default(recorder.clone());
        let lock = rig.lock().await;
        let hold = lock.acquire().await;
        let list = async {
            sleep(SECOND).await;
            lock.queue().await.waiters[0].trace.to_string()
        };
        let (_, waiter) = tokio::join!(lock.acquire_within(2 * SECOND), list);
        assert_eq!(recorder.spans.lock().unwrap().last().unwrap().fields["trace"], waiter);

        let holder = lock.force_release().await[0].trace.to_string();
        hold.lost().await;
        let lines = recorder.lines.lock().unwrap().clone();
        let lost = lines.iter().find(|line| line.fields["message"] == "lock lost").unwrap();
        assert_eq!(lost.fields["trace"], holder);
    });
}

#[test]
fn timeouts_carry_the_traces_of_shared_places() {
    check_traces_under_overload(SECOND, 2 * SECOND);
}

#[test]
fn dropped_waiters_carry_the_traces_of_shared_places() {
    check_traces_under_overload(2 * SECOND, SECOND);
}

fn check_traces_under_overload(wait: Duration, drop_after: Duration) {
    play(Kind::Mutex, async move |rig| {
        let client = rig.client().await;
        let lock = leasehold::Mutex::new(client.session(), "stock").unwrap();
        let _held = lock.acquire().await.unwrap();
        let recorder = Recorder::default();
        let _second = Dispatch::new(recorder.clone());
        let _installed = tracing::subscriber::set_default(recorder.clone());
        let mut listed = BTreeSet::new();
        for _ in 0..200 {
            spawn(&client, timeout(drop_after, lock.acquire_within(wait)));
            sleep(SECOND / 20).await;
            let waiters = lock.queue().await.unwrap().waiters;
            listed.extend(waiters.iter().map(|waiter| waiter.trace.to_string()));
        }
        sleep(2 * SECOND).await;

        let spans = recorder.spans.lock().unwrap().clone();
        let traces: BTreeSet<_> =
            spans.into_iter().filter_map(|mut span| span.fields.remove("trace")).collect();
        assert!(listed.len() > 20 && listed.is_subset(&traces), "{listed:?} {traces:?}");
        assert!(traces.len() < 50, "an acquire without a call needs no id: {traces:?}");
    });
}

#[test]
fn floods_of_warnings_are_counted_and_losses_are_not() {
    crate::maintenance::play(async |network| {
        let recorder = Recorder::default();
        let _second = Dispatch::new(recorder.clone());
        let _installed = tracing::subscriber::set_default(recorder.clone());
        let server = network.add_server("server", 1);
        let (session, events) = open(Session::builder("redis://server/").unwrap()).await;
        let mut permits = Vec::new();
        for limit in 200..400 {
            permits.push(Semaphore::new(&session, "a", limit).unwrap().acquire().await.unwrap());
        }
        crate::client::block_for(25 * SECOND);
        sleep(SECOND).await;
        server.restart(3600 * SECOND);
        sleep(30 * SECOND).await;
        drop(session.shutdown(Duration::ZERO).await);

        let lines = |message| {
            let all = recorder.lines.lock().unwrap().clone().into_iter();
            all.map(|line| line.fields).filter(|it| it["message"] == message).collect::<Vec<_>>()
        };
        let failures = events.count(|event| matches!(event, Event::RenewalFailed { .. }));
        for (message, expected, cause) in [
            ("semaphore has another limit", (2, 199), "another process"),
            ("renewal was late", (2, 200), "CPU"),
            ("renewal failed", (4, failures), "redis is unreachable"),
        ] {
            let lines = lines(message);
            let count: usize = lines.iter().map(|it| it["count"].parse::<usize>().unwrap()).sum();
            assert_eq!((lines.len(), count), expected, "{message}");
            assert!(lines.iter().all(|line| line["cause"].contains(cause)), "{lines:?}");
        }
        assert_eq!(lines("lock lost").len(), 200);
    });
}

#[test]
fn each_run_of_a_job_has_a_span() {
    play(Kind::Mutex, async |rig| {
        let client = rig.client().await;
        let queue = leasehold::JobQueue::new(client.session(), "q").unwrap();
        let recorder = Recorder::default();
        let _second = Dispatch::new(recorder.clone());
        let _installed = tracing::subscriber::set_default(recorder.clone());
        queue.push_once("acme", "17", "secret").await.unwrap();
        let work = queue.work(1, async |job| {
            sleep(SECOND).await;
            let _send = info_span!("send");
            if job.attempt() == 1 { Err("not yet".into()) } else { Ok(()) }
        });
        timeout(5 * SECOND, work).await.unwrap_err();

        let spans = recorder.spans.lock().unwrap().clone();
        let named = |name| spans.iter().filter(move |span| span.name == name);
        let fields = Vec::from_iter(
            named("job").map(|span| Vec::from_iter(span.fields.values().cloned()).join(" ")),
        );
        assert_eq!(fields, [r#"1 "17" "acme" q"#, r#"2 "17" "acme" q"#]);
        assert_eq!(Vec::from_iter(named("send").map(|span| span.parent)), [Some("job"); 2]);
        rig.lose_data().await; // The queue still knows the id.
    });
}
