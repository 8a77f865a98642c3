//! Addresses as people paste them. Only the tests that start a server connect to anything.

use std::io::{Read, Write};
use std::net::TcpListener;

use leasehold::{BackendErrorKind, ConnectError, LockOptions, Server as Given, Session};
use leasehold_tests::Server;
use leasehold_tests::scene::{TIMEOUT, mutex, run_command, session};
use leasehold_tests::topology::Sentinels;
use leasehold_tests::verbs::causes;
use redis::{ConnectionAddr, IntoConnectionInfo};

/// Where a session would connect, to which database, and as whom.
fn read(url: &str) -> String {
    Session::builder(url).map(drop).unwrap_or_else(|error| panic!("{url}: {error}"));
    let settings = Given::from(url).into_connection_info().expect("the builder has accepted it");
    let (address, login) = (settings.addr(), settings.redis_settings());
    let tls = match address {
        ConnectionAddr::TcpTls { insecure: false, .. } => " tls",
        ConnectionAddr::TcpTls { insecure: true, .. } => " unverified",
        ConnectionAddr::Tcp(..) | ConnectionAddr::Unix(_) | _ => "",
    };
    let [user, password] = [login.username(), login.password()].map(Option::unwrap_or_default);
    format!("{user}:{password} {address} {}{tls}", login.db())
}

#[test]
fn addresses_lead_where_they_say() {
    for (url, expected) in [
        ("REDIS://h", ": h:6379 0"),
        ("valkeys://u:p@h:7/2", "u:p h:7 2 tls"),
        ("\u{feff} \"redis://h:7/1\"\r\n", ": h:7 1"),
        ("'redis://[::1]:7'", ": ::1:7 0"),
        ("redis://u:a@b,c%x+=:'@h", "u:a@b,c%x+=:' h:6379 0"),
        ("redis://:a%2Fb%23@h", ":a/b# h:6379 0"),
        ("redis://h/3?db=3", ": h:6379 3"),
        ("redis://h?db=0&ssl=False&ssl_cert_reqs=none&protocol=3", ": h:6379 0"),
        ("redis://h:7?client_name=me@there&timeout=5&defaultTtlSeconds=1", ": h:7 0"),
        ("redis://h:7?username=u&password=a@b", "u:a@b h:7 0"),
        ("redis://:p@h?password=p", ":p h:6379 0"),
        ("rediss://h?ssl=true&ssl_cert_reqs=required", ": h:6379 0 tls"),
        ("rediss://h?ssl_cert_reqs=CERT_NONE&skip_verify=true", ": h:6379 0 tls"),
        ("rediss://h/#insecure", ": h:6379 0 unverified"),
        ("redis+unix:///run/r@1.sock?db=3&user=u&pass=p", "u:p /run/r@1.sock 3"),
        ("unix:/run/r.sock?password=p", ":p /run/r.sock 0"),
        ("unix://u:p%2F@/run/r.sock?db=1", "u:p/ /run/r.sock 1"),
    ] {
        assert_eq!(read(url), expected, "{url}");
    }
}

fn cause(url: &str) -> String {
    url.parse::<Given>().expect_err(url).to_string()
}

