//! The acquires of one connection that wait in the process, and which call is sent next.
//!
//! PROTOCOL.md has the rules, under "Overload". Each lock has a *line*, which is divided into classes of equal acquires.
//! This is a pure state machine: events go in and [steps](Step) come out, and `ops/backlog` runs those.

mod class;

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use self::class::Class;
pub(crate) use self::class::{Shares, Verdict};

/// How many calls of a line are unanswered at a time. A release waits behind them on the connection.
pub(crate) const FOR_A_LOCK: usize = 128;

/// The same for all lines together, so one lock never takes all of them.
const FOR_A_CONNECTION: usize = 2 * FOR_A_LOCK;

/// While answers are late, that bound sinks as far as this. With fewer, a busy process could not keep a limit in use.
/// Only while cancellations wait does it sink to half of that, because new waiters would queue behind dead ones.
const AT_LEAST: usize = FOR_A_CONNECTION / 8;

/// An answer is late if it takes this much longer than the fastest has. The server is slow, or busy with other sessions.
const LATE: Duration = Duration::from_millis(25);

/// If answers stay late at the lowest bound, the server may have moved away. So each one raises the fastest time by this.
const DRIFT: Duration = Duration::from_micros(5);

/// Waiters give up in numbers if this many equal ones do within a period.
const MANY: usize = 16;

/// If a line has this many classes, further kinds of acquires share nothing. Each event looks at all of them.
const MOST_CLASSES: usize = 16;

type Lock = Arc<[u8]>;

/// A waiter, a call or a timer.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Item {
    lock: Lock,
    class: usize,
    /// No other item has it, and later ones have higher numbers.
    pub(crate) number: u64,
}

/// What has to be done next.
#[derive(Debug, PartialEq)]
pub(crate) enum Step {
    /// Send the call of this waiter, which has left the line. Report its [answer](Lines::answered).
    Send { call: Item, waiter: u64 },
    /// Take a place with a call like that of this waiter. Report its answer, and when it is [decided](Lines::decided).
    Place { call: Item, like: u64 },
    /// Report when this time is [over](Lines::woke).
    Sleep(Item, Duration),
}

/// See the module. `L` is what equal acquires have in common, and `T` names a task.
pub(crate) struct Lines<L, T> {
    lines: HashMap<Lock, Line<L, T>>,
    /// The lines in which a call is due, in the order in which they began to wait for the connection.
    turns: BTreeMap<u64, Lock>,
    is_turn_of_newest: bool,
    unanswered: usize,
    most_unanswered: usize,
    fastest: Duration,
    sleeps: VecDeque<Step>,
    numbers: u64,
}

struct Line<L, T> {
    classes: Vec<Class<L, T>>,
    /// The waiters of all classes by their tasks, each with its class.
    by_task: BTreeSet<(T, u64, usize)>,
    /// Its key in `turns`.
    turn: Option<u64>,
}

impl<L, T> Default for Lines<L, T> {
    fn default() -> Self {
        let (lines, turns, sleeps) = Default::default();
        Self {
            lines,
            turns,
            is_turn_of_newest: false,
            unanswered: 0,
            most_unanswered: FOR_A_CONNECTION,
            fastest: Duration::MAX,
            sleeps,
            numbers: 0,
        }
    }
}

impl<L: PartialEq, T: Ord + Copy> Lines<L, T> {
    /// Whether an acquire has to join the line of this lock, and must not send its call itself.
    pub(crate) fn holds_back(&self, lock: &[u8]) -> bool {
        let is_jammed = self.most_unanswered < FOR_A_CONNECTION && self.unanswered > 0;
        is_jammed
            || self.lines.get(lock).is_some_and(|line| line.classes.iter().any(Class::is_busy))
    }

    /// An acquire joins the line. The steps have to be taken first, so that it overtakes no other of its task.
    pub(crate) fn join(&mut self, lock: &Lock, shares: Shares<L>, task: T) -> (Item, Vec<Step>) {
        let class = self.class_for(lock, shares);
        // Those of a task that have not been sent are all in one class, in which they stay ahead of this one.
        let last = self.lines.get(lock).and_then(|line| line.of_task(task).next_back());
        let is_behind = last.is_none_or(|(_, last)| last == class);
        let hurried = if is_behind { Vec::new() } else { self.hurry(lock, task) };
        let waiter = self.item(lock, class);
        self.change(lock, |line| {
            line.classes[class].waiters.insert(waiter.number, task);
            line.by_task.insert((task, waiter.number, class));
        });
        (waiter, hurried)
    }

