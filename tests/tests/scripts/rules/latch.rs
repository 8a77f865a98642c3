//! The model of a latch.

use std::collections::BTreeMap;

use leasehold_lua::latch::{
    ArmReply, CountReply, LookReply, Outcome, ResetReply, State, WaitReply,
};

use super::{CHECK_MS, WAIT_MS};

/// How long calls are remembered, because copies of them may still arrive.
pub(crate) const KEPT_MS: u64 = 60_000;

/// Of how many generations the outcome is remembered.
const MOST_OUTCOMES: usize = 32;

#[derive(Clone, Copy, Debug)]
struct Generation {
    number: u64,
    count: u32,
    left: u32,
    lasts_ms: u64,
    until_ms: u64,
    is_reset: bool,
}

/// A waiting process, as the number of its wait and its inbox.
pub(crate) type Listener = (u32, usize);

#[derive(Debug, Default)]
pub(crate) struct Latch {
    now_us: u64,
    pub(crate) listening: [bool; 3],
    generation: Option<Generation>,
    /// The highest score in the key of the counted IDs.
    highest: u64,
    /// The generation that each call to arm has begun.
    pub(crate) armed: BTreeMap<u32, u64>,
    /// The IDs that have counted down in this generation, with the replies that they got.
    counted: BTreeMap<u32, u32>,
    has_lost_ids: bool,
    /// How the generations have ended since the latch was created, the oldest first.
    ended: Vec<Outcome>,
    pub(crate) listeners: BTreeMap<Listener, u64>,
    pub(crate) pushes: Vec<(usize, String)>,
}

impl Latch {
    pub(crate) fn set_time(&mut self, now_us: u64) {
        self.now_us = now_us;
        let now_ms = self.now_ms();
        self.generation = self.generation.filter(|generation| generation.until_ms > now_ms);
        if self.generation.is_none() {
            self.ended.clear();
        }
    }

    pub(crate) fn now_ms(&self) -> u64 {
        self.now_us / 1_000
    }

    pub(crate) fn ends_ms(&self) -> Vec<u64> {
        let armed = self.armed.values().map(|generation| generation / 1_000 + KEPT_MS);
        let end = self.generation.map(|generation| generation.until_ms);
        armed.chain(self.listeners.values().copied()).chain(end).collect()
    }

    /// Loses one of the keys: the latch, the counted IDs or the waiters.
    pub(crate) fn lose(&mut self, key: usize) {
        match key {
            0 => {
                self.generation = None;
                self.ended.clear();
            }
            1 => {
                self.has_lost_ids = true;
                self.highest = 0;
                self.armed.clear();
                self.counted.clear();
            }
            _ => self.listeners.clear(),
        }
    }

    /// The state. If the counted IDs were lost, the latch counts as not armed, because it could open too early (I15).
    pub(crate) fn state(&self) -> State {
        match self.generation {
            None => State::NotArmed,
            Some(generation) if generation.is_reset => State::Reset,
            Some(generation) if generation.left == 0 => State::Open,
            Some(_) if self.has_lost_ids => State::NotArmed,
            Some(_) => State::Waits,
        }
    }

    /// The number of the current generation, or 0 if there is none.
    pub(crate) fn number(&self) -> u64 {
        let generation = self.generation.filter(|_| self.state() != State::NotArmed);
        generation.map_or(0, |generation| generation.number)
    }

    pub(crate) fn arm(&mut self, call: u32, count: u32, lasts_ms: u64) -> ArmReply {
        if let Some(generation) = self.armed.get(&call) {
            return ArmReply { armed: true, generation: *generation, count: count.into() };
        }
        if matches!(self.state(), State::Waits | State::Open) {
            let count = self.generation.map_or(0, |it| it.count).into();
            return ArmReply { armed: false, generation: self.number(), count };
        }
        let last = self.generation.map_or(0, |generation| generation.number);
        let number = self.now_us.max(self.highest + 1).max(last + 1);
        let until_ms = self.now_ms() + lasts_ms;
        self.generation =
            Some(Generation { number, count, left: count, lasts_ms, until_ms, is_reset: false });
        self.highest = number;
        self.armed.insert(call, number);
        self.counted.clear();
        self.has_lost_ids = false;
        if count == 0 {
            self.end(State::Open, None);
        }
        ArmReply { armed: true, generation: number, count: count.into() }
    }

