//! Maintains the *inbox* at one server: the Pub/Sub subscription on which the session learns that it was granted a
//! lock.
//!
//! A subscription can stop delivering without being closed. So the session publishes a nonce (a *proof*) to itself:
//! after subscribing, as a heartbeat, and when messages seem to be missing. If the nonce does not arrive, the session
//! reconnects. It checks every waiter whenever messages may have been lost (I11). The heartbeat comes early if a waiter
//! has queued, and no message has followed within a check interval.
//!
//! A server that delivers no messages is *mute*. There the session has no subscription, its waiters poll, and it
//! repeats the test with backoff.
//!
//! If the subscription and the other connections reach different masters, the server seems mute too. A new session is then
//! refused, and an open one refuses acquires and pushes until the address leads to one master again.
//!
//! A full server may refuse subscriptions. A new session counts it as mute, because it cannot rule out a proxy that hides
//! shards (I1). To an open session the inbox is merely down: with a quarantine, a mute server would cost it its holds.
//! The tests of a full server don't back off, because it may have room at any moment.
//!
//! While its inbox is down, a session checks its first 16 waiters every 10 to 200 ms. At a mute server, it polls for locks and
//! latches at the pace that `polling.rs` sets, and tests the server again at least once a minute.

use std::pin::pin;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join;
use leasehold_lua::wire::Push;
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::grants::Grants;
use super::probe::{probe, publish_by_script};
use super::several_masters::refuse_while_several_masters;
use crate::backend::{Address, Failure, Subscription, SubscriptionEvent};
use crate::clock::{Backoff, Moment, now, sleep_until};
use crate::error::{BackendErrorKind, Cause, ConnectError};
use crate::event::Event;
use crate::handle::Core;
use crate::ops::{find_several_masters, has_warning};
use crate::random::random;

/// While messages seem to be missing, the inbox is tested no more often than this.
const MIN_TEST_INTERVAL: Duration = Duration::from_secs(1);

/// Proxies close a quiet connection, HAProxy often after 30 seconds. So the inbox is tested this often in any case.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(15);

/// A test waits half of a check interval before it publishes a second time, but at least this long.
const MIN_PUBLISH_TIMEOUT: Duration = Duration::from_millis(125);

/// It also waits for this many recent round trips.
const TIMEOUT_PER_ROUND_TRIP: u32 = 4;

/// The longest interval between two tests of a mute server.
const MAX_MUTE_TEST_INTERVAL: Duration = Duration::from_secs(60);

/// An accepted write suggests that a full server has room again, so it triggers an early test. But the room may be too
/// little for a connection, and a job queue gets grants without any. So these tests are at least this far apart.
const MIN_FULL_TEST_INTERVAL: Duration = Duration::from_millis(100);

/// During a failover, a server may seem mute for a moment. So an open session needs this many failed tests in a row. So
/// does a new session with a quarantine, which would refuse a mute server.
const MAX_FAILED_TESTS: u32 = 3;

const UNSEEN: &str = "PUBLISH does not see the subscription";

/// What the subscription reports to the task that maintains it.
pub(super) enum Signal {
    Proof(String),
    Down,
}

type Signals = mpsc::UnboundedReceiver<Signal>;

/// The way in which the session learns of grants.
pub(super) enum Inbox {
    /// A subscription, and what its connection reports.
    Open(Subscription, Signals),
    /// Waiters poll. There must be no subscription, because scripts keep the place of a waiter between two polls only
    /// if its inbox has no subscriber.
    Mute,
}

/// Keeps the inbox open until this task is aborted. Begins with `opened`, if there is an inbox already.
pub(super) async fn keep(grants: Grants, server: Address, mut opened: Option<Inbox>) {
    let core = &grants.core;
    let mut is_reported_down = opened.is_none();
    loop {
        let inbox = match opened.take() {
            Some(inbox) => inbox,
            None => reopen(&grants, &server).await,
        };
        let Inbox::Open(subscription, mut signals) = inbox else {
            while_mute(&grants, &server).await;
            continue;
        };
        if core.topology.abilities.set_mute(&server, None) && !is_reported_down {
            core.events.emit(&Event::InboxUp);
        }
        core.inbox_is_up(&server, Some(true));
        core.resynchronize();
        core.came_back.notify_waiters();
        until_lost(core, &server, &mut signals).await;
        drop(subscription);
        is_reported_down = true;
        core.inbox_is_up(&server, Some(false));
        core.topology.doubt();
        core.resynchronize();
    }
}

