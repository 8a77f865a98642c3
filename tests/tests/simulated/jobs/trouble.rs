//! One bad tick, or a wrong clock, does not end a job.

use leasehold_leader::{Event, LostReason, Outcome, Schedule, TickError};
use leasehold_tests::units::{HOUR, MINUTE, MS, SECOND};
use tokio::time::sleep;

use super::{Log, after_the_hour, play};
use crate::client::skip_days;

#[test]
fn panic_reaches_its_caller_and_its_tick_is_not_repeated() {
    play(async |rig| {
        let log = Log { panics: Some(0), ..Log::new(Schedule::every(HOUR), SECOND) };
        let clients = [rig.client().await, rig.client().await];
        let mut running =
            vec![log.start_in(rig, &clients[0], 0), log.start_in(rig, &clients[1], 1)];
        after_the_hour(rig, MINUTE).await;
        assert!(running.remove(log.runs()[0].process).await.unwrap_err().is_panic());
        let last = clients[0].run(log.job(&clients[0]).last_run()).await.unwrap();
        assert_eq!(last.unwrap().outcome, Outcome::Panicked);
        after_the_hour(rig, MINUTE).await;
        assert_eq!(log.story(HOUR), [(0, false, false), (1, false, true)]);
    });
}

/// No run fits into its lease.
#[test]
fn repeats_are_bounded_and_reported() {
    play(async |rig| {
        let mut log = Log::new(Schedule::every(HOUR), MINUTE);
        log.options = log.options.fixed(10 * SECOND);
        let _processes = log.start(rig, 2).await;
        after_the_hour(rig, 59 * MINUTE).await;
        assert_eq!(log.story(HOUR), [&[(0, false, false)][..], &[(0, true, false); 9]].concat());
        let reports = log.reports();
        assert!(matches!(
            *reports,
            [.., TickError::Repeated { attempt: 10, .. }, TickError::GivenUp { .. }]
        ));
        assert_eq!(reports.len(), 10);
        sleep(MINUTE + SECOND).await;
        assert_eq!(log.story(HOUR)[10..], [(1, false, false)]);
    });
}

#[test]
fn run_loses_its_lock_after_a_week_despite_hold_forever() {
    play(async |rig| {
        let day = 24 * HOUR;
        let mut log = Log::new(Schedule::every(HOUR), 30 * day);
        log.options = log.options.hold_forever().lease(day);
        let processes = log.start(rig, 1).await;
        let reached_limit =
            |event: &Event| matches!(event, Event::Lost { reason: LostReason::HoldLimit, .. });
        after_the_hour(rig, MINUTE).await;
        skip_days(rig, 6).await;
        assert_eq!(processes[0].reported(reached_limit), 0);
        skip_days(rig, 1).await;
        assert_eq!(processes[0].reported(reached_limit), 1);
        processes[0].session().shutdown(SECOND).await.unwrap();
    });
}

#[test]
fn run_that_hangs_is_dropped_at_its_time_limit() {
    play(async |rig| {
        let mut log = Log::new(Schedule::every(HOUR), 100 * HOUR);
        log.set = |job| job.time_limit(MINUTE).unwrap();
        let processes = log.start(rig, 2).await;
        after_the_hour(rig, MINUTE + SECOND).await;
        assert!(matches!(*log.reports(), [TickError::TimedOut { limit: MINUTE, .. }]));
        let job = log.job(&processes[0]);
        assert_eq!(
            processes[0].run(job.last_run()).await.unwrap().unwrap().outcome,
            Outcome::TimedOut
        );
        after_the_hour(rig, SECOND).await;
        assert_eq!(log.story(HOUR), [(0, false, false), (1, false, false)]);

        assert_eq!(job.clone().time_limit(MS / 2).unwrap_err().setting(), "time_limit");
        assert_eq!(job.catch_up(7 * 24 * HOUR + MS).unwrap_err().setting(), "catch_up");
    });
}

#[test]
fn job_goes_on_after_a_wrong_clock_is_corrected() {
    play(async |rig| {
        let ((_, server), month) = (rig.simulation(), 30 * 24 * HOUR);
        let log = Log::new(Schedule::every(SECOND), MS);
        let _processes = log.start(rig, 2).await;
        sleep(5 * SECOND + 400 * MS).await;
        server.set_time(server.time() + month);
        sleep(2 * SECOND).await;
        server.set_time(server.time() - month);
        sleep(2 * SECOND).await;
        let before = log.done().len();
        sleep(10 * SECOND).await;
        assert_eq!(log.done().len(), before + 10);
        assert!(matches!(*log.reports(), [TickError::FromTheFuture { .. }]), "{:?}", log.reports());
        assert!(log.reports()[0].to_string().ends_with("check the clock of redis"));
    });
}

#[test]
fn sleeping_job_follows_the_clock_of_the_server() {
    play(async |rig| {
        let ((_, server), day) = (rig.simulation(), 24 * HOUR);
        let log = Log::new(Schedule::every(day), SECOND);
        let processes = log.start(rig, 1).await;
        sleep(SECOND).await;
        server.set_time(server.time() + day);
        sleep(MINUTE + SECOND).await;
        assert_eq!(log.done().len(), 1);

        // After a reconnection it looks at once, because the server may be another one.
        server.set_time(server.time() + day);
        rig.cut(&processes[0]);
        sleep(3 * SECOND).await;
        assert_eq!(log.done().len(), 2);
    });
}

#[test]
fn damaged_record_stops_no_job() {
    play(async |rig| {
        let log = Log::new(Schedule::every(HOUR), SECOND);
        let _processes = log.start(rig, 2).await;
        for junk in ["x", "", "-1", "1e99", "9999999999999999", "99999999999999999999999"] {
            for field in ["due", "next", "version", "tick", "attempts", "outcome", "began", "ended"]
            {
                rig.simulation().1.run(&["HSET", "lh1:job:{job}", field, junk]);
            }
            after_the_hour(rig, MINUTE).await;
        }
        assert_eq!(log.story(HOUR), (0..6).map(|tick| (tick, false, true)).collect::<Vec<_>>());
    });
}
