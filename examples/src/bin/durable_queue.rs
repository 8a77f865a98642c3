//! A job queue that survives its processes: the jobs of one account run one at a time and in order, through deployments and
//! crashes. Different accounts run side by side.
//!
//! A place in a lock's queue dies with its process, so the order lives in a Redis list for each account. A worker picks
//! the account that has been due the longest, acquires its lock, claims the first job with the fencing token, and runs it.
//! Then the account goes to the back, so a busy one can't starve the others. These invariants hold:
//!
//! - A job stays first in its list until it is committed or moved to the dead letters. Only then can the next one start.
//! - An account with jobs is always in the sorted set `due`. Picking only postpones it, so a crash can't strand it.
//! - The claim counts the attempt, so crashes count too.
//! - A token claims one job, and only the latest claim can finish it, once. So every call is safe to repeat.
//!
//! Delivery is **at least once**. Jobs are as durable as your Redis server, which must not evict keys. A full server
//! stops the workers too, so alert on its memory. To adapt the example, replace `Job`, `run` and the first lines of
//! `COMMIT`.
//!
//! ```toml
//! [dependencies]
//! leasehold = { path = "../leasehold/crates/leasehold", features = ["connection-manager", "fair-lock"] }
//! tokio = { version = "1", features = ["full"] }
//! ```
//!
//! ```sh
//! export REDIS_URL=redis://127.0.0.1/
//! echo 'acme booking-1 100 500' | cargo run -- submit    # a job per line: account, ID, amount, duration in ms
//! cargo run -- work 16                                   # up to 16 jobs at a time; start any number of workers
//! redis-cli lrange example:queue:dead 0 -1               # the dead letters, which you have to remove
//! ```

use std::num::NonZeroUsize;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use leasehold::redis::aio::{ConnectionManager, ConnectionManagerConfig};
use leasehold::redis::io::tcp::TcpSettings;
use leasehold::redis::{
    Client, FromRedisValue, IntoConnectionInfo, RedisResult, RetryMethod, Script, ScriptInvocation,
};
use leasehold::{FairLock, FairLockGuard, FencingToken, LockOptions, Session};
use tokio::io::{AsyncBufReadExt, BufReader, stdin};
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

type Error = Box<dyn std::error::Error + Send + Sync>;

const PREFIX: &str = "example:queue";
const MAX_ACCOUNT_BYTES: usize = 128;
const MAX_JOBS_PER_ACCOUNT: u32 = 10_000;
/// While the list is full, a job that belongs there blocks its account.
const MAX_DEAD_LETTERS: u32 = 10_000;
const MAX_ATTEMPTS: u32 = 5;
/// The backoff doubles with each attempt. Choose it and `MAX_ATTEMPTS` to outlast an outage of the services that you call.
const MIN_BACKOFF: Duration = Duration::from_millis(500);
const JOB_TIMEOUT: Duration = Duration::from_secs(20);
/// Longer than a job, and shorter than the 30 s that Kubernetes allows after SIGTERM.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(25);
/// How long a crashed worker blocks its accounts.
const LEASE: Duration = Duration::from_secs(10);
/// A picked account is due again after this time, in case its worker has crashed.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_TIMEOUT: Duration = Duration::from_secs(10);
/// How long Redis remembers the ID of a submitted job, and the fence of an idle account.
const RETENTION: Duration = Duration::from_secs(3600);

#[tokio::main]
async fn main() -> Result<(), Error> {
    let url = std::env::var("REDIS_URL").map_err(|_| "REDIS_URL is not set")?;
    let store = Store::open(&url)?;
    let arguments: Vec<_> = std::env::args().skip(1).collect();
    match &arguments[..] {
        [command] if command == "submit" => submit(&store).await,
        [command, slots] if command == "work" => {
            work(&url, store, slots.parse().map_err(|_| "the number of jobs must be 1 or more")?)
                .await
        }
        _ => Err("usage: submit < JOBS, or work JOBS_AT_A_TIME".into()),
    }
}

