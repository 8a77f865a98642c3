//! The events with which a session reports that it throttles.

use futures_util::future::join_all;
use leasehold_runtime::{Event, LockOptions};
use leasehold_tests::scenarios::{Client, Kind, simulated};
use leasehold_tests::units::SECOND;
use tokio::time::sleep;

use super::{Mode, offer, serve};

fn starts_and_ends(client: &Client) -> [usize; 2] {
    let events = [Event::ThrottlingStarted { name: "lock".into() }, Event::ThrottlingEnded];
    events.map(|wanted| client.reported(|event| *event == wanted))
}

#[test]
fn peaks_close_together_are_reported_once() {
    simulated(&[Kind::Mutex], async |rig| {
        let client = rig.client().await;
        for (earlier, mode) in [Mode::Waits, Mode::Tries].into_iter().enumerate() {
            for _ in 0..2 {
                let lock = client.lock();
                offer(&client, (3, SECOND / 3), move |_| serve(lock.clone(), mode)).await.unwrap();
                sleep(9 * SECOND).await;
                assert_eq!(starts_and_ends(&client), [earlier + 1, earlier]);
            }
            sleep(2 * SECOND).await;
            assert_eq!(starts_and_ends(&client), [earlier + 1; 2]);
        }
    });
}

#[test]
fn burst_of_free_locks_is_not_reported() {
    simulated(&[Kind::Mutex], async |rig| {
        let client = rig.client().await;
        let lock = |number: u32| client.lock_with(&number.to_string(), LockOptions::default());
        let served = join_all((0..1500).map(|number| serve(lock(number), Mode::Waits))).await;
        assert!(served.iter().all(Result::is_ok));
        assert_eq!(client.reported(|_| true), 0);
    });
}
