//! Many calls need the master at once, right after a failover.

use futures_util::future::join_all;
use leasehold_mutex::{AcquireError, Mutex};
use leasehold_simulation::{Network, Process, Replicated, Server, simulate};
use leasehold_tests::units::{HOUR, SECOND};

/// Fails over, makes 100 acquires, and checks their results and the number of commands that the sentinels have got.
fn after_failover(sentinels_die: bool, check: fn(Result<(), AcquireError>)) {
    simulate(1, move || async move {
        let network = Network::new(1);
        let run = async {
            let group = Replicated::start(&network, 1, 3, 3);
            let session = group.session(0).connect().await.unwrap();
            let calls = || group.sentinels().iter().map(Server::calls).sum::<u64>();
            group.switch_over();
            if sentinels_die {
                group.sentinels().iter().for_each(|sentinel| sentinel.restart(HOUR));
            }
            let before = calls();
            let acquire = async |number: u32| {
                let lock = Mutex::new(&session, number.to_string()).unwrap();
                lock.acquire_within(SECOND).await?.release().await.unwrap();
                Ok(())
            };
            join_all((0..100).map(acquire)).await.into_iter().for_each(check);
            assert!(calls() - before < 30, "{} commands", calls() - before);
        };
        Box::pin(Process::new("test", &network).run(run)).await;
    });
}

#[test]
fn calls_share_one_lookup() {
    after_failover(false, Result::unwrap);
}

#[test]
fn calls_share_its_failure() {
    after_failover(true, |result| {
        let Err(AcquireError::Backend { source, .. }) = result else { panic!("{result:?}") };
        assert!(source.to_string().contains("connection refused"), "{source}");
    });
}