    /// A task is about to make another call for this lock. Its waiters send theirs first, whatever the bounds are.
    pub(crate) fn hurry(&mut self, lock: &Lock, task: T) -> Vec<Step> {
        let Some(line) = self.lines.get(lock) else { return Vec::new() };
        let is_unsent = |(waiter, class): &(u64, usize)| {
            line.classes[*class].first_unsent().is_some_and(|first| first <= *waiter)
        };
        let unsent: Vec<_> = line.of_task(task).filter(is_unsent).collect();
        unsent.into_iter().map(|(waiter, class)| self.send_own(lock, class, waiter)).collect()
    }

    /// A waiter gives up. Returns the number of a place that nobody else may have, so that it can leave that too.
    pub(crate) fn leave(&mut self, waiter: &Item) -> Option<u64> {
        // In a jam, a call is sent for the oldest waiter just before that gives up. So it has to be of use to the next.
        let many = if self.most_unanswered <= AT_LEAST { 1 } else { MANY };
        let (place, sleep) = self.change(&waiter.lock, |line| {
            let class = line.classes.get_mut(waiter.class)?;
            let (task, place) = class.leave(waiter.number)?;
            line.by_task.remove(&(task, waiter.number, waiter.class));
            Some((place, class.gave_up(many)))
        })??;
        self.sleep(&waiter.lock, waiter.class, sleep);
        place
    }

    /// A waiter with a place of its own has given up.
    pub(crate) fn gave_up(&mut self, lock: &Lock, shares: Shares<L>) {
        let class = self.class_for(lock, shares);
        self.pace(lock, class, |class| class.gave_up(MANY));
    }

    /// An acquire that has sent its call itself was refused.
    pub(crate) fn refused(&mut self, lock: &Lock, shares: Shares<L>) {
        let class = self.class_for(lock, shares);
        self.pace(lock, class, Class::refused);
    }

    /// A call has got its first answer, or never will. Returns the waiters that get the same refusal.
    pub(crate) fn answered(&mut self, call: &Item, verdict: Verdict) -> Vec<u64> {
        if verdict == Verdict::Refused {
            self.pace(&call.lock, call.class, Class::refused);
        }
        self.unanswered -= 1;
        let answer = |line: &mut Line<L, T>| {
            let refused = line.classes[call.class].answered(call.number, verdict);
            for (waiter, task) in &refused {
                line.by_task.remove(&(*task, *waiter, call.class));
            }
            refused.into_keys().collect()
        };
        self.change(&call.lock, answer).unwrap_or_default()
    }

    /// The server has answered a call after this time. If `cancels_wait` for their turns, the bound sinks too: calls
    /// are sent faster than their dropped callers leave the queues, and locks are granted to nobody.
    pub(crate) fn took(&mut self, time: Duration, cancels_wait: bool) {
        let drift = if self.most_unanswered <= AT_LEAST { DRIFT } else { Duration::ZERO };
        self.fastest = time.min(self.fastest.saturating_add(drift));
        let goal = match (cancels_wait, time > self.fastest + LATE) {
            (true, _) => AT_LEAST / 2,
            (false, true) => AT_LEAST,
            (false, false) => FOR_A_CONNECTION,
        };
        self.most_unanswered = goal.clamp(self.most_unanswered - 1, self.most_unanswered + 1);
    }

    /// A place was granted, or has failed. Returns the waiter that learns of that, unless one has left with it.
    pub(crate) fn decided(&mut self, call: &Item) -> Option<u64> {
        self.change(&call.lock, |line| {
            let (waiter, task) = line.classes.get_mut(call.class)?.decided(call.number)?;
            line.by_task.remove(&(task, waiter, call.class));
            Some(waiter)
        })?
    }

    /// The time of a [`Step::Sleep`] is over.
    pub(crate) fn woke(&mut self, timer: &Item) {
        let class = self.lines.get(&timer.lock).and_then(|line| line.classes.get(timer.class));
        if class.is_some_and(|class| class.timer == timer.number) {
            self.pace(&timer.lock, timer.class, Class::woke);
        }
    }

    pub(crate) fn has_step(&self) -> bool {
        !self.sleeps.is_empty() || self.unanswered < self.most_unanswered && !self.turns.is_empty()
    }