/// A booking.
struct Job<'a> {
    account: &'a str,
    /// Unique within the account.
    id: &'a str,
    amount: i64,
    duration: Duration,
}

impl<'a> Job<'a> {
    fn parse(line: &'a [u8]) -> Result<Self, Error> {
        let fields: Vec<_> = str::from_utf8(line)?.split_whitespace().collect();
        let [account, id, amount, millis] = fields[..] else {
            return Err("expected ACCOUNT ID AMOUNT MILLISECONDS".into());
        };
        if account.len() > MAX_ACCOUNT_BYTES {
            return Err(format!("the account is longer than {MAX_ACCOUNT_BYTES} bytes").into());
        }
        let duration = Duration::from_millis(millis.parse()?);
        Ok(Self { account, id, amount: amount.parse()?, duration })
    }
}

/// Stands for your work, and returns the new balance. It can run again, even beside a later job if its process was frozen.
/// So pass the token to your database, and the job's ID as an idempotency key.
async fn run(store: &Store, job: &Job<'_>, token: FencingToken) -> Result<i64, Error> {
    let balance = store.balance(job.account).await?;
    println!("started {} {} with balance {balance} under token {token}", job.account, job.id);
    sleep(job.duration).await;
    let balance = balance.checked_add(job.amount).ok_or("the amount is too large")?;
    if balance < 0 { Err("insufficient funds".into()) } else { Ok(balance) }
}

/// Stops at the first error, so that no job overtakes the failed one. Within `RETENTION`, you can submit the same input
/// again, because known IDs are skipped. Later, start at the line that failed.
async fn submit(store: &Store) -> Result<(), Error> {
    let mut lines = BufReader::new(stdin()).split(b'\n');
    let mut number = 0_u64;
    while let Some(line) = lines.next_segment().await? {
        number += 1;
        let line = line.trim_ascii();
        if line.is_empty() {
            continue;
        }
        store.submit(line).await.map_err(|error| format!("line {number}: {error}"))?;
    }
    Ok(())
}

/// Runs jobs until Ctrl-C or SIGTERM, and then finishes those that have started.
async fn work(url: &str, store: Store, slots: NonZeroUsize) -> Result<(), Error> {
    let mut terminated = signal(SignalKind::terminate())?;
    let mut interrupted = signal(SignalKind::interrupt())?;
    let session = Session::builder(url)?.connect_lazy()?;
    let worker = Arc::new(Worker { session, store, suspect_slot: Default::default() });
    println!("working on up to {slots} jobs at a time");
    let mut turns = JoinSet::new();
    tokio::select! {
        () = worker.dispatch(&mut turns, slots.get()) => {}
        _ = terminated.recv() => {}
        _ = interrupted.recv() => {}
    }
    // The turns keep running, and the session renews their locks until they are released.
    Ok(worker.session.drain(DRAIN_TIMEOUT).await?)
}

struct Worker {
    session: Session,
    store: Store,
    /// A job that crashes its process also uses up the attempts of the jobs beside it. So a worker runs only one suspect
    /// at a time, and the innocent ones finish.
    suspect_slot: tokio::sync::Mutex<()>,
}

impl Worker {
    /// Picks an account for each free slot, forever. The backlog stays in Redis.
    async fn dispatch(self: &Arc<Self>, turns: &mut JoinSet<()>, slots: usize) {
        loop {
            // A turn that panics drops its guard, and counts as a crash.
            while turns.try_join_next().is_some() {}
            let accounts = self.store.pick(slots - turns.len()).await.unwrap_or_else(|error| {
                println!("looking for work failed: {error}");
                Vec::new()
            });
            for account in accounts {
                let worker = Arc::clone(self);
                turns.spawn(async move {
                    if let Err(error) = worker.take_turn(&account).await {
                        println!("postponed {account}: {error}");
                    }
                });
            }
            let has_free_slot = turns.len() < slots;
            tokio::select! {
                Some(_) = turns.join_next() => {}
                () = sleep(POLL_INTERVAL), if has_free_slot => {}
            }
        }
    }

