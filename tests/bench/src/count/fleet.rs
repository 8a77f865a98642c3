//! The calls of 200 sessions that share a limit of 20, or a mutex. They are sent one by one over a bare connection, because
//! real sessions would add their checks and heartbeats. So only the instructions of Redis mean anything.

use std::time::Duration;

use leasehold_lua::semaphore::{LOWEST, VERBS, set_limit};
use leasehold_lua::wire::acquisition_id;
use leasehold_lua::{Acquisition, Call, Keys, Mode, ObjectName, Share, Terms, Verbs, mutex};
use redis::aio::MultiplexedConnection;
use redis::{Client, Script, Value};

use super::steps::{SLICES, end_slice};
use crate::server::connect;

pub const IN_SLICE: usize = 100;

const SESSIONS: usize = 200;
const LIMIT: u32 = 20;
const LEASE_MS: u64 = 900_000;
const TERMS: Terms =
    Terms { wait_ms: LEASE_MS, check_ms: 1000, grant_ms: 600_000, fence_ms: 3_600_000, floor: 0 };
const WAIT: Mode = Mode::Wait { max_waiters: None };

/// The first numbers of the replies.
const QUEUED: u8 = 0;
const TAKEN: u8 = 1;
const BUSY: u8 = 2;
const QUEUE_FULL: u8 = 3;

/// A minimal semaphore: it has leases, but no queue, weights, owners or idempotence.
const ZCARD: &str = "
    local time = redis.call('TIME')
    local now = time[1] * 1000 + math.floor(time[2] / 1000)
    redis.call('ZREMRANGEBYSCORE', KEYS[1], '-inf', now)
    if redis.call('ZCARD', KEYS[1]) >= ARGV[2] + 0 then return 0 end
    redis.call('ZADD', KEYS[1], now + 900000, ARGV[1])
    redis.call('PEXPIRE', KEYS[1], '900000')
    return 1";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Case {
    Try,
    MutexTry,
    MaxWaiters(u32),
    LowestFree,
    LowestTry,
    JoinAfterSetLimit,
    ZcardRefusal,
    ZcardFree,
}

/// Runs all slices. Returns how many scripts were sent for each call.
pub async fn run(case: Case, url: &str) -> f64 {
    let mut inboxes = Client::open(url).expect("a URL").get_async_pubsub().await.expect("a server");
    for session in 0..SESSIONS {
        inboxes.subscribe(inbox(session)).await.expect("a subscription");
    }
    let is_lowest = matches!(case, Case::LowestFree | Case::LowestTry);
    let verbs = match case {
        Case::MutexTry => &mutex::VERBS,
        _ if is_lowest => &LOWEST,
        _ => &VERBS,
    };
    let mut fleet = Fleet {
        redis: connect(url).await,
        keys: Keys::new(ObjectName {
            prefix: b"",
            kind: verbs.kind,
            group: None,
            name: b"reports",
        }),
        verbs,
        // Free permits are not released, so that only acquires count.
        limit: if matches!(case, Case::LowestFree | Case::ZcardFree) { 9999 } else { LIMIT },
        calls: 0,
    };
    fleet.prepare(case).await;
    for slice in 0..=SLICES {
        for _ in 0..IN_SLICE {
            fleet.step(case).await;
        }
        if slice == 0 && is_lowest {
            // The list of processes is in its steady state after its first review.
            tokio::time::sleep(Duration::from_secs(10)).await;
            fleet.step(case).await;
        }
        end_slice(&mut fleet.redis).await;
    }
    1.0
}

fn inbox(session: usize) -> String {
    format!("lh1:inbox:{:032x}", fastrand::Rng::with_seed(session as u64).u128(..))
}

struct Fleet {
    redis: MultiplexedConnection,
    keys: Keys,
    verbs: &'static Verbs,
    limit: u32,
    calls: usize,
}

impl Fleet {
    async fn prepare(&mut self, case: Case) {
        if case == Case::MutexTry {
            return self.acquire(WAIT, TAKEN).await;
        }
        if case == Case::JoinAfterSetLimit {
            self.send(set_limit(&self.keys, LIMIT, TERMS)).await;
            self.limit = 25;
        }
        for _ in 0..LIMIT {
            self.acquire(WAIT, TAKEN).await;
            assert!(self.acquire_minimal().await);
        }
        for _ in 0..if let Case::MaxWaiters(count) = case { count } else { 0 } {
            self.acquire(WAIT, QUEUED).await;
        }
    }

    async fn step(&mut self, case: Case) {
        match case {
            Case::Try | Case::MutexTry | Case::LowestTry => self.acquire(Mode::Try, BUSY).await,
            Case::MaxWaiters(most) => {
                self.acquire(Mode::Wait { max_waiters: Some(most) }, QUEUE_FULL).await
            }
            Case::LowestFree => self.acquire(WAIT, TAKEN).await,
            Case::JoinAfterSetLimit => self.acquire(WAIT, QUEUED).await,
            Case::ZcardRefusal => assert!(!self.acquire_minimal().await),
            Case::ZcardFree => assert!(self.acquire_minimal().await),
        }
    }

    async fn acquire(&mut self, mode: Mode, expected: u8) {
        self.calls += 1;
        let limit = (self.verbs.kind == VERBS.kind).then_some(self.limit);
        let share = if limit.is_some() { Share::Weight(1) } else { Share::Exclusive };
        let owner = &format!("{:032x}", fastrand::u128(..));
        let id = &acquisition_id(owner, LEASE_MS, share, inbox(self.calls % SESSIONS).as_bytes());
        let note = format!("{}|{}|4711|api-7d9c6b5f4-x2x9q|", &owner[..16], &owner[16..]);
        let acquisition = Acquisition { id, owner, note: note.as_bytes(), lease_ms: LEASE_MS };
        let call = self.verbs.acquire(&self.keys, limit, acquisition, mode, TERMS);
        match self.send(call).await {
            Value::BulkString(text) => assert_eq!(text[0], b'0' + expected),
            Value::Array(items) => assert_eq!(items[0], Value::Int(expected.into())),
            other => panic!("{other:?}"),
        }
    }

    async fn acquire_minimal(&mut self) -> bool {
        let arguments = (format!("{:032x}", fastrand::u128(..)), self.limit);
        Script::new(ZCARD)
            .key("minimal")
            .arg(arguments)
            .invoke_async(&mut self.redis)
            .await
            .expect("a reply")
    }

    async fn send(&mut self, call: Call) -> Value {
        let mut command = redis::cmd("EVALSHA");
        command
            .arg(call.script.hash(|source| Script::new(source).get_hash().into()))
            .arg(call.keys.len());
        command.arg(Vec::from_iter(call.keys.iter().chain(call.args.iter())));
        if self.calls <= 1 {
            Script::new(call.script.source()).load_async(&mut self.redis).await.expect("a hash");
        }
        command.query_async(&mut self.redis).await.expect("a reply")
    }
}