    /// The lines take turns: the one that has waited longest, so that none starves, and then the newest. If more comes
    /// than the connection can carry, only the newest still has waiters with time for an answer.
    pub(crate) fn next_step(&mut self) -> Option<Step> {
        if !self.sleeps.is_empty() || !self.has_step() {
            return self.sleeps.pop_front();
        }
        let (_, lock) =
            if self.is_turn_of_newest { self.turns.pop_last() } else { self.turns.pop_first() }?;
        self.is_turn_of_newest = !self.is_turn_of_newest;
        let line = self.lines.get_mut(&lock)?;
        line.turn = None;
        let (class, due) = line.due()?;
        if !due.is_place {
            return Some(self.send_own(&lock, class, due.waiter));
        }
        let call = self.item(&lock, class);
        self.unanswered += 1;
        self.change(&lock, |line| line.classes[class].take_place(call.number));
        Some(Step::Place { call, like: due.waiter })
    }

    /// Nobody runs the steps any more. The numbers go on, so that an earlier item is never taken for a later one.
    pub(crate) fn clear(&mut self) {
        *self = Self { numbers: self.numbers, ..Self::default() };
    }

    fn send_own(&mut self, lock: &Lock, class: usize, waiter: u64) -> Step {
        self.unanswered += 1;
        self.change(lock, |line| {
            let task = line.classes[class].send_own(waiter)?;
            Some(line.by_task.remove(&(task, waiter, class)))
        });
        Step::Send { call: self.item(lock, class), waiter }
    }

    fn pace(&mut self, lock: &Lock, class: usize, event: fn(&mut Class<L, T>) -> Option<Duration>) {
        let sleep = self.change(lock, |line| event(&mut line.classes[class]));
        self.sleep(lock, class, sleep.flatten());
    }

    fn sleep(&mut self, lock: &Lock, class: usize, time: Option<Duration>) {
        if let Some(time) = time {
            let timer = self.item(lock, class);
            self.change(lock, |line| line.classes[class].timer = timer.number);
            self.sleeps.push_back(Step::Sleep(timer, time));
        }
    }

    fn item(&mut self, lock: &Lock, class: usize) -> Item {
        self.numbers += 1;
        Item { lock: lock.clone(), class, number: self.numbers }
    }

    /// Finds or adds a class, and its line. It lasts only if the next change gives it something to do.
    fn class_for(&mut self, lock: &Lock, shares: Shares<L>) -> usize {
        let new = || Line { classes: Vec::new(), by_task: BTreeSet::new(), turn: None };
        self.lines.entry(lock.clone()).or_insert_with(new).class_for(shares)
    }

    /// Changes a line. Then it waits for a turn if a call is due, and is forgotten if nothing is left of it.
    fn change<R>(&mut self, lock: &Lock, change: impl FnOnce(&mut Line<L, T>) -> R) -> Option<R> {
        let line = self.lines.get_mut(lock)?;
        let result = change(line);
        match (line.turn, line.due()) {
            (None, Some(_)) => {
                self.numbers += 1;
                self.turns.insert(*line.turn.insert(self.numbers), lock.clone());
            }
            (Some(turn), None) => line.turn = self.turns.remove(&turn).and(None),
            (None, None) | (Some(_), Some(_)) => {}
        }
        if line.classes.iter().all(Class::is_over) {
            self.lines.remove(lock);
        }
        Some(result)
    }
}

impl<L: PartialEq, T: Ord + Copy> Line<L, T> {
    fn class_for(&mut self, shares: Shares<L>) -> usize {
        if let Some(found) = self.classes.iter().position(|class| class.shares == shares) {
            return found;
        }
        if let Some(unused) = self.classes.iter().position(Class::is_over) {
            self.classes[unused] = Class::new(shares);
            return unused;
        }
        if self.classes.len() >= MOST_CLASSES && shares != Shares::Nothing {
            return self.class_for(Shares::Nothing);
        }
        self.classes.push(Class::new(shares));
        self.classes.len() - 1
    }

    /// The next call is that of the oldest waiter whose class has room.
    fn due(&self) -> Option<(usize, class::Due)> {
        let unanswered: usize = self.classes.iter().map(|class| class.unanswered).sum();
        let due =
            self.classes.iter().enumerate().filter_map(|(at, class)| Some((at, class.due()?)));
        (unanswered < FOR_A_LOCK).then(|| due.min_by_key(|(_, due)| due.waiter))?
    }

    /// The waiters of a task, and their classes.
    fn of_task(&self, task: T) -> impl DoubleEndedIterator<Item = (u64, usize)> {
        let all = self.by_task.range((task, 0, 0)..(task, u64::MAX, 0));
        all.map(|(_, waiter, class)| (*waiter, *class))
    }
}

#[cfg(test)]
mod tests;
