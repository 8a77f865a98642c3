//! The rescues of `examples/move_queue.sh` after a failover or a timeout, and with the wrong nodes or arguments.

use super::*;

/// Puts a `redis-cli` in front of the real one, so that no call without an address reaches the default server.
const REQUIRE_ADDRESS: &str = r#"cat >redis-cli <<END
#!/bin/sh
case "\$*" in *'-h 127.0.0.1 -p '[1-9]* | *'check 127.0.0.1:'*) exec '$(command -v redis-cli)' "\$@" ;; esac
echo 'a call without an address' >&2 && exit 1
END
chmod +x redis-cli && PATH=$PWD:$PATH || exit"#;

fn id_of(node: &Server) -> String {
    ask(node, ("CLUSTER", "MYID"))
}

/// The line of `CLUSTER NODES` that an `observer` has about the node with this id.
fn line_about(observer: &Server, id: &str) -> String {
    let nodes: String = ask(observer, ("CLUSTER", "NODES"));
    nodes.lines().find(|line| line.starts_with(id)).expect("a known node").into()
}

/// Kills the `master` once the `replica` has its writes, and waits until the `observer` has heard of the promotion.
async fn fail_over(master: &Server, replica: &Server, observer: &Server) {
    let offset = |node| {
        let info: redis::InfoDict = ask(node, ("INFO", "replication"));
        info.get::<u64>("master_repl_offset").expect("an offset")
    };
    let written = offset(master);
    eventually(PATIENCE, "the replica catches up", async || offset(replica) >= written).await;
    let id = id_of(replica);
    let has_role = |role| line_about(observer, &id).contains(role);
    eventually(PATIENCE, "the replica is known", async || has_role("slave")).await;
    master.kill();
    ask::<()>(replica, ("CLUSTER", "FAILOVER", "TAKEOVER"));
    eventually(PATIENCE, "the promotion is known", async || has_role("master")).await;
}

impl Scene {
    /// Keeps the cluster up while a node is busy.
    fn tolerate_stalls(&self) {
        for node in self.cluster.nodes() {
            ask::<()>(node, ("CONFIG", "SET", "cluster-node-timeout", 60_000));
        }
    }

    /// Runs a step, which may fail, and returns its exit code and its errors.
    async fn try_guide(&self, step: &str, variables: &str) -> (i32, String) {
        let script = format!("{REQUIRE_ADDRESS}\n{variables}\n{}", call(step));
        let (code, _, said) = sh(&self.owner().url(), &self.with_variables(&script)).await;
        assert!(!said.contains("without an address"), "{step} with {variables}");
        (code, said)
    }

    /// Every way to set these variables to nodes or to unset them, except for the `right` nodes.
    fn mistakes(&self, right: &[(&str, usize)]) -> Vec<String> {
        let nodes = self.cluster.nodes();
        let set = |name: &str, node: usize| match nodes.get(node) {
            Some(node) => format!("{name}={};", node.addr()),
            None => format!("unset {name};"),
        };
        let mut all = vec![String::new()];
        for (name, _) in right {
            let extend =
                |start: String| (0..=nodes.len()).map(move |node| start.clone() + &set(name, node));
            all = all.into_iter().flat_map(extend).collect();
        }
        let right = String::from_iter(right.iter().map(|(name, node)| set(name, *node)));
        all.retain(|it| *it != right);
        all
    }

    /// A node deletes its keys only when it hears that another has taken their slot. So this also checks each slot map.
    async fn assert_mistakes_are_harmless(&self, step: &str, right: &[(&str, usize)]) {
        let owner = id_of(self.owner());
        let count = |node| ask::<u32>(node, ("CLUSTER", "COUNTKEYSINSLOT", self.slot));
        let before = Vec::from_iter(self.cluster.nodes().iter().map(count));
        for variables in self.mistakes(right) {
            let (code, _) = self.try_guide(step, &variables).await;
            // These two have nothing to do on a third node.
            assert!(code != 0 || [SET_OWNER, CLOSE].contains(&step), "{step} with {variables}");
            for (node, keys) in self.cluster.nodes().iter().zip(&before) {
                assert_eq!(count(node), *keys, "{step} with {variables}");
                assert!(line_about(node, &owner).contains(" 0-16383"), "{step} with {variables}");
            }
        }
    }
}