    /// Runs at most one job. After an early return, the account is due again within `RECHECK_INTERVAL`.
    async fn take_turn(&self, account: &str) -> Result<(), Error> {
        let options = LockOptions::default().lease(LEASE);
        let lock = FairLock::with_options(&self.session, format!("{PREFIX}:{account}"), options)?;
        let Some(guard) = lock.try_acquire().await? else { return Ok(()) };

        let mut suspect_slot = None;
        loop {
            match self.store.claim(account, guard.fencing_token(), suspect_slot.is_some()).await? {
                Claim::Job(line) => break self.attempt(account, &line, &guard).await?,
                Claim::Dead => break println!("moved a job of {account} to the dead letters"),
                Claim::Idle => break,
                Claim::Suspect => match self.suspect_slot.try_lock() {
                    Ok(slot) => suspect_slot = Some(slot),
                    Err(_) => return Ok(guard.release().await?),
                },
            }
        }
        // Release first, so that the next worker finds the lock free.
        guard.release().await?;
        Ok(self.store.reschedule(account).await?)
    }

    async fn attempt(
        &self,
        account: &str,
        line: &[u8],
        guard: &FairLockGuard,
    ) -> Result<(), Error> {
        let token = guard.fencing_token();
        let job = match Job::parse(line) {
            Ok(job) => job,
            Err(error) => return Ok(self.store.fail(account, token, line, &error, 1).await?),
        };
        let outcome = guard.while_held(timeout(JOB_TIMEOUT, run(&self.store, &job, token))).await?;
        match outcome.unwrap_or_else(|_| Err("timed out".into())) {
            Ok(balance) => {
                self.store.commit(account, token, line, balance).await?;
                println!("committed {account} {}", job.id);
            }
            Err(error) => {
                println!("failed {account} {}: {error}", job.id);
                self.store.fail(account, token, line, &error, MAX_ATTEMPTS).await?;
            }
        }
        Ok(())
    }
}

enum Claim {
    Job(Vec<u8>),
    /// The first job was moved to the dead letters.
    Dead,
    /// The account has no job, or its first job is backing off.
    Idle,
    /// A retry of the first job was interrupted. Claiming it needs the suspect slot.
    Suspect,
}

/// The queue in Redis. Each method is one script.
struct Store(ConnectionManager);

impl Store {
    fn open(url: &str) -> RedisResult<Self> {
        let tcp = TcpSettings::default().set_nodelay(true);
        // The manager replaces only a broken connection, so a server that has vanished must break it.
        #[cfg(target_os = "linux")]
        let tcp = tcp.set_user_timeout(RETRY_TIMEOUT);
        let client = Client::open(url.into_connection_info()?.set_tcp_settings(tcp))?;
        let config = ConnectionManagerConfig::new()
            .set_number_of_retries(0)
            .set_response_timeout(Some(RESPONSE_TIMEOUT));
        ConnectionManager::new_lazy_with_config(client, config).map(Self)
    }

    async fn submit(&self, line: &[u8]) -> Result<(), Error> {
        let Job { account, id, .. } = Job::parse(line)?;
        let mut call = prepare(&SUBMIT, account);
        call.key(format!("{PREFIX}:seen:{account} {id}"));
        Ok(self.send(call.arg(line).arg(MAX_JOBS_PER_ACCOUNT).arg(RETENTION.as_secs())).await?)
    }

    async fn pick(&self, count: usize) -> RedisResult<Vec<String>> {
        let mut call = PICK.key(format!("{PREFIX}:due"));
        self.send(call.arg(count).arg(RECHECK_INTERVAL.as_micros())).await
    }

    async fn claim(
        &self,
        account: &str,
        token: FencingToken,
        has_suspect_slot: bool,
    ) -> Result<Claim, Error> {
        let mut call = prepare(&CLAIM, account);
        call.key(format!("{PREFIX}:dead"));
        call.arg(token.get()).arg(has_suspect_slot).arg(MAX_ATTEMPTS).arg(MAX_DEAD_LETTERS);
        let (status, line): (String, Vec<u8>) = self.send(&call).await?;
        match status.as_str() {
            "job" => Ok(Claim::Job(line)),
            "dead" => Ok(Claim::Dead),
            "idle" => Ok(Claim::Idle),
            "suspect" => Ok(Claim::Suspect),
            _ => Err(format!("unexpected reply to a claim: {status}").into()),
        }
    }