/// Opens the inbox of a new session.
pub(super) async fn open(grants: &Grants, server: &Address) -> Result<Inbox, Failure> {
    let core = &grants.core;
    let inbox = &grants.core.identity.inbox;
    let (mut opened, is_warned) =
        join(listen(grants, server, inbox), has_warning(core, server)).await;
    if (opened.as_ref().is_err_and(is_unseen) || (opened.is_ok() && is_warned))
        && let Some(error) = Box::pin(find_several_masters(core, server)).await
    {
        return Err(Failure::new(error));
    }
    for _ in 1..MAX_FAILED_TESTS {
        if core.has_quarantine() && opened.as_ref().is_err_and(Failure::is_mute) {
            opened = listen(grants, server, inbox).await;
        }
    }
    match opened {
        // If there was no subscription, the server has not been probed yet.
        Err(failure) if failure.is_mute() || failure.is_out_of_memory() => {
            match probe(core, server, inbox, "").await {
                Err(unfit) if !unfit.is_mute() => Err(unfit),
                Ok(_) | Err(_) => Ok(fall_back_to_polling(core, server, failure)),
            }
        }
        opened => opened,
    }
}

/// The error for a session that could not be opened.
pub(super) fn refusal(failure: Failure) -> ConnectError {
    if failure.error.kind() == BackendErrorKind::NoPermission && failure.cause != Cause::Select {
        return ConnectError::Inbox(failure.error);
    }
    ConnectError::Connect(failure.error)
}

/// Tries to open the inbox until that succeeds, or the server has turned out to be mute.
async fn reopen(grants: &Grants, server: &Address) -> Inbox {
    let core = &grants.core;
    let mut mute_tests = 0;
    let mut backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(500));
    let mut earliest = now();
    loop {
        let failure = match listen(grants, server, &core.identity.inbox).await {
            Ok(inbox) => return inbox,
            Err(failure) => failure,
        };
        mute_tests = if failure.is_mute() { mute_tests + 1 } else { 0 };
        // After a failover, the first test often fails because of an old connection.
        if mute_tests == 2 && is_unseen(&failure) {
            Box::pin(refuse_while_several_masters(core, server)).await;
        }
        if mute_tests == MAX_FAILED_TESTS {
            return fall_back_to_polling(core, server, failure);
        }
        core.topology.doubt();
        core.suspect(server, &failure.error);
        tokio::select! {
            biased;
            () = sign_of_room(core, earliest), if failure.is_out_of_memory() => {
                earliest = now().plus(MIN_FULL_TEST_INTERVAL);
            }
            () = tokio::time::sleep(backoff.next_delay()) => {}
        }
    }
}

fn is_unseen(failure: &Failure) -> bool {
    failure.is_mute() && failure.error.detail().contains(UNSEEN)
}

async fn sign_of_room(core: &Core, earliest: Moment) {
    sleep_until(earliest).await;
    core.inboxes.may_have_room.notified().await;
}

fn fall_back_to_polling(core: &Core, server: &Address, failure: Failure) -> Inbox {
    // Report only once the session is open. Otherwise every failed attempt to open it would emit the event again.
    if core.topology.abilities.set_mute(server, Some(failure.error))
        && core.topology.opening.is_open()
    {
        report_if_mute(core, server);
    }
    Inbox::Mute
}

pub(super) fn report_if_mute(core: &Core, server: &Address) {
    if let Some(why) = core.topology.abilities.why_mute(server) {
        core.events.emit(&Event::Polling { reason: why.detail().to_owned() });
    }
}

/// Resolves when messages arrive after all. The tests use another channel, because the inbox must have no subscriber.
async fn while_mute(grants: &Grants, server: &Address) {
    let channel = [&grants.core.identity.inbox, &b":test"[..]].concat();
    let mut backoff = Backoff::new(MIN_TEST_INTERVAL, MAX_MUTE_TEST_INTERVAL);
    let mut mute_tests = 0;
    loop {
        let requested = sign_of_room(&grants.core, now().plus(MIN_FULL_TEST_INTERVAL));
        _ = timeout(backoff.next_delay(), requested).await;
        let Err(failure) = listen(grants, server, &channel).await else { return };
        mute_tests = if failure.is_mute() { mute_tests + 1 } else { 0 };
        if failure.is_out_of_memory() {
            backoff.reset();
        } else if mute_tests >= MAX_FAILED_TESTS {
            grants.core.topology.abilities.set_mute(server, Some(failure.error));
        }
    }
}

/// Resolves when the connection has ended, or fails a test. It may lead to a server that no longer publishes grants, or
/// may have stopped delivering without being closed.
async fn until_lost(core: &Core, server: &Address, signals: &mut Signals) {
    let mut pushed_before = None;
    let mut next_heartbeat = now().plus(HEARTBEAT_INTERVAL);
    let expectation = core.inboxes.expectation_at(server);
    let doubt_after = async |earliest| {
        sleep_until(earliest).await;
        core.inboxes.doubted.notified().await;
    };
    // This future outlives a heartbeat, which often coincides with the check that finds a message missing.
    let mut doubted = pin!(doubt_after(now()));
    loop {
        let overdue = expectation.overdue(core.settings.check_every);
        tokio::select! {
            biased;
            signal = signals.recv() => match signal {
                Some(Signal::Proof(_)) => continue,
                Some(Signal::Down) | None => return,
            },
            () = &mut doubted => {}
            _ = timeout(next_heartbeat.left(), overdue) => {
                expectation.end();
                let tested = match next_heartbeat.passed() {
                    true => heartbeat(core, server, signals).await,
                    false => test(core, server, &core.identity.inbox, signals, false).await,
                };
                match tested {
                    Err(failure) if failure.is_mute() => return,
                    // If the message could not be sent, that says nothing about the subscription.
                    Err(failure) => core.suspect(server, &failure.error),
                    Ok(()) => {}
                }
                next_heartbeat = now().plus(HEARTBEAT_INTERVAL);
                continue;
            }
        }
        // Also test messages from scripts, but only if no grant has arrived since the last test.
        let pushed = core.counters.pushed_grants.load(Ordering::Relaxed);
        let with_scripts = pushed_before.replace(pushed) == Some(pushed);
        if test(core, server, &core.identity.inbox, signals, with_scripts).await.is_err() {
            return;
        }
        doubted.set(doubt_after(now().plus(MIN_TEST_INTERVAL)));
    }
}

