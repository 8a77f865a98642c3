//! Fixed sequences for situations that rarely occur in random ones.

use leasehold_lua::Share::{self, Exclusive, Read, Weight};
use leasehold_lua::inspect::Inspection;
use leasehold_lua::reply::AdoptReply;
use leasehold_lua::reply::{AcquireReply, ReleaseReply};
use leasehold_lua::{Mode, rwlock, semaphore};
use redis::cmd;

use super::{LATCH, MUTEX, RWLOCK, SEMAPHORE, Story, keys, latch, same, terms_above};
use crate::client::{Client, Request};
use crate::rules::Part;
use crate::server::{Outcome, Servers};

#[derive(Clone, Copy)]
pub(crate) enum Step {
    Acquire(Client),
    /// With `max_waiters` set to 2.
    AcquireBehindTwo(Client),
    Check(Client),
    /// With `hold_at_least` in milliseconds.
    Release(Client, u64),
    /// Cancels an acquire that may still arrive.
    Cancel(Client),
    Adopt(Client),
    /// The number of the call, and the length of the pause in seconds. 0 resumes.
    Pause(u32, u64),
    SetLimit(u32),
    ResetLimit(u32),
    /// Stores a limit without its origin.
    OverwriteLimit(u32),
    /// The process with this inbox acquires and releases a permit, and lets the lowest number apply.
    Follow(usize, u32),
    /// Closes this inbox.
    Disconnect(usize),
    /// Loses the key with the descriptions of the holds.
    LoseNotes,
    /// Moves the clock by milliseconds, forward or back.
    Pass(i64),
    Inspect,
    /// Something that the model does not cover.
    Do(fn(&mut Story<'_>) -> Outcome),
}
use Step::{
    Acquire, AcquireBehindTwo, Adopt, Cancel, Check, Disconnect, Do, Follow, Inspect, LoseNotes,
    OverwriteLimit, Pass, Pause, Release, ResetLimit, SetLimit,
};

const fn client(number: u32, owner: u32, share: Share, lease_s: u64) -> Client {
    Client { number, owner, lease_ms: lease_s * 1_000, inbox: 0, share }
}
const fn reader(number: u32, owner: u32, lease_s: u64) -> Client {
    client(number, owner, Read, lease_s)
}
const fn writer(number: u32, owner: u32, lease_s: u64) -> Client {
    client(number, owner, Exclusive, lease_s)
}
const fn permits(weight: u32, number: u32, owner: u32, lease_s: u64) -> Client {
    client(number, owner, Weight(weight), lease_s)
}

/// A description, the kind of lock, whether script calls do only a little work at once, and the steps.
pub(crate) type Case = (&'static str, usize, bool, &'static [Step]);

#[rustfmt::skip]
pub(crate) const CASES: &[Case] = &[
    ("a writer whose owner has too many holds lets others pass", RWLOCK, true, &[
        Acquire(reader(10, 1, 30)), Acquire(reader(11, 2, 30)), Acquire(writer(12, 1, 30)), Acquire(reader(13, 3, 30)),
        Acquire(reader(14, 1, 30)), Acquire(reader(15, 1, 30)), Release(reader(11, 2, 30), 0), Acquire(writer(12, 1, 30)),
    ]),
    ("an acquire that re-enters after several steps prolongs the queue once", RWLOCK, true, &[
        Acquire(reader(10, 1, 5)), Acquire(reader(11, 1, 30)), Acquire(writer(12, 2, 30)), Acquire(writer(13, 1, 3)),
        Pass(9_000), Acquire(writer(14, 1, 30)),
        Pass(9_000), Do(|story| queue_exists(story, true)), Pass(2_000), Do(|story| queue_exists(story, false)),
    ]),
    ("a check that re-enters after several steps prolongs the queue once", RWLOCK, true, &[
        Acquire(reader(10, 1, 5)), Acquire(reader(11, 1, 30)), Acquire(writer(12, 2, 30)), Acquire(writer(13, 1, 3)),
        Pass(9_000), Check(writer(14, 1, 30)),
        Pass(9_000), Do(|story| queue_exists(story, true)), Pass(2_000), Do(|story| queue_exists(story, false)),
    ]),
    ("a cool-down lasts as long as the longest", RWLOCK, false, &[
        Acquire(reader(10, 1, 30)), Acquire(writer(11, 1, 30)), Acquire(writer(12, 1, 30)),
        Release(writer(11, 1, 30), 7_000), Release(writer(12, 1, 30), 900), Inspect,
    ]),
    ("readers stay out until the last writer has ended", RWLOCK, false, &[
        Acquire(writer(10, 1, 1)), Acquire(writer(11, 1, 30)), Acquire(writer(12, 1, 30)),
        Release(writer(12, 1, 30), 0), Pass(1_100), Acquire(reader(13, 2, 30)),
    ]),
    ("an expired reader is not released", RWLOCK, false, &[
        Acquire(reader(10, 1, 1)), Acquire(reader(11, 2, 30)), Pass(2_000), Release(reader(10, 1, 1), 0),
    ]),
    ("expired readers stay expired while a writer holds the lock", RWLOCK, true, &[
        Acquire(reader(10, 1, 30)), Acquire(reader(11, 2, 1)), Acquire(reader(12, 3, 1)), Acquire(reader(13, 4, 1)),
        Pass(2_000), Acquire(writer(14, 1, 30)), Pass(-1_500), Inspect,
    ]),
    ("expired writers exclude readers until they are removed", RWLOCK, true, &[
        Acquire(reader(10, 1, 30)), Acquire(writer(11, 1, 1)), Acquire(writer(12, 1, 1)), Acquire(writer(13, 1, 1)),
        Pass(1_100), Do(expired_writers),
    ]),
    ("a reader without its note is not extended by a copy", RWLOCK, false, &[
        Acquire(reader(10, 1, 30)), LoseNotes, Acquire(reader(11, 2, 30)), Pass(1_000), Acquire(reader(10, 1, 30)),
    ]),
    ("a reader without its note can write", RWLOCK, false, &[
        Acquire(reader(10, 1, 30)), LoseNotes,
        Do(|story| story.exchange(RWLOCK, reader(10, 1, 30), writer(11, 1, 30))),
    ]),
    ("a waiting writer is not the new id of an exchange or an adoption", RWLOCK, false, &[
        Acquire(reader(10, 1, 30)), Acquire(reader(11, 2, 30)), Acquire(writer(12, 3, 30)), Acquire(writer(13, 1, 30)),
        Release(reader(11, 2, 30), 0), Do(|story| story.exchange(RWLOCK, reader(10, 1, 30), writer(13, 1, 30))),
        Adopt(writer(13, 1, 30)), Inspect,
    ]),
    ("a waiter adopts no mutex", MUTEX, false, &[
        Acquire(writer(10, 1, 30)), Acquire(writer(11, 2, 30)), Acquire(writer(12, 2, 30)), Release(writer(10, 1, 30), 0),
        Adopt(writer(12, 2, 30)), Inspect,
    ]),
    ("a waiter adopts no permits", SEMAPHORE, false, &[
        Acquire(permits(3, 10, 1, 30)), Acquire(permits(1, 11, 1, 30)), Adopt(permits(1, 11, 1, 30)), Inspect,
    ]),
    ("lost holds leave nothing behind", RWLOCK, false, &[Do(lost_holds)]),
    ("lost permits leave nothing behind", SEMAPHORE, false, &[Do(lost_holds)]),
    ("expired entries stay expired after an adoption", MUTEX, false, &[
        Acquire(writer(10, 1, 1)), Acquire(writer(11, 1, 30)), Pass(2_000), Adopt(writer(12, 1, 30)), Pass(-1_500), Inspect,
    ]),
    ("a hand-over passes a dead waiter whose process listens", MUTEX, false, &[
        Acquire(writer(10, 1, 30)), Acquire(writer(11, 2, 30)), Pass(6_000), Acquire(writer(12, 3, 30)), Pass(5_000),
        Release(writer(10, 1, 30), 0), Inspect,
    ]),
    ("dead waiters do not fill the queue", MUTEX, false, &[
        Acquire(writer(10, 1, 30)), Acquire(writer(11, 2, 30)), Acquire(writer(12, 3, 30)),
        Pass(9_000), Acquire(writer(11, 2, 30)), Pass(2_000), AcquireBehindTwo(writer(13, 4, 30)),
    ]),
    ("the first waiter is reminded when an absent one makes room", MUTEX, false, &[
        Acquire(writer(10, 1, 1)), Acquire(writer(11, 2, 30)), Acquire(Client { inbox: 1, ..writer(12, 3, 30) }),
        Disconnect(1), Pass(100), AcquireBehindTwo(writer(13, 4, 30)),
    ]),
    ("a cancelled waiter stays cancelled if the clock goes back", MUTEX, false, &[
        Acquire(writer(10, 1, 100)), Cancel(writer(11, 2, 30)), Pass(30_000), Cancel(writer(12, 3, 30)),
        Pass(31_000), Acquire(writer(11, 2, 30)), Pass(-3_000), Check(writer(11, 2, 30)),
    ]),
    ("a multi-lock with foreign data in a key acquires nothing", MUTEX, false, &[Do(foreign_key), Inspect]),
    ("a permit without its note counts once", SEMAPHORE, false, &[
        Acquire(permits(1, 10, 1, 30)), LoseNotes, Acquire(permits(1, 10, 1, 30)), Acquire(permits(2, 11, 2, 30)),
    ]),
    ("an owner's other permits are remembered", SEMAPHORE, false, &[
        Acquire(permits(1, 10, 1, 30)), Acquire(permits(1, 11, 1, 30)), Release(permits(1, 10, 1, 30), 0),
        Adopt(permits(1, 12, 1, 30)),
    ]),
    ("a waiter that can never fit is refused at once", SEMAPHORE, false, &[
        Acquire(permits(3, 10, 1, 30)), Acquire(permits(1, 11, 2, 30)), Acquire(permits(3, 12, 3, 30)),
        SetLimit(2), Check(permits(3, 12, 3, 30)),
    ]),
    ("a release refuses a waiter that can never fit", SEMAPHORE, false, &[
        Acquire(permits(2, 10, 1, 30)), Acquire(permits(2, 11, 2, 30)), Acquire(permits(3, 12, 3, 30)),
        SetLimit(2), Release(permits(2, 10, 1, 30), 0), Inspect,
    ]),
    ("a permit passes a dead waiter whose process listens", SEMAPHORE, false, &[
        Acquire(permits(3, 10, 1, 30)), Acquire(permits(1, 11, 2, 30)), Pass(6_000), Acquire(permits(1, 12, 3, 30)),
        Pass(5_000), Release(permits(3, 10, 1, 30), 0), Inspect,
    ]),
    ("one release grants to several waiters, also of one owner", SEMAPHORE, false, &[
        Acquire(permits(3, 10, 1, 30)), Acquire(permits(1, 11, 2, 30)), Acquire(permits(2, 12, 3, 1)),
        Acquire(permits(1, 13, 4, 30)), Acquire(permits(1, 14, 4, 30)), Release(permits(3, 10, 1, 30), 0), Inspect,
        Release(permits(2, 12, 3, 1), 0), Adopt(permits(1, 15, 4, 30)), Inspect,
    ]),
    ("copies of calls do not revive expired permits", SEMAPHORE, false, &[
        SetLimit(5), Acquire(permits(2, 10, 1, 30)), Acquire(permits(1, 12, 2, 1)), Adopt(permits(1, 13, 2, 1)),
        Do(late_copies),
    ]),
    ("a group removes expired permits", SEMAPHORE, false, &[
        SetLimit(9), Acquire(permits(1, 20, 20, 1)), Pass(2_000), Do(group_of_four), Inspect,
    ]),
    ("a copy in a group does not revive a permit that cools down", SEMAPHORE, false, &[
        SetLimit(9), Acquire(permits(1, 10, 10, 30)), Release(permits(1, 10, 10, 30), 7_000), Do(group_of_four), Inspect,
    ]),
    ("an idle process counts until it has been gone for a minute", SEMAPHORE, false, &[
        Follow(0, 2), Pass(600_000), Follow(1, 5), Disconnect(0), Pass(45_000), Follow(1, 5), Pass(16_000), Follow(1, 5),
    ]),
    ("a process without an inbox counts while it calls", SEMAPHORE, false, &[
        Disconnect(0), Follow(0, 2), Pass(45_000), Follow(0, 2), Pass(45_000), Follow(0, 2), Pass(45_000), Follow(1, 5),
    ]),
    ("the earlier number of a process ends", SEMAPHORE, false, &[
        Follow(0, 5), Follow(0, 2), Follow(0, 5), Pass(61_000), Follow(0, 5),
    ]),
    ("processes are reviewed after the clock was set back", SEMAPHORE, false, &[
        Follow(0, 2), Follow(1, 5), Pass(-100_000), Follow(1, 5), Disconnect(0), Pass(11_000), Follow(1, 5),
        Pass(55_000), Follow(1, 5),
    ]),
    ("a limit that differs from its notes is an upper bound", SEMAPHORE, false, &[
        Follow(0, 2), OverwriteLimit(3), Follow(0, 5), Pass(61_000), Follow(0, 5), Do(|story| limit_is(story, 3)),
    ]),
    ("a lower limit of unknown origin ends after a minute", SEMAPHORE, false, &[
        Acquire(permits(1, 10, 1, 1)), Follow(0, 4), Pass(80_000), Follow(0, 5),
    ]),
    ("an idle process counts if its number equals a limit of unknown origin", SEMAPHORE, false, &[
        Acquire(permits(1, 10, 1, 1)), Follow(0, 3), Pass(80_000), Follow(1, 5), Do(|story| limit_is(story, 3)),
    ]),
    ("a process that loses its connection after a pause still counts", SEMAPHORE, false, &[
        Follow(0, 2), Pass(90_000), Disconnect(0), Follow(1, 5), Do(|story| limit_is(story, 2)),
        Pass(51_000), Follow(1, 5), Do(|story| limit_is(story, 5)),
    ]),
    ("the deadlines of a lost queue outlast the next queue", MUTEX, false, &[
        Acquire(writer(10, 10, 200)), Pass(20_000), Acquire(writer(11, 11, 30)), Do(|story| story.lose(MUTEX, 1)),
        Pass(-15_000), Acquire(writer(12, 12, 30)), Pass(16_000), Inspect, Acquire(writer(13, 13, 30)), Inspect,
        Release(writer(10, 10, 200), 0), Inspect,
    ]),
    ("a queue that has lost its deadlines outlasts the next ones", MUTEX, false, &[
        Acquire(writer(10, 10, 200)), Acquire(writer(14, 14, 30)), Do(|story| story.lose(MUTEX, 2)),
        Pass(1), Acquire(writer(11, 11, 30)), Pass(11_000), Do(|story| story.list_pages(MUTEX)),
    ]),
    ("a hold without its note cools down", RWLOCK, false, &[Do(cools_without_note)]),
    ("a higher limit admits waiters although the caller never fits", SEMAPHORE, false, &[
        Follow(1, 3), Disconnect(1), Pass(55_000), Acquire(permits(3, 10, 1, 30)), Acquire(permits(1, 11, 2, 30)), Pass(6_000),
        Do(|story| story.acquire(SEMAPHORE, permits(9, 12, 3, 30), Request { limit: 5, seeks_lowest: true, ..Request::ANY })),
    ]),
    ("a full list of processes keeps the lowest numbers", SEMAPHORE, true, &[
        Follow(0, 4), Follow(1, 5), Follow(2, 2), Follow(1, 5), Disconnect(2), Pass(61_000), Follow(1, 5),
    ]),
    ("a limit that was taken back ends with the last hold", SEMAPHORE, false, &[
        SetLimit(5), Acquire(permits(1, 10, 1, 200)), ResetLimit(2), Pass(190_000), Inspect, Pass(30_000), Inspect,
    ]),
    ("a latch forgets old calls", LATCH, false, &[Do(old_arms)]),
    ("a latch forgets old counts", LATCH, false, &[Do(old_counts)]),
    ("pausing again only moves the end, and a copy changes nothing", SEMAPHORE, false, &[
        Pause(1, 900), Pause(2, 900), Pause(3, 5), Inspect, Acquire(permits(1, 10, 1, 30)), Pause(4, 0), Pause(1, 900),
        Acquire(permits(1, 11, 2, 30)), Inspect,
    ]),
    ("a pause keeps the limit, and resuming lets it expire", SEMAPHORE, false, &[
        Acquire(permits(1, 10, 1, 30)), Pause(1, 900), Pass(200_000), Inspect, Pause(2, 0), Pass(80_000), Inspect,
    ]),
    ("resuming keeps a long lease", SEMAPHORE, false, &[
        Acquire(permits(1, 10, 1, 30)), Pause(1, 900), Adopt(permits(1, 11, 1, 500)), Pause(2, 0), Pass(200_000), Inspect,
    ]),
    ("resuming restores the expiry of the processes' numbers", SEMAPHORE, false, &[
        Follow(0, 3), Pause(1, 9_000), Pause(2, 8_000), Pause(3, 0), Pass(3_000_000), Inspect, Pass(700_000), Inspect,
    ]),
    ("resuming restores the expiry of a limit that was set almost 30 days ago", SEMAPHORE, false, &[
        SetLimit(5), Pass(2_591_000_000), Pause(1, 9_000), Pause(2, 0), Pass(900_000), Inspect, Pass(200_000), Inspect,
    ]),
    ("resuming keeps a lowest limit from the pause for an hour", SEMAPHORE, false, &[
        Pause(1, 9_000), Follow(0, 3), Pause(2, 0), Pass(3_000_000), Inspect, Do(|story| limit_is(story, 3)),
        Pass(700_000), Inspect, Do(|story| limit_is(story, 0)),
    ]),
    ("resuming lets a lower limit of unknown origin end after a minute", SEMAPHORE, false, &[
        Acquire(permits(1, 10, 1, 1)), Pause(1, 9_000), Follow(0, 4), Pause(2, 0), Pass(80_000), Inspect,
        Do(|story| limit_is(story, 0)),
    ]),
    ("resuming keeps what was set or reset during the pause", SEMAPHORE, false, &[
        Pause(1, 900), SetLimit(5), Pause(2, 0), Pass(2_000_000), Inspect,
        Pause(3, 900), ResetLimit(2), Pause(4, 0), Pass(80_000), Inspect,
    ]),
    ("an expired pause is removed before the next begins", SEMAPHORE, true, &[
        Acquire(permits(1, 10, 1, 1)), Acquire(permits(1, 11, 2, 1)), Pause(1, 2), Pass(3_000), Pause(2, 900), Inspect,
        Acquire(permits(1, 12, 3, 30)),
    ]),
    ("a latch forgets old outcomes", LATCH, false, &[Do(|story| story.use_many_generations())]),
    ("a reset does not hide an opening", LATCH, true, &[Do(|story| story.reset_while_notifying())]),
    ("a process that finds no latch stops waiting", LATCH, false, &[
        Do(|story| story.arm(100, 1, 90_000)), Do(|story| story.wait_for_latch(12)),
        Do(|story| story.lose(LATCH, 0)), Do(|story| story.wait_for_latch(12)),
    ]),
];

pub(crate) fn play(servers: &mut Servers, (_, at, has_small_bounds, steps): &Case) -> Outcome {
    let mut story = servers.story(0, *has_small_bounds);
    // Each case reaches only one of the small limits, so all replies can be compared.
    story.has_small_bounds = false;
    steps.iter().try_for_each(|step| {
        story.run_step(*at, *step)?;
        story.check_effects()
    })
}

impl Story<'_> {
    fn run_step(&mut self, at: usize, step: Step) -> Outcome {
        match step {
            Acquire(client) => self.acquire(at, client, Request::ANY),
            AcquireBehindTwo(client) => {
                self.acquire(at, client, Request { max_waiters: Some(2), ..Request::ANY })
            }
            Check(client) => self.check(at, vec![(client, 1)], Request::ANY),
            Release(client, at_least_ms) => self.release(at, client, false, at_least_ms),
            Cancel(client) => self.release(at, client, true, 0),
            Adopt(heir) => self.adopt(at, heir),
            Pause(call, seconds) => self.set_pause(call, seconds * 1_000),
            SetLimit(limit) => self.set_limit(limit),
            ResetLimit(limit) => self.reset_limit(limit),
            OverwriteLimit(limit) => self.overwrite_limit(limit),
            Follow(inbox, limit) => {
                let client = Client { inbox, ..permits(1, 99, 99, 30) };
                self.acquire(at, client, Request { limit, seeks_lowest: true, ..Request::ANY })?;
                self.release(at, client, false, 0)
            }
            Disconnect(inbox) => {
                self.listen(inbox, false);
                Ok(())
            }
            LoseNotes => self.server.ask(cmd("DEL").arg(&*keys(at).notes)).map(drop),
            Pass(ms) => {
                self.set_clock(self.now_us.saturating_add_signed(ms * 1_000));
                Ok(())
            }
            Inspect => self.inspect(at),
            Do(act) => act(self),
        }
    }
}

fn group_of_four(story: &mut Story<'_>) -> Outcome {
    story.acquire_permits_together(&[10, 11, 12, 13].map(|number| permits(1, number, number, 30)))
}

fn queue_exists(story: &mut Story<'_>, expected: bool) -> Outcome {
    let seen = story.server.ask(cmd("EXISTS").arg(&*keys(RWLOCK).queue))?;
    story.data = seen.data;
    same(&seen.reply, &redis::Value::Int(expected.into()))
}

fn limit_is(story: &mut Story<'_>, limit: u32) -> Outcome {
    let call = semaphore::VERBS.inspect(&keys(SEMAPHORE), 0, None);
    same(&story.once(&call, Inspection::decode)?.limit, &limit)
}

/// The client says how much of the cool-down is left, so the lost note does not matter.
fn cools_without_note(story: &mut Story<'_>) -> Outcome {
    for (at, share) in [(RWLOCK, Read), (SEMAPHORE, Weight(3))] {
        let (holder, verbs) = (client(10, 1, share, 30), super::VERBS[at]);
        story.acquire(at, holder, Request::ANY)?;
        story.run_step(at, LoseNotes)?;
        let release = verbs.release_and_close(&keys(at), &holder.id(), false, 500, terms_above(0));
        let released = story.once(&release, ReleaseReply::decode)?;
        same(&released, &ReleaseReply::Released { again: false })?;
        let holds = story.once(&verbs.inspect(&keys(at), 5, None), Inspection::decode)?.holds;
        same(
            &holds.iter().map(|hold| hold.deadline_ms).collect(),
            &vec![story.now_us / 1_000 + 500],
        )?;
        story.check_effects()?;
    }
    Ok(())
}

/// One call removes some of the expired writers. Then the clock goes back to a time when they had not expired.
fn expired_writers(story: &mut Story<'_>) -> Outcome {
    let (keys, terms) = (keys(RWLOCK), terms_above(0));
    let step = rwlock::VERBS.release(&keys, b"nobody|1|1|", false, 0, terms);
    story.once(&step, ReleaseReply::decode)?;
    story.run_step(RWLOCK, Pass(-500))?;
    let words = reader(14, 2, 30).words();
    let call = rwlock::VERBS.acquire(&keys, None, words.acquisition(), Mode::Try, terms);
    let (found, _) = story.once(&call, AcquireReply::decode)?;
    same(&matches!(found, AcquireReply::Taken { .. }), &false)
}

/// The next hold removes the old data of lost ones.
fn lost_holds(story: &mut Story<'_>) -> Outcome {
    for (at, share) in [(RWLOCK, Read), (SEMAPHORE, Weight(1))] {
        story.acquire(at, client(10, 10, share, 30), Request::ANY)?;
        story.lose(at, 0)?;
        story.acquire(at, client(11, 11, share, 30), Request::ANY)?;
        same(&format!("{:?}", story.data).contains("@10@"), &false)?;
    }
    story.lose(SEMAPHORE, 0)?;
    story.run_step(SEMAPHORE, Follow(0, 3))?;
    let notes = story.data.iter().find(|(key, _)| *key.0 == *keys(SEMAPHORE).notes);
    same(&format!("{notes:?}").contains("@11@"), &false)
}

fn foreign_key(story: &mut Story<'_>) -> Outcome {
    let notes = keys(SEMAPHORE).notes;
    story.server.ask(cmd("SET").arg(&*notes).arg("foreign").arg("PX").arg(5_000))?;
    let part = |lock, client| Part { lock, client, request: Request::ANY };
    let parts = [part(MUTEX, writer(10, 1, 30)), part(SEMAPHORE, permits(1, 10, 1, 30))];
    same(&story.take_together(&parts).is_err(), &true)
}

/// An adopted hold has expired, but is still in the data.
fn late_copies(story: &mut Story<'_>) -> Outcome {
    story.run_step(SEMAPHORE, Acquire(permits(1, 14, 2, 30)))?;
    story.run_step(SEMAPHORE, Pass(2_000))?;
    let adopt = semaphore::adopt(&keys(SEMAPHORE), permits(1, 13, 2, 1).words().acquisition());
    same(&story.once(&adopt, AdoptReply::decode)?, &AdoptReply::Cancelled)
}

/// After a minute, the next call to arm the latch removes old ones from the data.
fn old_arms(story: &mut Story<'_>) -> Outcome {
    for call in [101, 102, 103] {
        story.arm(call, 1, 90_000)?;
        story.count_down(story.latch.number(), 0)?;
        let ids = format!("{:?}", story.data.iter().find(|(key, _)| *key.0 == *latch::keys()[1]));
        same(&ids.contains("a101"), &(call < 103))?;
        story.reset(story.latch.number())?;
        story.run_step(LATCH, Pass(31_000))?;
    }
    Ok(())
}

/// A generation leaves more ids than one call removes. The next one of the same size removes them all.
fn old_counts(story: &mut Story<'_>) -> Outcome {
    for (call, first) in [(101, 1_000), (102, 2_000)] {
        story.arm(call, 20, 90_000)?;
        for number in first..first + 20 {
            story.count_down(story.latch.number(), number)?;
        }
        let ids = story.server.ask(cmd("ZCARD").arg(&*latch::keys()[1]))?.reply;
        same(&ids, &redis::Value::Int(21))?;
        story.run_step(LATCH, Pass(61_000))?;
        story.reset(story.latch.number())?;
    }
    Ok(())
}