#[test]
fn contradictory_addresses_are_refused_with_their_cause() {
    for (url, expected) in [
        ("redis://h?db=3", "write it in the path"),
        ("redis://h/2?db=0", "another database"),
        ("redis://h?a=b&amp;Database=3", "write it in the path"),
        ("redis://h?db=0&db=x", "another database"),
        ("unix:///r.sock?database=3", "for a socket as ?db="),
        ("redis://h?prefix=shop:", "set the session's prefix"),
        ("redis://h?keyPrefix=shop:", "set the session's prefix"),
        ("redis://h?ssl=true", "rediss://"),
        ("redis://h?tls", "rediss://"),
        ("redis://h?x=1?db=3", "separated by &"),
        ("redis://h?x=1;ssl=true", "separated by &"),
        ("redis://h?ssl_cert_reqs=required", "rediss://"),
        ("rediss://h?ssl=false", "turns TLS off"),
        ("rediss://h?tls_server_name=other", "not supported"),
        ("rediss://h?ssl_ca_certs=/none/ca.pem", "cannot read the file of ssl_ca_certs"),
        ("redis://:a@h?password=b", "two different passwords"),
        ("redis://a:p@h?user=b", "two different users"),
        ("redis://h?user=b", "no password"),
        ("redis://:a@b#c@h", "percent-encoded"),
        ("redis://u:12?c@h", "percent-encoded"),
        ("redis://h,password=p,ssl=True", "rediss://:password@host:port"),
    ] {
        assert!(cause(url).contains(expected), "{url}: {}", cause(url));
        for built in [
            Session::builder(url),
            Session::cluster_builder(["redis://h", url]),
            Session::sentinel_builder([url], "orders"),
            Session::sentinel_builder(["redis://h"], url),
        ] {
            let Err(ConnectError::Config(error)) = built else { panic!("{url}: {built:?}") };
            assert_eq!((error.setting(), error.to_string()), ("address", cause(url)));
        }
    }
}

#[test]
fn parsing_names_the_flaw_of_a_malformed_address() {
    for (url, expected) in [
        (" ", "empty"),
        ("h:7", "must begin with redis://"),
        ("\"redis://h", "quote"),
        ("redis-cli --tls -u redis://h", "rediss:// if the command has --tls"),
        ("redis://:a/b@h", "percent-encoded"),
        ("redis://:%ff@h", "%25"),
        ("redis://::1:7", "brackets"),
        ("redis://:p@", "no host"),
        ("redis://h:70000", "the port must be a number"),
        ("redis://a b", "neither a name nor an IP address"),
        ("redis+cluster://h:7", "cluster_builder"),
        ("redis://h/db1", "database must be a number"),
        ("redis://0.0.0.0", "127.0.0.1"),
        ("redis://h?protocol=4", "resp2 or resp3"),
        ("rediss://h#x", "#insecure"),
        ("redis://h:7,redis://:p@i:7", "one server"),
        ("redis+sentinel://h:7/orders", "sentinel_builder"),
        ("h:7,password=a/b@c,ssl=True", "connection string"),
        ("unix://run/r.sock", "redis+unix:///path"),
    ] {
        assert!(cause(url).contains(expected), "{url}: {}", cause(url));
        assert!(matches!(Session::builder(url), Err(ConnectError::Url)), "{url}");
    }
}

/// A password made of secret words, and of everything that has a meaning in an address. Returns the words too.
fn random_password(random: &mut fastrand::Rng) -> (String, Vec<String>) {
    const SYNTAX: &str =
        "@ @ @ / / ? ? # # : : , ; & = % %2F + [ ] \\ \" ' . ü \t \n :// /0 ?db= &ssl ?protocol=";
    let syntax: Vec<_> = SYNTAX.split(' ').chain([" "]).collect();
    let (mut password, mut words) = (String::new(), Vec::new());
    for _ in 0..random.usize(1..8) {
        let word = match random.u8(..5) {
            0 => format!("zq{}", random.u16(..)),
            1 => random.u16(10_000..60_000).to_string(),
            _ => {
                password += syntax[random.usize(..syntax.len())];
                continue;
            }
        };
        password += &word;
        words.push(word);
    }
    (password, words)
}