/// Subscribes, and tests that messages arrive: a server may accept a subscription and still deliver nothing.
async fn listen(grants: &Grants, server: &Address, channel: &[u8]) -> Result<Inbox, Failure> {
    let core = &grants.core;
    let (signal, mut signals) = mpsc::unbounded_channel();
    let receiver = grants.clone();
    let expectation = core.inboxes.expectation_at(server);
    let deliver = move |event| {
        expectation.end();
        match event {
            SubscriptionEvent::Message(Push::Proof { nonce }) => {
                drop(signal.send(Signal::Proof(nonce)))
            }
            SubscriptionEvent::Message(push) => receiver.receive(push),
            SubscriptionEvent::Closed => drop(signal.send(Signal::Down)),
        }
    };
    let subscription = core.background.subscribe(server, channel, deliver).await?;
    test(core, server, channel, &mut signals, true).await?;
    Ok(Inbox::Open(subscription, signals))
}

/// Like [`test()`], but a script publishes the nonce if it can. So one command also shows that the server is in service.
async fn heartbeat(core: &Core, server: &Address, signals: &mut Signals) -> Result<(), Failure> {
    let inbox = &core.identity.inbox;
    let nonce = new_nonce();
    if publish_by_script(core, server, inbox, &Push::proof(&nonce)).await {
        return arrival(core, signals, &nonce, 1).await;
    }
    test(core, server, inbox, signals, false).await
}

/// Publishes a nonce where grants are published, and waits for it to arrive. If `with_scripts`, probe scripts publish
/// it too, because a server may treat their messages differently.
async fn test(
    core: &Core,
    server: &Address,
    channel: &[u8],
    signals: &mut Signals,
    with_scripts: bool,
) -> Result<(), Failure> {
    let nonce = new_nonce();
    let proof = Push::proof(&nonce);
    let publish = || core.background.publish(server, channel, &proof);
    let (receivers, probed) = if with_scripts {
        join(publish(), probe(core, server, channel, &proof)).await
    } else {
        // The connection for calls may have died with the subscription. Giving up on it early gets a new one.
        // A slow server gets longer, because a fleet's new connections would make it slower.
        let slow = core.topology.health(server).recent_round_trip() * TIMEOUT_PER_ROUND_TRIP;
        let limit = MIN_PUBLISH_TIMEOUT.max(core.settings.check_every / 2).max(slow);
        match timeout(limit, publish()).await {
            Ok(receivers) => (receivers, Ok(0)),
            Err(_) => (publish().await, Ok(0)),
        }
    };
    if receivers? == 0 {
        // A subscription that was closed meanwhile says nothing about messages. A new session polls instead: this server may
        // close every one.
        let mut reported = std::iter::from_fn(|| signals.try_recv().ok());
        if core.topology.opening.is_open() && reported.any(|it| matches!(it, Signal::Down)) {
            return Err(closed(signals));
        }
        // Nobody listens where grants are published, even if the message arrives by way of a replica.
        core.background.disconnect(server);
        return Err(Failure::mute(UNSEEN));
    }
    arrival(core, signals, &nonce, 1 + probed?).await
}

fn closed(signals: &mut Signals) -> Failure {
    signals.close(); // The next reader has to learn that too.
    Failure::no_master("the server closed the subscription")
}

fn new_nonce() -> String {
    format!("{:016x}", random())
}

/// Waits until the `missing` copies of a nonce have arrived.
async fn arrival(
    core: &Core,
    signals: &mut Signals,
    nonce: &str,
    mut missing: usize,
) -> Result<(), Failure> {
    let arriving = async {
        while missing > 0 {
            match signals.recv().await {
                Some(Signal::Proof(arrived)) => missing -= usize::from(arrived == nonce),
                Some(Signal::Down) | None => return Err(closed(signals)),
            }
        }
        Ok(())
    };
    let arrived = timeout(core.settings.timeouts.response, arriving).await;
    arrived.unwrap_or_else(|_| Err(Failure::mute("a message to the session did not arrive")))
}
