//! A session opens from the configuration of a pool. The suite `topology` tries clusters and sentinels.

use leasehold::deadpool_redis::sentinel::SentinelServerType;
use leasehold::deadpool_redis::{
    Config, ConnectionAddr, ConnectionInfo, RedisConnectionInfo, Runtime, cluster, sentinel,
};
use leasehold::{ConnectError, Session, SessionBuilder};
use leasehold_tests::observe::kill_connections;
use leasehold_tests::scene::{TIMEOUT, run_command, session};
use leasehold_tests::{Authority, Server};
use redis::AsyncCommands;

use super::{acquire_and_release, lock};

const KEY: &str = "lh1:mutex:{a}";

async fn open(config: &Config) -> Session {
    let builder = Session::deadpool_builder(config).expect("a clear configuration");
    builder.connect_timeout(TIMEOUT).connect().await.expect("a session")
}

fn refusal(builder: Result<SessionBuilder, ConnectError>) -> String {
    let Err(ConnectError::Config(error)) = builder else { panic!("{builder:?}") };
    assert!(error.setting() == "address" && !error.to_string().contains("hush"), "{error}");
    error.to_string()
}

fn cluster_of(urls: &[&str]) -> Result<SessionBuilder, ConnectError> {
    let urls = Vec::from_iter(urls.iter().map(ToString::to_string));
    Session::deadpool_builder(&cluster::Config::from_urls(urls))
}

#[tokio::test]
async fn session_locks_in_the_database_of_its_pool() {
    let server = Server::builder().password("other").socket().start();
    run_command(&server, &["ACL", "SETUSER", "app", "on", ">hu/sh", "~*", "&*", "+@all"]).await;
    let (host, port) = (server.addr().ip().to_string(), server.addr().port());
    let redis = RedisConnectionInfo {
        db: 3,
        username: Some("app".into()),
        password: Some("hu/sh".into()),
        ..RedisConnectionInfo::default()
    };
    let socket = server.socket_url();
    let socket = socket.trim_start_matches("redis+unix://").split('?').next().unwrap();
    let connection =
        |addr| Config::from_connection_info(ConnectionInfo { addr, redis: redis.clone() });
    for config in [
        Config::from_url(format!("redis://app:hu%2Fsh@{host}:{port}/3")),
        Config::from_url(format!("redis+unix://{socket}?db=3&user=app&pass=hu%2Fsh")),
        connection(ConnectionAddr::Tcp(host.clone(), port)),
        connection(ConnectionAddr::Unix(socket.into())),
    ] {
        let pool = config.create_pool(Some(Runtime::Tokio1)).unwrap();
        let guard = lock(&open(&config).await).acquire().await.unwrap();
        assert_eq!(pool.status().size, 0, "the session takes no connection of the pool");
        assert_eq!(pool.get().await.unwrap().exists(KEY).await, Ok(true));
        assert_eq!(server.dbsize().await, 0);
        guard.release().await.unwrap();
    }
}

/// I1
#[tokio::test]
async fn session_ignores_a_database_selected_in_its_pool() {
    let server = Server::start();
    let config = Config::from_url(server.url());
    let pool = config.create_pool(Some(Runtime::Tokio1)).unwrap();
    let ours = open(&config).await;
    let _held = lock(&session(&server.url()).await).acquire().await.unwrap();
    for _ in 0..2 {
        redis::cmd("SELECT").arg(1).exec_async(&mut pool.get().await.unwrap()).await.unwrap();
        assert!(lock(&ours).try_acquire().await.unwrap().is_none());
        kill_connections(&server, "normal").await;
    }
}

