//! A role, an observer of its leader, and periodic jobs.

use std::cell::RefCell;
use std::time::Duration;

use leasehold_leader::{
    BackendError, FencingToken, Holder, Job, Role, Schedule, Session, Term, Tick,
};
use leasehold_tests::markdown::assert_function_published;
use leasehold_tests::units::{HOUR, MINUTE, SECOND};
use tokio::time::{sleep, timeout};

use super::{FINISHED, at_once, with_fleet, work};

async fn serve(session: &Session) -> Result<(), Box<dyn std::error::Error>> {
    let role = Role::new(session, "billing")?.on_error(|error| eprintln!("billing: {error}"));
    Ok(role.run(bill).await?) // outlasts any outage, and calls `bill` again after a loss
}

async fn watch(role: &Role) -> Result<(), BackendError> {
    let mut leader = None;
    loop {
        match role.leader_other_than(leader.as_ref()).await {
            Ok(next) => {
                show(next.as_ref());
                leader = next;
            }
            Err(error) if error.is_retryable() => sleep(Duration::from_secs(1)).await,
            Err(error) => return Err(error),
        }
    }
}

async fn report(session: &Session) -> Result<(), Box<dyn std::error::Error>> {
    let job = Job::new(session, "report", Schedule::every(Duration::from_secs(3600)))?
        .on_error(|error| eprintln!("report: {error}"));
    Ok(job.run(write_report).await?)
}

async fn remind(session: &Session) -> Result<(), Box<dyn std::error::Error>> {
    let job = Job::new(session, "reminders", Schedule::every(Duration::from_secs(3600)))?
        .on_error(|error| eprintln!("reminders: {error}"));
    let reminding = job.run(async |tick| {
        if let Err(error) = send_reminders(tick.fencing_token()).await {
            eprintln!("no reminders this time: {error}");
        }
    });
    Ok(reminding.await?)
}

thread_local! {
    static SHOWN: RefCell<Vec<bool>> = const { RefCell::new(Vec::new()) };
}

/// Counts the terms.
async fn bill(_: Term) {
    work(SECOND).await;
    std::future::pending().await
}

fn show(leader: Option<&Holder>) {
    SHOWN.with_borrow_mut(|shown| shown.push(leader.is_some()));
}

async fn write_report(_: Tick) {
    work(SECOND).await;
}

async fn send_reminders(_: FencingToken) -> Result<(), String> {
    work(SECOND).await;
    Err("the mail server is down".into())
}

#[test]
fn documentation_shows_the_tested_code() {
    let source = include_str!("leader.rs");
    assert_function_published("leasehold-leader/README.md", "fn serve", source);
    assert_function_published("leasehold-leader/README.md", "fn report", source);
    assert_function_published("leasehold-leader/src/role.rs", "fn watch", source);
    assert_function_published("leasehold-leader/src/job.rs", "fn remind", source);
}

#[test]
fn role_has_one_leader_through_outages_and_restarts() {
    with_fleet(async |fleet| {
        for (outage, terms) in [(5 * SECOND, 1), (MINUTE, 2), (5 * SECOND, 1)] {
            let all = at_once(8, async |it| panic!("{:?}", serve(fleet.session(it)).await));
            let (ended, ()) = tokio::join!(timeout(2 * MINUTE, all), async {
                sleep(5 * SECOND).await;
                fleet.servers[0].restart(outage);
            });
            assert_eq!((ended.is_err(), FINISHED.take()), (true, terms));
        }
    });
}

#[test]
fn observer_outlasts_an_outage_and_ends_with_its_session() {
    with_fleet(async |fleet| {
        let role = Role::new(fleet.session(0), "billing").unwrap();
        let (ended, ()) = tokio::join!(watch(&role), async {
            for _ in 0..2 {
                fleet.outage_after(Duration::ZERO).await;
                timeout(10 * SECOND, serve(fleet.session(1))).await.unwrap_err();
                sleep(2 * SECOND).await;
            }
            fleet.session(0).shutdown(SECOND).await.unwrap();
        });
        assert!(!ended.unwrap_err().is_retryable());
        assert_eq!(SHOWN.take(), [true, false, true, false]);
    });
}

#[test]
fn jobs_miss_no_tick_in_an_outage_or_a_restart() {
    with_fleet(async |fleet| {
        let server = &fleet.servers[0];
        let hour = Duration::from_secs((server.time() + MINUTE).as_secs().next_multiple_of(3600));
        let run_for_a_minute = async || {
            let all = at_once(8, async |it| {
                let session = fleet.session(it);
                panic!("{:?}", tokio::try_join!(report(session), remind(session)))
            });
            timeout(MINUTE, all).await.unwrap_err();
            FINISHED.take()
        };
        server.set_time(hour - 10 * SECOND);
        assert_eq!(tokio::join!(run_for_a_minute(), fleet.outage_after(5 * SECOND)).0, 2);
        assert_eq!(run_for_a_minute().await, 0);
        server.set_time(hour + HOUR + MINUTE);
        assert_eq!(run_for_a_minute().await, 2);
    });
}
