//! A session opens from the configuration of a pool for a cluster or for sentinels.

use leasehold::deadpool_redis::sentinel::{
    SentinelNodeConnectionInfo, SentinelServerType, TlsMode,
};
use leasehold::deadpool_redis::{RedisConnectionInfo, Runtime, cluster, sentinel};
use leasehold::{LockOptions, Session};
use leasehold_tests::Authority;
use leasehold_tests::scene::{TIMEOUT, keys, mutex, run_command};
use leasehold_tests::topology::{Cluster, Sentinels};
use redis::AsyncCommands;

const USER: [&str; 8] = ["ACL", "SETUSER", "app", "on", ">hush", "~*", "&*", "+@all"];

/// Only the user of the configuration may run scripts.
const NO_SCRIPTS: [&str; 4] = ["ACL", "SETUSER", "default", "-@scripting"];

#[tokio::test]
async fn session_finds_the_cluster_of_its_pool() {
    let cluster = Cluster::start(3, 0).await;
    for node in cluster.nodes() {
        run_command(node, &USER).await;
        run_command(node, &NO_SCRIPTS).await;
    }
    let database = Cluster::databases() - 1;
    let url = format!("redis://app:hush@{}/{database}", cluster.nodes()[0].addr());
    let config = cluster::Config { read_from_replicas: true, ..cluster::Config::from_urls([url]) };
    let pool = config.create_pool(Some(Runtime::Tokio1)).unwrap();
    let session = Session::deadpool_builder(&config).unwrap().connect().await.unwrap();
    for name in cluster.name_for_each_master("a").await {
        let _guard = mutex(&session, &name, LockOptions::default()).acquire().await.unwrap();
        assert_eq!(pool.get().await.unwrap().exists(&*keys(&name).holds).await, Ok(true));
    }
}

#[tokio::test]
async fn session_finds_the_master_of_its_pool() {
    let sentinels = Sentinels::start().await;
    for server in sentinels.servers() {
        run_command(server, &USER).await;
        run_command(server, &NO_SCRIPTS).await;
    }
    let redis = RedisConnectionInfo {
        db: 3,
        username: Some("app".into()),
        password: Some("hush".into()),
        ..RedisConnectionInfo::default()
    };
    let node = SentinelNodeConnectionInfo { tls_mode: None, redis_connection_info: Some(redis) };
    let config = |server_type| {
        sentinel::Config::from_urls(sentinels.urls(), sentinels.service().into(), server_type)
            .with_node_connection_info(Some(node.clone()))
    };
    let pool = config(SentinelServerType::Master).create_pool(Some(Runtime::Tokio1)).unwrap();
    for server_type in [SentinelServerType::Master, SentinelServerType::Replica] {
        let session = Session::deadpool_builder(&config(server_type)).unwrap().connect().await;
        let guard = mutex(&session.unwrap(), "a", LockOptions::default()).acquire().await.unwrap();
        assert_eq!(pool.get().await.unwrap().exists(&*keys("a").holds).await, Ok(true));
        assert_eq!(sentinels.servers()[0].dbsize().await, 0);
        guard.release().await.unwrap();
    }
}

#[tokio::test]
async fn master_has_the_tls_mode_of_the_pool() {
    let sentinels = Sentinels::start_with_tls(&Authority::new()).await;
    let url = format!("rediss://{}/#insecure", sentinels.sentinels()[0].addr());
    let connect = async |mode| {
        let node = SentinelNodeConnectionInfo { tls_mode: Some(mode), redis_connection_info: None };
        let name = sentinels.service().into();
        let config = sentinel::Config::from_urls([url.clone()], name, SentinelServerType::Master);
        let builder = Session::deadpool_builder(&config.with_node_connection_info(Some(node)));
        builder.unwrap().connect_timeout(TIMEOUT).connect().await
    };
    let session = connect(TlsMode::Insecure).await.unwrap();
    let guard = mutex(&session, "a", LockOptions::default()).acquire().await.unwrap();
    guard.release().await.unwrap();
    let refused = connect(TlsMode::Secure).await.unwrap_err().to_string();
    assert!(refused.contains("no trusted authority"), "{refused}");
}