#[tokio::test]
async fn session_verifies_certificates_unless_its_pool_does_not() {
    let server = Server::builder().tls(&Authority::new()).start();
    let config = |insecure| {
        let (host, port) = (server.addr().ip().to_string(), server.addr().port());
        let addr = ConnectionAddr::TcpTls { host, port, insecure };
        Config::from_connection_info(ConnectionInfo { addr, ..ConnectionInfo::default() })
    };
    acquire_and_release(&lock(&open(&config(true)).await)).await;
    let builder = Session::deadpool_builder(&config(false)).unwrap().connect_timeout(TIMEOUT);
    let refused = builder.connect().await.unwrap_err().to_string();
    assert!(refused.contains("no trusted authority"), "{refused}");
}

#[tokio::test]
async fn configuration_from_a_file_is_accepted() {
    let server = Server::start();
    let file = serde_json::json!({ "url": format!("\"{}\"\r", server.url()) });
    let session = open(&serde_json::from_value(file).unwrap()).await;
    acquire_and_release(&lock(&session)).await;
}

#[test]
fn configuration_with_a_url_and_a_connection_is_refused() {
    let url = "redis://:hush@a/".to_owned();
    let urls = Some(vec![url.clone()]);
    for builder in [
        Session::deadpool_builder(&Config { url: Some(url), ..Config::default() }),
        Session::deadpool_builder(&cluster::Config { urls: urls.clone(), ..Default::default() }),
        Session::deadpool_builder(&sentinel::Config { urls, ..Default::default() }),
    ] {
        assert!(refusal(builder).contains("both a URL and a connection"));
    }
}

/// The pool would use localhost.
#[test]
fn configuration_without_a_server_is_refused() {
    for builder in [
        Session::deadpool_builder(&Config { connection: None, ..Config::default() }),
        Session::deadpool_builder(&cluster::Config { connections: None, ..Default::default() }),
        Session::deadpool_builder(&sentinel::Config { connections: None, ..Default::default() }),
        cluster_of(&[]),
    ] {
        assert!(refusal(builder).contains("names no server"));
    }
    let urls = ["redis://a/".to_owned()];
    let nameless = sentinel::Config::from_urls(urls, " \r".into(), SentinelServerType::Master);
    assert!(refusal(Session::deadpool_builder(&nameless)).contains("empty master_name"));
}

/// `#[serde(default)]` gives these if a variable is missing. Nothing connects here.
#[test]
fn default_configuration_is_refused() {
    for builder in [
        Session::deadpool_builder(&Config::default()),
        Session::deadpool_builder(&cluster::Config::default()),
        Session::deadpool_builder(&sentinel::Config::default()),
    ] {
        assert!(refusal(builder).contains("only its default server"));
    }
    assert!(Session::deadpool_builder(&Config::from_url("redis://127.0.0.1:6379/")).is_ok());
}

#[test]
fn ambiguous_url_is_refused_with_its_cause() {
    for (url, cause) in [
        ("redis://:hush@a/0?db=1", "database"),
        ("redis://:hush/hush@a/", "percent-encoded"),
        ("redis://:hush@a,redis://b", "comma"),
        ("", "empty"),
    ] {
        for builder in [Session::deadpool_builder(&Config::from_url(url)), cluster_of(&[url])] {
            let refusal = refusal(builder);
            assert!(refusal.contains(cause), "{url}: {refusal}");
        }
    }
}

#[test]
fn nodes_of_a_cluster_have_to_agree() {
    for (urls, setting) in [
        (["redis://app:hush@a", "redis://:hush@b"], "users"),
        (["redis://a", "redis://:hush@b"], "passwords"),
        (["redis://:hush@a", "redis://:hush2@b"], "passwords"),
        (["redis://a", "redis://b/1"], "databases"),
        (["redis://a", "rediss://b"], "TLS settings"),
        (["rediss://a/#insecure", "rediss://b"], "TLS settings"),
    ] {
        let refusal = refusal(cluster_of(&urls));
        assert!(refusal.ends_with(&format!("different {setting}")), "{urls:?}: {refusal}");
    }
    assert!(cluster_of(&["rediss://app:hush@a/1", "rediss://app:hush@b:7000"]).is_ok());
    assert!(cluster_of(&["redis://:hush@a", "redis://default:hush@b"]).is_ok());
}