/// The second move leaves its source without a hash slot, which turns it into a replica.
#[tokio::test]
#[ignore = "needs redis-cli"]
async fn last_hash_slot_of_a_master_can_be_finished() {
    let scene = Scene::start(0).await;
    scene.push(0..2).await;
    scene.half_move(&[":jobs"]).await;
    scene.follow_guide(FINISH).await;
    scene.cluster.begin_move(MAIN.as_bytes(), 0).await;
    let back = format!("SOURCE={} TARGET={}", scene.other().addr(), scene.owner().addr());
    let (code, said) = scene.try_guide(FINISH, &back).await;
    assert_eq!(code, 0, "{said}");
    let is_replica = async || line_about(scene.other(), &id_of(scene.other())).contains("slave");
    eventually(PATIENCE, "the source is a replica", is_replica).await;
    scene.work();
    scene.assert_runs(&[0, 1]).await;
}

/// A new step fails this test until it has one of its own.
#[tokio::test]
async fn usage_and_guide_show_the_tested_steps() {
    let usage = succeeds("", &format!("'{SCRIPT}' --help")).await;
    let shown = usage.lines().filter_map(|line| line.strip_prefix("  ")?.split("  ").next());
    let shown = Vec::from_iter(shown.filter(|it| it.starts_with(char::is_lowercase)));
    assert_eq!(shown, [FINISH, REOPEN, ABANDON, FETCH, SET_OWNER, CLOSE]);
    let page = page("queue_moves");
    for step in shown {
        assert!(page.contains(&format!("`move_queue.sh {step}`")), "{step}");
    }
}

#[tokio::test]
async fn wrong_arguments_are_refused_before_any_call() {
    for (arguments, cause) in [
        ("", "a step is missing"),
        ("fix", "no such step"),
        ("finish 1 a:1", "TARGET is missing"),
        ("abandon '' a:1", "HASH_SLOT is missing"),
        ("close 16384 a:1", "HASH_SLOT must be"),
        ("close a:1 1", "HASH_SLOT must be"),
        ("close 1 a", "NODE must be"),
        ("close 1 redis://:secret@a:1", "NODE must be"),
        ("close 1 a:1 a:2", "too many"),
        ("fetch webhooks a:1", "REDIS_URL"),
    ] {
        // With this path, the script finds no program that could reach a server.
        let (code, _, said) = sh("", &format!("PATH=$PWD '{SCRIPT}' {arguments}")).await;
        assert!(code == 64 && said.lines().count() == 1, "{arguments}: {said}");
        assert!(said.contains(cause) && !said.contains("secret"), "{arguments}: {said}");
    }
}

#[tokio::test]
#[ignore = "needs redis-cli"]
async fn source_logs_in_at_the_target() {
    const PASSWORD: &str = r#"1%s "o\n"#;
    let scene = Scene::start(0).await;
    scene.tolerate_stalls();
    scene.push(0..2).await;
    scene.half_move(&[]).await;
    let login = format!("export REDISCLI_AUTH='{PASSWORD}'");
    let (code, said) = scene.try_guide(FINISH, &login).await;
    assert!(code != 0 && scene.stray_keys() == 1, "the nodes need no password: {said}");
    for node in scene.cluster.nodes() {
        ask::<()>(node, ("ACL", "SETUSER", "mover", "on", format!(">{PASSWORD}"), "~*", "+@all"));
    }
    // `MIGRATE` sends this command.
    ask::<()>(scene.other(), ("ACL", "SETUSER", "default", "-restore-asking"));
    let (code, said) = scene.try_guide(FINISH, &format!("{login} REDISCLI_USER=mover")).await;
    assert_eq!(code, 0, "{said}");
    scene.work();
    scene.assert_runs(&[0, 1]).await;
}