    async fn balance(&self, account: &str) -> RedisResult<i64> {
        self.send(&BALANCE.key(format!("{PREFIX}:balances:{account}"))).await
    }

    async fn commit(
        &self,
        account: &str,
        token: FencingToken,
        line: &[u8],
        balance: i64,
    ) -> RedisResult<()> {
        let mut call = prepare(&COMMIT, account);
        call.key(format!("{PREFIX}:balances:{account}"));
        self.send(call.arg(token.get()).arg(line).arg(balance)).await
    }

    async fn fail(
        &self,
        account: &str,
        token: FencingToken,
        line: &[u8],
        error: &Error,
        max_attempts: u32,
    ) -> RedisResult<()> {
        let mut call = prepare(&FAIL, account);
        call.arg(token.get()).arg(line).arg(error.to_string());
        self.send(call.arg(max_attempts).arg(MIN_BACKOFF.as_micros())).await
    }

    async fn reschedule(&self, account: &str) -> RedisResult<()> {
        self.send(prepare(&RESCHEDULE, account).arg(RETENTION.as_secs())).await
    }

    /// Repeats the call while Redis is unreachable or loading, for up to `RETRY_TIMEOUT`.
    async fn send<T: FromRedisValue>(&self, call: &ScriptInvocation<'_>) -> RedisResult<T> {
        let deadline = Instant::now() + RETRY_TIMEOUT;
        loop {
            let error = match call.invoke_async(&mut self.0.clone()).await {
                Ok(reply) => return Ok(reply),
                Err(error) => error,
            };
            if matches!(error.retry_method(), RetryMethod::NoRetry) || Instant::now() >= deadline {
                return Err(error);
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// Begins a call with the keys and the argument that `ACCOUNT` reads.
fn prepare<'a>(script: &'a Script, account: &str) -> ScriptInvocation<'a> {
    let mut call = script.key(format!("{PREFIX}:due"));
    call.key(format!("{PREFIX}:jobs:{account}")).key(format!("{PREFIX}:fence:{account}"));
    call.arg(account);
    call
}

/// Joins pieces of Lua to a script, on first use.
macro_rules! script {
    ($($piece:expr),+) => { LazyLock::new(|| Script::new(&[$($piece),+].join("\n"))) };
}

/// All times are microseconds of the server's clock.
const CLOCK: &str = "
    local time = redis.call('TIME')
    local now = time[1] * 1000000 + time[2]";

/// The fence is a hash that describes the latest claim: its `token`, its `state` (running, failed, exhausted or removed),
/// and its `job`, with that job's `attempts`, last `error` and `retry_at`.
const ACCOUNT: &str = "local due, jobs, fence, account = KEYS[1], KEYS[2], KEYS[3], ARGV[1]";

/// Lets only the latest claim finish its job. A repeated call returns here.
const CHECK_FENCE: &str = "
    local token, job = ARGV[2], ARGV[3]
    if redis.call('HGET', fence, 'token') ~= token then return redis.error_reply('STALE the claim was superseded') end
    if redis.call('HGET', fence, 'state') ~= 'running' then return end
    if redis.call('LINDEX', jobs, 0) ~= job then return redis.error_reply('STALE the job was removed') end";

static SUBMIT: LazyLock<Script> = script! { CLOCK, ACCOUNT, "
    local seen, job, max_jobs, retention = KEYS[4], ARGV[2], tonumber(ARGV[3]), ARGV[4]
    if redis.call('EXISTS', seen) == 1 then return end
    if redis.call('LLEN', jobs) >= max_jobs then return redis.error_reply('FULL the account has too many jobs') end
    redis.call('ZADD', due, 'NX', now, account)
    redis.call('RPUSH', jobs, job)
    redis.call('SET', seen, 1, 'EX', retention)"
};

static PICK: LazyLock<Script> = script! { CLOCK, "
    local due, count, recheck = KEYS[1], ARGV[1], ARGV[2]
    local accounts = redis.call('ZRANGE', due, '-inf', now, 'BYSCORE', 'LIMIT', 0, count)
    for _, account in ipairs(accounts) do redis.call('ZADD', due, now + recheck, account) end
    return accounts"
};

static CLAIM: LazyLock<Script> = script! { CLOCK, ACCOUNT, "
    local dead, token, has_suspect_slot = KEYS[4], ARGV[2], ARGV[3] == '1'
    local max_attempts, max_dead = tonumber(ARGV[4]), tonumber(ARGV[5])
    local last_token, state, last_job, attempts, last_error, retry_at =
      unpack(redis.call('HMGET', fence, 'token', 'state', 'job', 'attempts', 'error', 'retry_at'))
    if token == last_token and state == 'running' then return {'job', last_job} end -- a repeated call
    if tonumber(token) <= tonumber(last_token or 0) then return redis.error_reply('STALE the token is too old') end

    local job = redis.call('LINDEX', jobs, 0)
    if not job then return {'idle', ''} end
    if job ~= last_job then
      attempts = 0
    elseif state == 'exhausted' or tonumber(attempts) >= max_attempts then
      if redis.call('LLEN', dead) >= max_dead then return redis.error_reply('FULL too many dead letters') end
      redis.call('RPUSH', dead, cjson.encode({account = account, job = job, error = last_error}))
      redis.call('LPOP', jobs)
      redis.call('DEL', fence)
      redis.call('HSET', fence, 'token', token, 'state', 'removed')
      return {'dead', ''}
    elseif state == 'failed' and now < tonumber(retry_at) then
      return {'idle', ''}
    elseif state == 'running' and tonumber(attempts) > 1 and not has_suspect_slot then
      return {'suspect', ''}
    end
    redis.call('HSET', fence, 'token', token, 'state', 'running', 'job', job, 'attempts', attempts + 1,
      'error', 'interrupted', 'retry_at', 0)
    redis.call('PERSIST', fence)
    return {'job', job}"
};

static BALANCE: LazyLock<Script> = script! { "return redis.call('LINDEX', KEYS[1], -1) or 0" };

static COMMIT: LazyLock<Script> = script! { ACCOUNT, CHECK_FENCE, "
    -- Your writes take effect exactly once here. They come first, because a script that fails is not rolled back.
    local balances, balance = KEYS[4], ARGV[4]
    redis.call('RPUSH', balances, balance)
    redis.call('LTRIM', balances, -1000, -1)

    redis.call('LPOP', jobs)
    redis.call('DEL', fence)
    redis.call('HSET', fence, 'token', token, 'state', 'removed')"
};

/// Leaves the job in place. The next claim retries it, or moves it to the dead letters if it is exhausted.
static FAIL: LazyLock<Script> = script! { CLOCK, ACCOUNT, CHECK_FENCE, "
    local message, max_attempts, min_backoff = ARGV[4], tonumber(ARGV[5]), ARGV[6]
    local attempts = tonumber(redis.call('HGET', fence, 'attempts'))
    if attempts >= max_attempts then
      redis.call('HSET', fence, 'state', 'exhausted', 'error', message)
    else
      redis.call('HSET', fence, 'state', 'failed', 'error', message, 'retry_at', now + min_backoff * 2 ^ (attempts - 1))
    end"
};

/// Sends the account to the back, or removes it if it has no jobs. This is right at any time, so it needs no fence.
static RESCHEDULE: LazyLock<Script> = script! { CLOCK, ACCOUNT, "
    local retention = ARGV[2]
    if redis.call('EXISTS', jobs) == 1 then
      redis.call('ZADD', due, math.max(now, redis.call('HGET', fence, 'retry_at') or 0), account)
    else
      redis.call('ZREM', due, account)
      redis.call('EXPIRE', fence, retention)
    end"
};
