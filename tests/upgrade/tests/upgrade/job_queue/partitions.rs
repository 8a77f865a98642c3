//! The names of a queue's partitions and the hash of its keys.

use super::*;

/// Only a key's own partition knows its ids.
#[tokio::test]
async fn versions_agree_on_the_partition_of_each_key() {
    both_ways(async |fleet| {
        let mut a = fleet.a("queue").await;
        let mut b = fleet.b("queue").await;
        let mut expected = Vec::new();
        for key in 10..70 {
            assert_eq!(a.ask(&format!("queue partitioned push é{key} 1")).await, "Added");
            assert_eq!(b.ask(&format!("queue partitioned push é{key} 1")).await, "Known");
            assert_eq!(b.ask(&format!("queue partitioned push é{key} 2")).await, "Added");
            expected.extend([1, 2].map(|id| format!("é{key} {id} 1")));
        }
        let log = Log::of(&mut []).await;
        b.run(&format!("queue partitioned work {}", log.0.path().display())).await;
        eventually(PATIENCE, "all jobs run", async || log.runs().len() >= expected.len()).await;
        assert_eq!(log.attempts(), expected.join(", "));
    })
    .await;
}
