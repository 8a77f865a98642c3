//! The marker of a quarantine. The suite `topology` changes the history of real servers.

use leasehold_lua::quarantine::{self, Marker, Past, Unfit};
use redis::cmd;

use crate::server::{InMemory, Redis, evaluate, reply};
use crate::story::START_US;

const KEY: &[u8] = b"lh1:quarantine";

fn read(server: &mut impl Redis, servers: u32, lease_ms: u64) -> Result<Marker, Unfit> {
    let call = quarantine::read(KEY, servers, lease_ms);
    server.ask(cmd("SCRIPT").arg("LOAD").arg(call.script.source())).expect("a reply");
    let answer = server.ask(&evaluate(&call)).expect("a reply");
    Marker::decode(&reply(&answer.reply).expect("no error")).expect("a marker")
}

/// Each server has a history of its own, so two can agree only on their refusals.
pub(crate) fn play_refusals(server: &mut impl Redis) {
    server.ask(&cmd("FLUSHALL")).expect("a reply");
    assert_eq!(read(server, 0, 500), Err(Unfit::Crowded(0)));
    server.ask(cmd("HSET").arg(KEY).arg(&["servers", "3", "lease", "500"])).expect("a reply");
    for (servers, lease_ms) in [(1, 500), (3, 501)] {
        assert_eq!(read(server, servers, lease_ms), Err(Unfit::OtherNumbers(3, 500)));
    }
}

#[test]
fn marker_keeps_its_beginning_unless_that_is_in_the_future() {
    let mut server = InMemory::start(&[]);
    for (now_us, since_us) in [(10, 10), (500, 10), (20, 10), (5, 5), (500, 5)] {
        server.set_time(START_US + now_us);
        assert_eq!(
            read(&mut server, 1, 500).map(|marker| marker.since_us),
            Ok(START_US + since_us)
        );
    }
}

#[test]
fn server_that_hides_a_field_gets_no_marker() {
    for field in [
        "role",
        "run_id",
        "master_replid",
        "evicted_keys",
        "sync_full",
        "sync_partial_ok",
        "connected_slaves",
    ] {
        let hiding =
            format!("info = string.gsub(info, '{field}:', 'hidden:')\nlocal function field(");
        let mut server = InMemory::start(&[("local function field(", &hiding)]);
        assert_eq!(read(&mut server, 1, 500), Err(Unfit::Hidden(field.into())));
    }
}

#[test]
fn replica_with_a_dead_link_counts_once() {
    for (ports, counted) in [([1, 2, 1], Ok(2)), ([1, 2, 3], Err(Unfit::Crowded(3)))] {
        let lines = ports
            .map(|port| format!("\\nslave{port}:ip=127.0.0.1,port={port},state=online"))
            .concat();
        let listing =
            format!("info = '\\nconnected_slaves:3{lines}\\n' .. info\nlocal function field(");
        let mut server = InMemory::start(&[("local function field(", &listing)]);
        assert_eq!(read(&mut server, 3, 500).map(|marker| marker.replicas), counted);
    }
}

#[test]
fn only_replicas_in_service_count() {
    for (link, counted) in [
        ("port=2,state=online,offset=9,lag=2", 2),
        ("port=2,state=online,offset=0,lag=0,type=replica", 2),
        ("port=2,state=online,offset=9,lag=3", 1),
        ("port=2,state=wait_bgsave,offset=0,lag=0", 1),
        ("port=0,state=online,offset=0,lag=0", 1),
        // `WAIT` counts a tool that acknowledges.
        ("port=0,state=online,offset=9,lag=0", 2),
        // A dead link does not hide the live one with its address.
        ("port=1,state=online,offset=9,lag=30", 1),
    ] {
        let lines =
            format!("\\nslave0:ip=a,{link}\\r\\nslave1:ip=a,port=1,state=online,offset=9,lag=0");
        let listing =
            format!("info = '\\nconnected_slaves:2{lines}\\r\\n' .. info\nlocal function field(");
        let mut server = InMemory::start(&[("local function field(", &listing)]);
        assert_eq!(read(&mut server, 3, 500).map(|marker| marker.replicas), Ok(counted), "{link}");
    }
}

/// A stored marker may have only these four fields.
#[test]
fn marker_of_an_earlier_release_stays_as_it_is() {
    let mut server = InMemory::start(&[]);
    server.set_time(START_US + 10);
    let (zeros, since) = ("0".repeat(40), START_US.to_string());
    let history = format!("master {zeros} {zeros} 0 0 0 ");
    let fields = ["history", &history, "since", &since, "servers", "1", "lease", "500"];
    server.ask(cmd("HSET").arg(KEY).arg(&fields)).expect("a reply");
    assert_eq!(read(&mut server, 1, 500).map(|marker| marker.since_us), Ok(START_US));
    let answer = server.ask(&evaluate(&quarantine::read(KEY, 1, 500))).expect("a reply");
    let past = Past::decode(&reply(&answer.reply).expect("no error")).expect("a marker");
    assert_eq!((past.cause, past.first_us), (None, START_US));
}
