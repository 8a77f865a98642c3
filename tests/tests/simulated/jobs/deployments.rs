//! Jobs whose processes are replaced.

use std::time::{Duration, SystemTime};

use leasehold_leader::{Outcome, Schedule, TickError};
use leasehold_tests::scenarios::{Client, Rig};
use leasehold_tests::units::{HOUR, MINUTE, MS, SECOND};
use tokio::time::sleep;

use super::{Log, after_the_hour, play};

async fn shut_down(client: &Client) {
    client.run(client.session().shutdown(SECOND)).await.unwrap();
}

/// The only process that has seen the second tick come is the one that ends.
#[test]
fn deployment_during_a_long_run_loses_no_tick() {
    play(async |rig| {
        let slow = Log::new(Schedule::every(HOUR), 2 * HOUR);
        let old = slow.start(rig, 1).await;
        after_the_hour(rig, MINUTE).await;
        after_the_hour(rig, 10 * MINUTE).await;
        let _new = Log { takes: SECOND, ..slow.clone() }.start(rig, 1).await;
        sleep(MINUTE).await;
        shut_down(&old[0]).await;
        sleep(MINUTE).await;
        assert_eq!(slow.story(HOUR), [(0, false, false), (0, true, true), (1, false, true)]);
        assert!(matches!(*slow.reports(), [TickError::Repeated { attempt: 2, .. }]));
    });
}

/// The lease is longer than the latch of a tick lasts by itself.
#[test]
fn tick_is_repeated_even_if_the_lease_ends_after_later_ones() {
    play(async |rig| {
        let mut log = Log::new(Schedule::every(MINUTE), 10 * SECOND);
        log.options = log.options.lease(5 * MINUTE);
        after_the_hour(rig, SECOND).await;
        let old = log.start(rig, 1).await;
        sleep(MINUTE + SECOND).await;
        rig.kill(&old[0]);
        let _new = log.start(rig, 1).await;
        sleep(5 * MINUTE + 30 * SECOND).await;
        assert_eq!(log.story(MINUTE), [(0, false, false), (0, true, true), (5, false, true)]);
    });
}

/// The future is dropped, or the session shut down, at each moment around the end of the work.
#[test]
fn completed_run_is_recorded_however_its_process_ends() {
    play(async |rig| {
        let log = Log::new(Schedule::every(HOUR), 20 * MS);
        for moment in 0..60 {
            let client = rig.client().await;
            let running = log.start_in(rig, &client, 0);
            let before = log.runs().len();
            after_the_hour(rig, Duration::ZERO).await;
            while log.runs().len() == before {
                sleep(MS).await;
            }
            sleep(15 * MS + moment / 2 * MS).await;
            if moment % 2 == 0 {
                running.abort();
                drop(running.await);
            }
            shut_down(&client).await;
            let next = log.start(rig, 1).await;
            sleep(SECOND).await;
            shut_down(&next[0]).await;
        }
        let done = log.done();
        assert!(done.len() == 60 && done.windows(2).all(|it| it[0] + HOUR == it[1]), "{done:?}");
        assert!((1..30).contains(&log.reports().len()), "some were interrupted, and some were not");
    });
}

/// Of three processes, the one that runs a tick is replaced: during its run, or around its end.
#[test]
fn rolling_deployment_loses_no_tick_and_completes_none_twice() {
    play(async |rig| {
        let (log, mut processes) = (Log::new(Schedule::every(SECOND), 200 * MS), Vec::new());
        let start = async |number| {
            let client = rig.client().await;
            (log.start_in(rig, &client, number), client)
        };
        for number in 0..3 {
            processes.push(start(number).await);
        }
        for after in [0, 100].into_iter().chain(190..210) {
            let before = log.runs().len();
            let runner = loop {
                match log.runs()[before..].iter().find(|run| !run.is_repeat) {
                    Some(run) => break run.process,
                    None => sleep(MS).await,
                }
            };
            sleep(after * MS).await;
            processes[runner].0.abort();
            shut_down(&processes[runner].1).await;
            processes.push(start(processes.len()).await);
        }
        sleep(2 * SECOND).await;
        let done = log.done();
        assert!(done.len() > 22 && done.windows(2).all(|it| it[0] + SECOND == it[1]), "{done:?}");
        assert!((1..22).contains(&log.reports().len()), "some were interrupted, and some were not");
    });
}