#[tokio::test]
#[ignore = "needs redis-cli"]
async fn wrong_swapped_or_unset_nodes_delete_no_key() {
    let mut scene = Scene::start(0).await;
    scene.cluster.add_master().await;
    scene.tolerate_stalls();
    scene.push(0..2).await;
    scene.queue.pause(HOUR).await.unwrap();
    scene.half_move(&[":jobs"]).await;
    let both = [("SOURCE", 0), ("TARGET", 1)];
    // The second loop finds that the mistyped target is importing the slot.
    for step in [FINISH, REOPEN, FINISH] {
        scene.assert_mistakes_are_harmless(step, &both).await;
    }
    scene.assert_mistakes_are_harmless(ABANDON, &[("SOURCE", 0)]).await;
    scene.follow_guide(ABANDON).await;
    assert_ne!(scene.try_guide(FINISH, "").await.0, 0, "the move is over");
    scene.assert_mistakes_are_harmless(SET_OWNER, &[("NODE", 1), ("OWNER", 0)]).await;
    for step in [CLOSE, FETCH] {
        scene.assert_mistakes_are_harmless(step, &[("NODE", 1)]).await;
    }
    assert_ne!(scene.try_guide(CLOSE, "").await.0, 0, "the node has keys");
    scene.follow_guide(FETCH).await;
    scene.work();
    scene.assert_runs(&[0, 1]).await;
}

#[tokio::test]
#[ignore = "needs redis-cli"]
async fn move_is_finished_after_its_target_fails() {
    let mut scene = Scene::start(0).await;
    let heir = scene.cluster.add_master().await;
    let replica = &scene.cluster.nodes()[heir];
    ask::<()>(replica, ("CLUSTER", "REPLICATE", id_of(scene.other())));
    scene.cluster.wait_until_stable().await;
    scene.push(0..2).await;
    scene.half_move(&[":jobs"]).await;
    fail_over(scene.other(), replica, scene.owner()).await;
    scene.other = heir;
    for step in [REOPEN, REOPEN, FINISH] {
        scene.follow_guide(step).await;
    }
    scene.work();
    scene.assert_runs(&[0, 1]).await;
}

/// On Valkey, the former source still lists the move when it returns as an empty replica.
#[tokio::test]
#[ignore = "needs redis-cli"]
async fn former_source_hands_nothing_over() {
    let scene = Scene::start(1).await;
    scene.push(0..2).await;
    scene.half_move(&[":due"]).await;
    let (source, heir) = (scene.owner(), &scene.cluster.nodes()[1]);
    ask::<()>(heir, ("CONFIG", "SET", "repl-diskless-sync-delay", 600));
    ask::<()>(source, ("CLUSTER", "SAVECONFIG"));
    fail_over(source, heir, scene.other()).await;
    let keys = || ask::<u32>(heir, ("CLUSTER", "COUNTKEYSINSLOT", scene.slot));
    let before = keys();
    source.restart();
    let is_replica = async || line_about(source, &id_of(source)).contains("slave");
    eventually(PATIENCE, "the source is a replica", is_replica).await;
    let is_up = async || ask::<String>(source, ("CLUSTER", "INFO")).contains("cluster_state:ok");
    eventually(PATIENCE, "it has met the other nodes", is_up).await;
    for step in [FINISH, REOPEN, ABANDON] {
        let (code, said) = scene.try_guide(step, "").await;
        assert!(code == 1 && said.contains("name the new master"), "{step}: {said}");
    }
    assert!(before > 0 && keys() == before);
    assert!(line_about(heir, &id_of(heir)).contains(" 0-16383"));
}

