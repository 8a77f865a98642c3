//! The calls of a latch.

use std::sync::Arc;

use leasehold_lua::latch::{
    self, ArmReply, CountReply, Counter, LookReply, ResetReply, State, WaitReply,
};
use leasehold_lua::{Call, LatchKeys, ObjectName, Reply};

use super::{Story, same};
use crate::client::INBOXES;
use crate::rules::{CHECK_MS, KEPT_MS, WAIT_MS};
use crate::server::Outcome;

fn latch_keys() -> LatchKeys {
    LatchKeys::new(ObjectName { prefix: b"", kind: "latch", group: None, name: b"n" })
}

/// The keys of the latch, of the counted IDs and of the waiters.
pub(super) fn keys() -> [Arc<[u8]>; 3] {
    let LatchKeys { latch, ids, waiters } = latch_keys();
    [latch, ids, waiters]
}

/// Makes a call with a named ID if `number` is even, and with the ID of a call otherwise. Both use the same texts, but
/// must not be mixed up.
fn with_counter(number: u32, call: impl FnOnce(Counter<'_>) -> Call) -> Call {
    let text = (number / 2).to_string();
    let is_named = number.is_multiple_of(2);
    call(if is_named { Counter::Named(text.as_bytes()) } else { Counter::Call(&text) })
}

impl Story<'_> {
    pub(super) fn call_latch(&mut self) -> Outcome {
        let is_armed = matches!(self.latch.state(), State::Waits | State::Open);
        match self.random.u8(0..22) {
            0..3 => self.call_arm(),
            _ if !is_armed && self.one_in(2) => self.call_arm(),
            3..10 => {
                // Use only a few numbers, so that they occur again in later generations.
                let (generation, number) = (self.generation(), self.random.u32(0..16));
                if self.random.bool() {
                    return self.count_down(generation, number);
                }
                let arrival = self.random.u32(0..1_000);
                self.arrive(generation, number, arrival)
            }
            10..15 => {
                let process = self.random.u32(10..16);
                self.wait_for_latch(process)
            }
            15 => self.stop_waiting(),
            16 => self.look_at_latch(),
            20.. => {
                let found = self.once(&latch::keep_alive(&latch_keys()), LookReply::decode)?;
                same(&found, &self.latch.keep_alive())
            }
            _ => {
                let generation = self.generation();
                self.reset(generation)
            }
        }
    }

    /// Usually the current generation, and sometimes an earlier one.
    fn generation(&mut self) -> u64 {
        let known: Vec<u64> = self.latch.armed.values().copied().collect();
        let earlier = self.random.choice(known).unwrap_or(7);
        if self.one_in(5) { earlier } else { self.latch.number() }
    }

    /// Arms the latch with a new call, or with a copy of a recent one.
    fn call_arm(&mut self) -> Outcome {
        let now_ms = self.latch.now_ms();
        // Only half of the time that calls are remembered, because the clock may have been set back since then.
        let is_recent = |generation: &u64| generation / 1_000 + KEPT_MS / 2 > now_ms;
        let recent = self.latch.armed.iter().filter(|(_, generation)| is_recent(generation));
        let recent: Vec<u32> = recent.map(|(call, _)| *call).collect();
        let copy = self.random.choice(recent).filter(|_| self.one_in(3));
        let call = copy.unwrap_or_else(|| self.random.u32(100..1_000_000_000));
        let (count, lasts_ms) = (self.random.u32(0..5), self.choose(&[3_000, 20_000, 90_000]));
        self.arm(call, count, lasts_ms)
    }

    pub(crate) fn arm(&mut self, call: u32, count: u32, lasts_ms: u64) -> Outcome {
        let arm = latch::arm(&latch_keys(), &call.to_string(), count, lasts_ms);
        let found = self.once(&arm, ArmReply::decode)?;
        same(&found, &self.latch.arm(call, count, lasts_ms))
    }

    pub(crate) fn count_down(&mut self, generation: u64, number: u32) -> Outcome {
        let call = with_counter(number, |id| latch::count_down(&latch_keys(), generation, id));
        let again = |(reply, _): &(_, _)| matches!(reply, CountReply::Counted { again: true, .. });
        let rules = |story: &mut Self| (story.latch.count_down(generation, number, None), vec![]);
        self.ask(&call, CountReply::decode, again, rules)
    }

    fn arrive(&mut self, generation: u64, number: u32, arrival: u32) -> Outcome {
        let uuid = arrival.to_string();
        let call = with_counter(number, |id| latch::arrive(&latch_keys(), generation, id, &uuid));
        let rules = |story: &mut Self| {
            (story.latch.count_down(generation, number, Some(arrival)), story.latch.outcomes())
        };
        let again = |(reply, _): &(_, _)| matches!(reply, CountReply::Counted { again: true, .. });
        self.ask(&call, CountReply::decode, again, rules)
    }

    fn look_at_latch(&mut self) -> Outcome {
        let call = latch::look(&latch_keys());
        let found = self.once(&call, LookReply::decode)?;
        same(&found, &self.latch.look())
    }

    /// Uses more generations than the latch remembers, and ends them in all ways.
    pub(super) fn use_many_generations(&mut self) -> Outcome {
        for call in 100..140 {
            self.arm(call, 1, 90_000)?;
            let generation = self.latch.number();
            match call % 3 {
                0 => self.arrive(generation, 0, call)?,
                1 => self.count_down(generation, 0)?,
                _ => {}
            }
            self.reset(generation)?;
            self.look_at_latch()?;
        }
        Ok(())
    }

    /// Resets the latch between two calls that notify the waiters of its opening. All of them learn that it has opened.
    pub(super) fn reset_while_notifying(&mut self) -> Outcome {
        self.arm(100, 1, 90_000)?;
        (10..16).try_for_each(|process| self.wait_for_latch(process))?;
        let generation = self.latch.number();
        let call = with_counter(0, |id| latch::count_down(&latch_keys(), generation, id));
        same(
            &self.once(&call, CountReply::decode)?.0,
            &CountReply::Counted { left: 0, again: true },
        )?;
        self.latch.count_down(generation, 0, None);
        self.reset(generation)?;
        self.check_effects()
    }

    pub(crate) fn wait_for_latch(&mut self, process: u32) -> Outcome {
        let (uuid, inbox) = (format!("@{process}@"), process as usize % INBOXES.len());
        let channel = INBOXES[inbox].as_bytes();
        let call = latch::wait(&latch_keys(), &uuid, channel, WAIT_MS, CHECK_MS);
        let found = self.once(&call, WaitReply::decode)?;
        same(&found, &self.latch.wait((process, inbox)))
    }

    fn stop_waiting(&mut self) -> Outcome {
        let now_ms = self.latch.now_ms();
        let living = self.latch.listeners.iter().filter(|(_, until_ms)| **until_ms > now_ms);
        let living: Vec<_> = living.map(|(listener, _)| *listener).collect();
        let (process, inbox) = self.random.choice(living).unwrap_or((99, 0));
        let uuid = format!("@{process}@");
        let call = latch::leave(&latch_keys(), &uuid, INBOXES[inbox].as_bytes());
        let found = self.once(&call, |reply| Ok(reply.clone()))?;
        let was_there = self.latch.listeners.remove(&(process, inbox)).is_some();
        same(&found, &Reply::List(vec![Reply::Int(was_there.into())]))
    }

    /// Resets the latch. If the call has to be repeated, the first reply tells whether this call has reset the latch.
    pub(super) fn reset(&mut self, generation: u64) -> Outcome {
        let call = latch::reset(&latch_keys(), generation);
        let (mut found, expected) =
            (self.once(&call, ResetReply::decode)?, self.latch.reset(generation));
        let (ResetReply::Reset { again } | ResetReply::Before { again }) = &mut found else {
            return same(&found, &expected);
        };
        for _ in 0..100 {
            if !std::mem::take(again) {
                return same(&found, &expected);
            }
            let next = self.once(&call, ResetReply::decode)?;
            *again = next == ResetReply::Before { again: true };
        }
        Err("a reset never stops asking to be called again".to_owned())
    }
}