/// I19: the address in the settings is the only one that a session looks up, and the one that its errors name.
#[test]
fn no_part_of_a_password_is_printed_or_looked_up() {
    const FORMS: [&str; 12] = [
        "redis://:{}@host:7",
        "rediss://app:{}@host:7/2",
        "redis://app:{}@host:7?client_name=a",
        "redis://{}@host:7",
        "'valkey://:{}@host:7/'",
        "redis://host:7?password={}",
        "host:7,password={},ssl=True",
        "redis://host:7,password={}",
        "app:{}@host:7",
        "redis+sentinel://:{}@host:7/orders",
        "unix:///socket?pass={}",
        "unix://app:{}@/socket",
    ];
    let (mut accepted, mut refused) = (0, 0);
    for seed in 0..1000 {
        let (password, words) = random_password(&mut fastrand::Rng::with_seed(seed));
        for url in FORMS.map(|form| form.replace("{}", &password)) {
            let parsed = url.parse::<Given>();
            let settings = Given::from(&url).into_connection_info();
            let (single, master) = (Session::builder(&url), Given::parse_master(&url));
            let mut printed = format!("{parsed:?} {single:?} {master:?}");
            match settings {
                Ok(settings) => {
                    let address = settings.addr().to_string();
                    assert!(["host:7", "/socket"].contains(&&*address), "seed {seed}: {url:?}");
                    accepted += 1;
                }
                Err(error) => {
                    printed += &format!("{error} {error:?}");
                    refused += 1;
                }
            }
            let leak = words.iter().find(|word| printed.contains(*word));
            assert_eq!(leak, None, "seed {seed}: {url:?}: {printed}");
        }
        let encoded: String = password.bytes().map(|byte| format!("%{byte:02X}")).collect();
        assert_eq!(read(&format!("redis://:{encoded}@h")), format!(":{password} h:6379 0"));
    }
    assert!(accepted > 2000 && refused > 2000, "{accepted} accepted, {refused} refused");
}

async fn refusal(url: &str) -> (ConnectError, String) {
    let builder = Session::builder(url).expect("an address").connect_timeout(TIMEOUT);
    let error = builder.connect().await.expect_err("no session");
    let text = causes(&error).map(|cause| format!("{cause} {cause:?} ")).collect();
    (error, text)
}

/// I19: Redis repeats the arguments of a command that it does not know.
#[tokio::test]
async fn server_cannot_repeat_the_password() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("redis://:hush@{}/", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for mut client in listener.incoming().take(8).flatten() {
            let reply = "-ERR unknown command 'HELLO', with args beginning with: '3' 'AUTH' 'default' 'hush'\r\n";
            let mut request = [0; 1024];
            while let Ok(length @ 1..) = client.read(&mut request) {
                let commands = request[..length].iter().filter(|byte| **byte == b'*').count();
                drop(client.write_all(reply.repeat(commands).as_bytes()));
            }
        }
    });
    let (_, text) = refusal(&url).await;
    assert!(!text.contains("hush") && !text.contains("unreachable"), "{text}");
}

#[tokio::test]
async fn password_is_used_wherever_it_is_written() {
    let server = Server::builder().password("hush").start();
    let by_parameter = session(&format!("redis://{}?password=hush", server.addr())).await;
    mutex(&by_parameter, "a", LockOptions::default())
        .acquire()
        .await
        .unwrap()
        .release()
        .await
        .unwrap();
    let (error, text) = refusal(&format!("redis://hush@{}", server.addr())).await;
    assert!(matches!(error, ConnectError::Connect(it) if it.kind() == BackendErrorKind::Auth));
    assert!(text.contains("redis://:password@host") && !text.contains("hush"), "{text}");
}

#[tokio::test]
async fn name_of_a_master_is_kept_as_it_is() {
    let sentinels = Sentinels::start().await;
    let (sentinel, master) = (&sentinels.sentinels()[0], &sentinels.servers()[0]);
    let port = master.addr().port().to_string();
    for name in ["db@internal", "cache:prod", "Zürich"] {
        run_command(sentinel, &["SENTINEL", "MONITOR", name, "127.0.0.1", &port, "2"]).await;
    }
    for name in ["db@internal", "redis://db%40internal/1", "cache:prod", "Zürich", "orders/1"] {
        let builder = Session::sentinel_builder([sentinel.url()], name).unwrap();
        let opened = builder.connect_timeout(TIMEOUT).connect().await;
        opened.unwrap_or_else(|error| panic!("{name}: {error}"));
    }
}