/// A restarted master is in this state until it has met the other nodes, which may have replaced it.
#[tokio::test]
#[ignore = "needs redis-cli"]
async fn source_that_sees_the_cluster_down_hands_nothing_over() {
    let scene = Scene::start(0).await;
    scene.cluster.begin_move(MAIN.as_bytes(), scene.other).await;
    let is_up = || ask::<String>(scene.owner(), ("CLUSTER", "INFO")).contains("cluster_state:ok");
    ask::<()>(scene.owner(), ("CLUSTER", "DELSLOTS", 0));
    eventually(PATIENCE, "the cluster is down", async || !is_up()).await;
    let (code, said) = scene.try_guide(FINISH, "").await;
    assert!(code == 1 && said.contains("cluster is down"), "{said}");
    ask::<()>(scene.owner(), ("CLUSTER", "ADDSLOTS", 0));
    eventually(PATIENCE, "the cluster is up", async || is_up()).await;
    scene.follow_guide(FINISH).await;
}

/// As with `localhost` or a tunnel, only the operator's `redis-cli` reaches the target at the given address.
#[tokio::test]
#[ignore = "needs redis-cli"]
async fn source_sends_the_keys_to_the_announced_address() {
    let scene = Scene::start(0).await;
    scene.push(0..2).await;
    scene.half_move(&[":jobs"]).await;
    let alias = leasehold_tests::ClosedPort::reserve();
    let (given, real) = (alias.addr().port(), scene.other().addr().port());
    let view = format!(
        r#"mkdir view && cat >view/redis-cli <<END
#!/bin/sh
[ "\$5" != {given} ] || {{ shift 5 && set -- -e -h 127.0.0.1 -p {real} "\$@"; }}
exec '$PWD/redis-cli' "\$@"
END
chmod +x view/redis-cli && PATH=$PWD/view:$PATH TARGET=127.0.0.1:{given}"#
    );
    let (code, said) =
        scene.try_guide(FINISH, &format!("export MIGRATE_TO={}", alias.addr())).await;
    assert!(code != 0 && said.contains(&format!("keys to {}", alias.addr())), "{said}");
    let (code, said) = scene.try_guide(FINISH, &view).await;
    assert_eq!(code, 0, "{said}");
    scene.work();
    scene.assert_runs(&[0, 1]).await;
}

#[tokio::test]
#[ignore = "needs redis-cli"]
async fn hash_slot_stays_if_its_keys_went_to_a_foreign_server() {
    let (scene, foreign) = (Scene::start(0).await, Server::start());
    scene.push(0..2).await;
    scene.half_move(&[]).await;
    let to = |server: &Server| format!("export MIGRATE_TO={}", server.addr());
    let (code, said) = scene.try_guide(FINISH, &to(&foreign)).await;
    assert!(code != 0 && said.contains("Bring back those"), "{said}");
    assert!(line_about(scene.other(), &id_of(scene.owner())).contains(" 0-16383"));

    for key in ask::<Vec<String>>(&foreign, ("KEYS", "*")) {
        let dump: Vec<u8> = ask(&foreign, ("DUMP", &key));
        let ttl = ask::<i64>(&foreign, ("PTTL", &key)).max(0);
        let mut restore = redis::pipe();
        restore.cmd("ASKING").cmd("RESTORE").arg((key, ttl, dump));
        restore.exec(&mut scene.other().client()).expect("restored");
    }
    let (code, said) = scene.try_guide(FINISH, &to(scene.other())).await;
    assert_eq!(code, 0, "{said}");
    scene.work();
    scene.assert_runs(&[0, 1]).await;
}

#[tokio::test]
#[ignore = "needs redis-cli"]
async fn failed_migration_names_the_keys_that_a_foreign_server_may_have() {
    let (scene, foreign) = (Scene::start(0).await, Server::start());
    scene.push(0..2).await;
    scene.half_move(&[]).await;
    let keys = ask::<Vec<String>>(scene.owner(), ("KEYS", "*:jobs"));
    ask::<()>(&foreign, ("SET", &keys[0], "taken"));
    let address = format!("export MIGRATE_TO={}", foreign.addr());
    let (code, said) = scene.try_guide(FINISH, &address).await;
    assert!(code != 0 && said.contains("BUSYKEY"), "{said}");
    let strays = ask::<Vec<String>>(&foreign, ("KEYS", "*"));
    let is_named = |key| said.contains(&format!("{key:?}"));
    assert!(strays.len() > 1 && strays.iter().all(is_named), "{strays:?}: {said}");
}

