//! The first process. It acquires each lock, hands it over to the second process, and finds out where its keys are.

use std::fmt;
use std::time::{Duration, Instant};

use leasehold::Session;
use leasehold_examples::Failure;
use leasehold_examples::board::Board;
use leasehold_examples::crew::Crew;

use crate::WAITER;
use crate::cluster::{Cluster, Key};
use crate::objects::{self, Object, Role};

/// How often to look for new keys.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// How long a single step may take.
const STEP_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) struct Tour<'a> {
    crew: &'a mut Crew,
    cluster: &'a Cluster,
    session: &'a Session,
    board: Board,
    waiter: usize,
    /// How many locks were granted to the waiter by a message so far.
    pushed: u64,
    /// The keys of the previous stops.
    known: Vec<Key>,
}

/// The result for one primitive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Stop {
    pub(crate) object: Object,
    /// All keys of the lock while one process holds it and the other waits.
    pub(crate) keys: Vec<Key>,
    /// How many scripts it took to acquire the free lock, or to arm the latch.
    pub(crate) scripts: u64,
    /// The fencing tokens of the first process, and of the second.
    pub(crate) tokens: [Vec<u64>; 2],
    /// How many locks were granted to the waiter by a message.
    pub(crate) pushed: u64,
    /// How long after the release the waiter reported that it has the lock, or that the latch is open.
    pub(crate) handed_over: Duration,
}

impl<'a> Tour<'a> {
    pub(crate) fn start(
        crew: &'a mut Crew,
        cluster: &'a Cluster,
        session: &'a Session,
    ) -> Result<Self, Failure> {
        // One address is enough, because the session finds the other nodes.
        let waiter = crew.start([WAITER, &cluster.urls()[0]])?;
        let board = Board::new([("tour", Object::ALL.len())]);
        Ok(Self { crew, cluster, session, board, waiter, pushed: 0, known: Vec::new() })
    }

    pub(crate) async fn run(mut self) -> Result<Vec<Stop>, Failure> {
        // A session runs scripts while it opens, and those must not be counted.
        self.expect_line("ready").await?;
        let mut stops = Vec::new();
        for object in Object::ALL {
            self.board.set_status(0, object.name());
            let at_stop = async {
                if object == Object::Latch {
                    self.open_latch().await
                } else {
                    self.hand_over(object).await
                }
            };
            let stop = tokio::time::timeout(STEP_TIMEOUT, Box::pin(at_stop)).await;
            let stop = stop
                .map_err(|_| format!("{}: not finished after {STEP_TIMEOUT:?}", object.name()))??;
            self.board.print(stop.to_string())?;
            stops.push(stop);
            self.board.set_progress(0, stops.len());
        }
        Ok(stops)
    }

    async fn hand_over(&mut self, object: Object) -> Result<Stop, Failure> {
        let before = self.cluster.scripts().await?;
        let held = object.acquire(self.session, Role::Holder).await?;
        let scripts = self.cluster.scripts().await? - before;
        self.crew.send(self.waiter, object.name()).await?;
        let keys = self.keys_with(":queue").await?;

        let (tokens, released) = (held.tokens(), Instant::now());
        held.release().await?;
        let line = self.expect_line("held").await?;
        let handed_over = released.elapsed();
        let [pushed, theirs @ ..] = line.as_slice() else { return Err("missing number".into()) };
        let before = std::mem::replace(&mut self.pushed, *pushed);
        self.crew.send(self.waiter, "release").await?;
        self.expect_line("released").await?;
        let tokens = [tokens, theirs.to_vec()];
        Ok(Stop { object, keys, scripts, tokens, pushed: pushed - before, handed_over })
    }

    async fn open_latch(&mut self) -> Result<Stop, Failure> {
        let latch = objects::latch(self.session)?;
        let before = self.cluster.scripts().await?;
        latch.arm(1).await?;
        let scripts = self.cluster.scripts().await? - before;
        self.crew.send(self.waiter, Object::Latch.name()).await?;
        let keys = self.keys_with(":waiters").await?;
        let counted = Instant::now();
        latch.count_down().await?;
        self.expect_line("opened").await?;
        let (handed_over, tokens) = (counted.elapsed(), [Vec::new(), Vec::new()]);
        Ok(Stop { object: Object::Latch, keys, scripts, tokens, pushed: 0, handed_over })
    }

    /// The new keys, as soon as one of them ends with `ending`, which shows that somebody waits. Keys that end with
    /// `:gone` are marks from earlier stops.
    async fn keys_with(&mut self, ending: &str) -> Result<Vec<Key>, Failure> {
        loop {
            let keys = self.cluster.keys().await?.into_iter().map(|(key, _)| key);
            let is_new = |key: &Key| !self.known.contains(key) && !key.name.ends_with(":gone");
            let keys: Vec<_> = keys.filter(is_new).collect();
            if keys.iter().any(|key| key.name.ends_with(ending)) {
                self.known.extend(keys.clone());
                return Ok(keys);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits for the waiter's next line, which must begin with `word`, and returns the numbers after it.
    async fn expect_line(&mut self, word: &str) -> Result<Vec<u64>, Failure> {
        let (_, line) = self.crew.next_line().await?;
        let mut words = line.split(' ').filter(|word| !word.is_empty());
        if words.next() != Some(word) {
            return Err(format!("unexpected line from the waiter: {line}").into());
        }
        Ok(words.map(str::parse).collect::<Result<_, _>>()?)
    }
}

impl Stop {
    /// The main key of each lock. Its other keys begin with the same name.
    pub(crate) fn main_keys(&self) -> Vec<&Key> {
        let mut shortest: Vec<&Key> = Vec::new();
        for key in &self.keys {
            let is_beside = shortest.iter().any(|other| key.name.starts_with(&other.name));
            if !is_beside {
                shortest.push(key);
            }
        }
        shortest
    }
}

impl fmt::Display for Stop {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { object, scripts, tokens: [ours, theirs], pushed, handed_over, .. } = self;
        let ms = handed_over.as_secs_f64() * 1e3;
        writeln!(f, "{}", object.name())?;
        for key in self.main_keys() {
            writeln!(f, "  {key}")?;
        }
        let scripts =
            if *scripts == 1 { "1 script".to_owned() } else { format!("{scripts} scripts") };
        if *object == Object::Latch {
            return writeln!(
                f,
                "  armed by {scripts}; the second process continues {ms:.1} ms after the count-down"
            );
        }
        writeln!(f, "  acquired by {scripts}{}", with_tokens(ours))?;
        writeln!(
            f,
            "  released; {ms:.1} ms later, the second process has it by {pushed} message{}{}",
            if *pushed == 1 { "" } else { "s" },
            with_tokens(theirs)
        )
    }
}

fn with_tokens(tokens: &[u64]) -> String {
    let tokens: Vec<_> = tokens.iter().map(u64::to_string).collect();
    match tokens.as_slice() {
        [] => String::new(),
        [token] => format!(", with token {token}"),
        tokens => format!(", with tokens {}", tokens.join(" and ")),
    }
}