#[test]
fn missed_tick_runs_within_ten_minutes_unless_that_is_turned_off() {
    for (catches_up, gap, runs) in
        [(false, 2, 0), (true, 9, 1), (true, 11, 0), (true, 3 * 60 + 9, 1)]
    {
        play(async move |rig: &Rig| {
            let mut log = Log::new(Schedule::every(HOUR), SECOND);
            if !catches_up {
                log.set = |job| job.catch_up(std::time::Duration::ZERO).unwrap();
            }
            after_the_hour(rig, MINUTE).await;
            let old = log.start(rig, 1).await;
            sleep(MINUTE).await;
            assert_eq!(log.runs().len(), 0, "a new job has missed nothing");
            shut_down(&old[0]).await;
            after_the_hour(rig, gap * MINUTE).await;
            let _new = log.start(rig, 3).await;
            sleep(10 * MINUTE).await;
            assert_eq!(log.done().len(), runs, "{gap} minutes");
            let is_latest = |run: &super::Run| run.began < run.tick + HOUR && !run.is_repeat;
            assert!(log.runs().iter().all(is_latest));
        });
    }
}

/// A process may have completed it, and have written only the latch.
#[test]
fn tick_whose_latch_has_expired_is_reported_and_not_repeated() {
    play(async |rig| {
        let log = Log::new(Schedule::every(HOUR), MINUTE);
        let old = log.start(rig, 1).await;
        after_the_hour(rig, SECOND).await;
        rig.kill(&old[0]);
        after_the_hour(rig, 10 * MINUTE).await;
        let new = log.start(rig, 2).await;
        sleep(MINUTE).await;
        assert!(matches!(*log.reports(), [TickError::Forgotten { .. }]), "{:?}", log.reports());
        let last = new[0].run(log.job(&new[0]).last_run()).await.unwrap().unwrap();
        assert_eq!((last.outcome, last.ended), (Outcome::Abandoned, None));
        after_the_hour(rig, 2 * MINUTE).await;
        assert_eq!(log.story(HOUR), [(0, false, false), (2, false, true)]);
    });
}

#[test]
fn last_and_next_run_can_be_asked_for() {
    play(async |rig| {
        let (log, asker) = (Log::new(Schedule::every(HOUR), MINUTE), rig.client().await);
        let job = log.job(&asker);
        assert_eq!(asker.run(job.last_run()).await.unwrap(), None);
        let first = asker.run(job.next_run()).await.unwrap().unwrap();
        let _processes = log.start(rig, 2).await;
        after_the_hour(rig, SECOND).await;
        let running = asker.run(job.last_run()).await.unwrap().unwrap();
        assert_eq!(
            (running.tick, running.outcome, running.ended),
            (first, Outcome::Unfinished, None)
        );
        assert_eq!(first, SystemTime::UNIX_EPOCH + log.runs()[0].tick);
        sleep(MINUTE).await;
        let ended = asker.run(job.last_run()).await.unwrap().unwrap();
        assert_eq!((ended.outcome, ended.attempts), (Outcome::Completed, 1));
        assert_eq!(ended.ended.unwrap().duration_since(ended.began).unwrap().as_secs(), 60);
        assert_eq!(asker.run(job.next_run()).await.unwrap(), Some(first + HOUR));
    });
}

/// The outage begins before the end of the work, and lasts until long after its future was dropped.
#[test]
fn dropped_job_records_its_run_after_an_outage() {
    play(async |rig| {
        let (log, client) = (Log::new(Schedule::every(HOUR), 2 * SECOND), rig.client().await);
        let running = log.start_in(rig, &client, 0);
        after_the_hour(rig, SECOND).await;
        let _next = log.start(rig, 1).await;
        rig.silence(&client, 12 * SECOND);
        sleep(2 * SECOND).await;
        running.abort();
        sleep(2 * MINUTE).await;
        assert_eq!(log.story(HOUR), [(0, false, true)]);
    });
}

#[test]
fn due_tick_that_is_too_old_to_begin_is_reported() {
    play(async |rig| {
        let mut slow = Log::new(Schedule::every(MINUTE), HOUR);
        slow.set = |job| job.catch_up(std::time::Duration::ZERO).unwrap();
        after_the_hour(rig, SECOND).await;
        let old = slow.start(rig, 1).await;
        sleep(2 * MINUTE).await;
        shut_down(&old[0]).await;
        sleep(100 * SECOND).await;
        let _new = Log { takes: SECOND, ..slow.clone() }.start(rig, 1).await;
        sleep(30 * SECOND).await;
        assert_eq!(slow.story(MINUTE), [(0, false, false), (0, true, true), (3, false, true)]);
        let (reports, due) =
            (slow.reports(), SystemTime::UNIX_EPOCH + slow.runs()[0].tick + MINUTE);
        assert!(
            matches!(*reports, [_, TickError::Forgotten { tick, .. }] if tick == due),
            "{reports:?}"
        );
    });
}