#[tokio::test]
#[ignore = "needs redis-cli"]
async fn no_key_moves_to_an_address_that_cannot_be_checked() {
    let scene = Scene::start(0).await;
    scene.half_move(&[]).await;
    ask::<()>(scene.other(), ("ACL", "SETUSER", "default", "-info"));
    let address = format!("export MIGRATE_TO={}", scene.other().addr());
    let (code, said) = scene.try_guide(FINISH, &address).await;
    assert!(code != 0 && said.contains("has to answer INFO"), "{said}");
    let (code, said) = scene.try_guide(REOPEN, &address).await;
    assert!(code != 0 && said.contains("answer INFO") && !said.contains("no keys"), "{said}");
    assert_eq!(scene.stray_keys(), 1);
}

/// On Valkey 9, database 0 has no key of the slot. Other servers have only that database.
#[tokio::test]
#[ignore = "needs redis-cli"]
async fn slot_is_moved_in_every_database() {
    let scene = Scene::start(0).await;
    scene.tolerate_stalls();
    let last = Cluster::databases() - 1;
    let databases = if last == 0 { vec![0] } else { vec![1, last] };
    let mut queues = Vec::new();
    for database in &databases {
        let builder = Session::cluster_builder([format!("{}{database}", scene.owner().url())]);
        let session = Box::pin(builder.unwrap().connect()).await.unwrap();
        let queue = JobQueue::new(&session, "webhooks").unwrap();
        queue.push("key", "job").await.unwrap();
        queues.push(queue);
    }
    scene.cluster.begin_move(MAIN.as_bytes(), scene.other).await;
    let mut source = scene.owner().client().get_connection().unwrap();
    let port = scene.other().addr().port();
    let mut half_move = redis::pipe();
    half_move.cmd("SELECT").arg(last);
    half_move.cmd("MIGRATE").arg(("127.0.0.1", port, format!("{MAIN}:jobs"), last, 5000));
    half_move.exec(&mut source).unwrap();

    assert_ne!(scene.try_guide(CLOSE, "").await.0, 0, "the target has a key");
    scene.follow_guide(REOPEN).await;
    // Without either command, the loop can't know whether the other databases are empty.
    for command in ["info", "select"].iter().take(databases.len()) {
        ask::<()>(scene.owner(), ("ACL", "SETUSER", "default", format!("-{command}")));
        let (code, said) = scene.try_guide(FINISH, "").await;
        assert!(code != 0 && said.contains("may still have keys"), "{command}: {said}");
        ask::<()>(scene.owner(), ("ACL", "SETUSER", "default", "+@all"));
    }
    scene.follow_guide(FINISH).await;
    scene.cluster.wait_until_stable().await;
    for queue in queues {
        let status = queue.status().await.unwrap();
        assert!(status.jobs == 1 && !status.is_damaged, "{status:?}");
    }
}

/// The pause stands for the time in which the target restores a large key.
#[tokio::test]
#[ignore = "needs redis-cli"]
async fn silent_target_gets_more_time_for_large_keys() {
    let finish = async |bytes: u32, silent_ms: u32| {
        let scene = Scene::start(0).await;
        scene.tolerate_stalls();
        ask::<()>(scene.owner(), ("SETRANGE", "{webhooks} of the user", bytes, "x"));
        scene.half_move(&[]).await;
        ask::<()>(scene.other(), ("CLIENT", "PAUSE", silent_ms, "WRITE"));
        scene.try_guide(FINISH, "").await
    };
    let (large, small) = tokio::join!(finish(100_000_000, 8000), finish(1, 60_000));
    assert_eq!(large.0, 0, "{}", large.1);
    assert!(small.0 != 0 && small.1.contains("IOERR"), "{}", small.1);
}