    /// Each ID counts once in a generation. If the call is repeated, it gets the same reply (I6).
    pub(crate) fn count_down(&mut self, meant: u64, id: u32, arrival: Option<u32>) -> CountReply {
        let state = self.state();
        let Some(generation) = self.generation.as_mut().filter(|_| state != State::NotArmed) else {
            return CountReply::NotArmed;
        };
        if state == State::Reset {
            return CountReply::Reset;
        }
        if generation.number != meant {
            return CountReply::Other { generation: generation.number };
        }
        if generation.left > 0 && !self.counted.contains_key(&id) {
            generation.left -= 1;
            generation.until_ms = self.now_us / 1_000 + generation.lasts_ms;
            self.highest = generation.number + u64::from(generation.count - generation.left);
            self.counted.insert(id, generation.left);
        }
        let left = self.counted.get(&id).copied().unwrap_or(0).into();
        if self.state() == State::Open {
            self.end(State::Open, arrival);
            self.notify(State::Open);
        }
        CountReply::Counted { left, again: false }
    }

    pub(crate) fn reset(&mut self, meant: u64) -> ResetReply {
        let (state, until_ms) = (self.state(), self.now_ms() + KEPT_MS);
        let Some(generation) = self.generation.as_mut().filter(|_| state != State::NotArmed) else {
            return ResetReply::Other;
        };
        if generation.number != meant {
            return ResetReply::Other;
        }
        if !generation.is_reset {
            (generation.is_reset, generation.until_ms) = (true, until_ms);
        }
        let outcome = if generation.left == 0 { State::Open } else { State::Reset };
        self.end(outcome, None);
        self.notify(outcome);
        match state {
            State::Reset => ResetReply::Before { again: false },
            State::Waits | State::Open | State::NotArmed => ResetReply::Reset { again: false },
        }
    }

    /// Ends the present generation, unless it has ended before.
    fn end(&mut self, state: State, opener: Option<u32>) {
        let generation = self.number();
        if self.ended.last().is_none_or(|last| last.generation != generation) {
            self.ended.push(Outcome { generation, state, opener: opener.map(|it| it.to_string()) });
        }
    }

    pub(crate) fn outcomes(&self) -> Vec<Outcome> {
        self.ended.iter().rev().take(MOST_OUTCOMES).cloned().collect()
    }

    pub(crate) fn keep_alive(&mut self) -> LookReply {
        let (found, now_ms) = (self.look(), self.now_ms());
        if let Some(generation) = self.generation.as_mut().filter(|_| found.lasts_ms > 0) {
            generation.until_ms = now_ms + generation.lasts_ms;
        }
        found
    }

    /// Sends a message to each waiting process, and forgets the waiters.
    fn notify(&mut self, state: State) {
        let (now, number) = (self.now_ms(), self.number());
        for ((uuid, inbox), until_ms) in std::mem::take(&mut self.listeners) {
            if until_ms > now && self.listening[inbox] {
                self.pushes.push((inbox, format!("@{uuid}@ 4 {number} {}", state.code())));
            }
        }
    }

    pub(crate) fn wait(&mut self, listener: Listener) -> WaitReply {
        let (state, now) = (self.state(), self.now_ms());
        let mut check_ms = 0;
        self.listeners.remove(&listener);
        if let Some(generation) = self.generation.filter(|_| state == State::Waits) {
            self.listeners.retain(|_, until_ms| *until_ms > now);
            self.listeners.insert(listener, now + WAIT_MS);
            check_ms = (generation.until_ms - now).min(CHECK_MS);
        }
        WaitReply { state, generation: self.number(), check_ms, outcomes: self.outcomes() }
    }

    pub(crate) fn look(&self) -> LookReply {
        let state = self.state();
        let generation = self.generation.filter(|_| state == State::Waits);
        let left = generation.map_or(0, |generation| generation.left.into());
        let armed = self.generation.filter(|_| matches!(state, State::Waits | State::Open));
        let lasts_ms = armed.map_or(0, |generation| generation.lasts_ms);
        LookReply { state, generation: self.number(), left, lasts_ms, outcomes: self.outcomes() }
    }

    /// Whether the data may name this wait.
    pub(crate) fn may_name(&self, number: u32) -> bool {
        self.listeners.keys().any(|(uuid, _)| *uuid == number)
    }
}
