//! The working tree postpones jobs with `Failure::not_yet`, for which the client has no command.

use leasehold::queue::Failure;
use leasehold::{JobQueue, Session};
use leasehold_tests::units::HOUR;

use super::*;

#[tokio::test]
async fn either_version_lists_cancels_and_obeys_a_postponed_job() {
    both_ways(async |fleet| {
        let session = Session::builder(fleet.server.url()).unwrap().prefix("app:").connect();
        let session = session.await.unwrap();
        let queue = JobQueue::new(&session, &fleet.name("queue")).unwrap();
        let mut client = fleet.a("queue").await;
        push_two(&mut client, "a").await;
        push_two(&mut client, "b").await;
        tokio::select! {
            _ = queue.work(2, async |_| Err(Failure::not_yet(2 * HOUR))) => panic!("it is open"),
            () = sees(&mut client, "queue keys", "a 1 Delayed 0 0 -, b 1 Delayed 0 0 -") => {}
        }
        session.drain(PATIENCE).await.unwrap();
        assert_eq!(client.ask("queue failed").await, "");
        assert_eq!(client.ask("queue retry-all").await, "0");
        assert_eq!(client.ask("queue clear b").await, "2");

        let log = Log::of(&mut [&mut client]).await;
        fleet.pass_minutes(110).await;
        assert_eq!(client.ask("queue push c 1").await, "Added");
        eventually(PATIENCE, "another key runs", async || !log.runs().is_empty()).await;
        assert_eq!(log.attempts(), "c 1 1");
        fleet.pass_minutes(10).await;
        sees(&mut client, "queue status", EMPTY).await;
        assert_eq!(log.attempts(), "a 1 1, a 2 1, c 1 1");
    })
    .await;
}