/// After a timeout of `MIGRATE`, both nodes have a key.
#[tokio::test]
#[ignore = "needs redis-cli"]
async fn move_is_abandoned_after_a_timeout() {
    let scene = Scene::start(0).await;
    scene.tolerate_stalls();
    scene.push(0..2).await;
    scene.half_move(&[]).await;
    let port = scene.other().addr().port();
    ask::<()>(scene.owner(), ("MIGRATE", "127.0.0.1", port, MAIN, 0, 5000, "COPY"));
    let (code, said) = scene.try_guide(FINISH, "").await;
    assert!(code != 0 && said.contains("BUSYKEY"), "{said}");
    for step in [ABANDON, FETCH, CLOSE] {
        scene.follow_guide(step).await;
    }
    scene.work();
    scene.assert_runs(&[0, 1]).await;
}

#[tokio::test]
#[ignore = "needs redis-cli"]
async fn jobs_are_fetched_after_the_source_fails() {
    let scene = Scene::start(1).await;
    scene.push(0..2).await;
    scene.strand(&LASTING_KEYS).await;
    let heir = &scene.cluster.nodes()[1];
    fail_over(scene.owner(), heir, scene.other()).await;
    let variables = format!("REDIS_URL={} OWNER={}", heir.url(), heir.addr());
    let is_up = |node| ask::<String>(node, ("CLUSTER", "INFO")).contains("cluster_state:ok");
    eventually(PATIENCE, "the new owner works", async || is_up(heir)).await;
    // Valkey follows the failover by itself.
    if !line_about(scene.other(), &id_of(heir)).contains(" 0-16383") {
        eventually(PATIENCE, "the node gives up", async || !is_up(scene.other())).await;
        let (code, said) = scene.try_guide(FETCH, &variables).await;
        assert!(code == 69 && said.contains("has missed a failover"), "{said}");
    }
    assert_eq!(scene.try_guide(SET_OWNER, &variables).await, (0, String::new()));
    eventually(PATIENCE, "the node works", async || is_up(scene.other())).await;
    let (code, said) = scene.try_guide(FETCH, &variables).await;
    assert_eq!(code, 0, "{said}");
    scene.work();
    scene.assert_runs(&[0, 1]).await;
}

/// The command gets its slot map from an importing node, which takes a third master for the owner.
#[tokio::test]
async fn owner_is_never_called_the_wrong_node() {
    let mut scene = Scene::start(0).await;
    let third = scene.cluster.add_master().await;
    scene.tolerate_stalls();
    scene.push(0..1).await;
    scene.strand(&[":due"]).await;
    let third = id_of(&scene.cluster.nodes()[third]);
    ask::<()>(scene.other(), ("CLUSTER", "SETSLOT", scene.slot, "NODE", third));
    for verb in ["doctor", "job-queue status", "job-queue status webhooks"] {
        let (_, out, said) = sh(&scene.other().url(), &format!("leasehold --cluster {verb}")).await;
        let text = out + &said;
        let is_named = |node: &Server| text.contains(&format!("has keys on {},", node.addr()));
        assert!(is_named(scene.other()) && !is_named(scene.owner()), "{verb}: {text}");
    }
}

#[tokio::test]
async fn owner_needs_room_for_the_fetched_jobs() {
    let scene = Scene::start(0).await;
    scene.tolerate_stalls();
    for _ in 0..12 {
        scene.queue.push("a", vec![0; 1 << 20]).await.unwrap();
    }
    scene.strand(&LASTING_KEYS).await;
    ask::<()>(scene.owner(), ("CONFIG", "SET", "maxmemory-policy", "allkeys-lru"));
    ask::<()>(scene.owner(), ("CONFIG", "SET", "maxmemory", "12mb"));
    let (code, said) = scene.try_guide(FETCH, "").await;
    assert!(code == 1 && said.contains("little room"), "{said}");
    assert!(said.contains("still paused") && said.contains("run fetch again"), "{said}");
    ask::<()>(scene.owner(), ("CONFIG", "SET", "maxmemory", "48mb"));
    assert!(scene.follow_guide(FETCH).await.contains("brought back 12 jobs"));
}
