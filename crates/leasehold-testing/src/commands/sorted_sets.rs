//! Sorted sets.

use std::ops::Range;
use std::sync::Arc;

use super::arguments::{float, integer, is};
use super::{Arguments, Outcome};
use crate::database::Database;
use crate::error::Error;
use crate::reply::Reply;
use crate::store::{Bound, SortedSet};

/// `ZADD key [NX | XX] score member [score member …]`
pub(super) fn zadd(database: &mut Database, arguments: Arguments<'_>) -> Outcome {
    let (key, rest) = (arguments[0], &arguments[1..]);
    let (only_new, only_known) = (is(rest[0], "NX"), is(rest[0], "XX"));
    let (pairs, odd) = rest[usize::from(only_new || only_known)..].as_chunks::<2>();
    if !odd.is_empty() || pairs.is_empty() {
        return Err(Error::Syntax);
    }
    let scores = pairs.iter().map(|[score, _]| float(score)).collect::<Result<Vec<_>, _>>()?;
    if only_known {
        let known = database.store.read::<SortedSet>(key)?;
        if !known.is_some_and(|set| pairs.iter().any(|[_, member]| set.score(member).is_some())) {
            return Ok(Reply::count(0));
        }
    }
    let added = database.store.add_to(key, |set: &mut SortedSet| {
        let members = pairs.iter().map(|[_, member]| *member).zip(scores);
        let add = |&(member, score): &(&[u8], f64)| {
            let is_left_out = (only_new || only_known) && set.score(member).is_some() == only_new;
            !is_left_out && set.insert(member, score)
        };
        members.filter(add).count()
    })?;
    Ok(Reply::count(added))
}

pub(super) fn zrem(database: &mut Database, arguments: Arguments<'_>) -> Outcome {
    let removed = database.store.take_from(arguments[0], |set: &mut SortedSet| {
        arguments[1..].iter().filter(|member| set.remove(member)).count()
    })?;
    Ok(Reply::count(removed))
}

pub(super) fn zremrangebyrank(database: &mut Database, arguments: Arguments<'_>) -> Outcome {
    let (start, stop) = (integer(arguments[1])?, integer(arguments[2])?);
    let removed = database.store.take_from(arguments[0], |set: &mut SortedSet| {
        let ranks = ranks(set.len(), start, stop);
        set.remove_ranks(ranks.clone());
        ranks.len()
    })?;
    Ok(Reply::count(removed))
}

pub(super) fn zcard(database: &mut Database, arguments: Arguments<'_>) -> Outcome {
    let set = database.store.read::<SortedSet>(arguments[0])?;
    Ok(Reply::count(set.map_or(0, SortedSet::len)))
}

pub(super) fn zcount(database: &mut Database, arguments: Arguments<'_>) -> Outcome {
    let (min, max) = bounds(arguments[1], arguments[2])?;
    let set = database.store.read::<SortedSet>(arguments[0])?;
    Ok(Reply::count(set.map_or(0, |set| set.ranks_between(min, max).len())))
}

pub(super) fn zscore(database: &mut Database, arguments: Arguments<'_>) -> Outcome {
    let set = database.store.read::<SortedSet>(arguments[0])?;
    Ok(score_of(set, arguments[1]))
}

pub(super) fn zmscore(database: &mut Database, arguments: Arguments<'_>) -> Outcome {
    let set = database.store.read::<SortedSet>(arguments[0])?;
    Ok(Reply::List(arguments[1..].iter().map(|member| score_of(set, member)).collect()))
}

fn score_of(set: Option<&SortedSet>, member: &[u8]) -> Reply {
    set.and_then(|set| set.score(member)).map_or(Reply::Nil, Reply::Double)
}

pub(super) fn zrank(database: &mut Database, arguments: Arguments<'_>) -> Outcome {
    let set = database.store.read::<SortedSet>(arguments[0])?;
    Ok(set.and_then(|set| set.rank(arguments[1])).map_or(Reply::Nil, Reply::count))
}

/// `ZRANDMEMBER key count`, with a count that is not negative: each member at most once.
pub(super) fn zrandmember(database: &mut Database, arguments: Arguments<'_>) -> Outcome {
    let &[key, count] = arguments else { return Err(Error::Syntax) };
    let count = usize::try_from(integer(count)?).map_err(|_| Error::Syntax)?;
    let members = database.store.read::<SortedSet>(key)?.map_or(&[][..], SortedSet::members);
    let chosen = database.random.choose_multiple(members, count);
    Ok(Reply::List(chosen.into_iter().map(|(_, member)| Reply::bulk(&**member)).collect()))
}

/// `ZRANGE key start stop [BYSCORE [REV] [LIMIT offset count]] [WITHSCORES]`
pub(super) fn zrange(database: &mut Database, arguments: Arguments<'_>) -> Outcome {
    range(database, arguments, &Options::default().read(&arguments[3..])?)
}

/// `ZRANGEBYSCORE key min max [LIMIT offset count] [WITHSCORES]`
pub(super) fn zrangebyscore(database: &mut Database, arguments: Arguments<'_>) -> Outcome {
    let by_score = Options { by_score: true, ..Options::default() };
    range(database, arguments, &by_score.read(&arguments[3..])?)
}

/// The options of a range.
#[derive(Default)]
struct Options {
    by_score: bool,
    reversed: bool,
    with_scores: bool,
    /// How many members are skipped, and how many are listed after them.
    limit: Option<(i64, i64)>,
}

impl Options {
    fn read(mut self, arguments: Arguments<'_>) -> Result<Self, Error> {
        let mut rest = arguments.iter();
        while let Some(option) = rest.next() {
            if is(option, "WITHSCORES") {
                self.with_scores = true;
            } else if is(option, "BYSCORE") {
                self.by_score = true;
            } else if is(option, "REV") {
                self.reversed = true;
            } else if is(option, "LIMIT") {
                let (Some(offset), Some(count)) = (rest.next(), rest.next()) else {
                    return Err(Error::Syntax);
                };
                self.limit = Some((integer(offset)?, integer(count)?));
            } else {
                return Err(Error::Syntax);
            }
        }
        let needs_scores = self.reversed || self.limit.is_some();
        if needs_scores && !self.by_score { Err(Error::Syntax) } else { Ok(self) }
    }
}

fn range(database: &mut Database, arguments: Arguments<'_>, options: &Options) -> Outcome {
    let &[key, start, stop, ..] = arguments else { return Err(Error::Syntax) };
    let members = if options.by_score {
        let (min, max) = if options.reversed { bounds(stop, start)? } else { bounds(start, stop)? };
        let set = database.store.read::<SortedSet>(key)?;
        set.map_or(&[][..], |set| &set.members()[set.ranks_between(min, max)])
    } else {
        let (start, stop) = (integer(start)?, integer(stop)?);
        let set = database.store.read::<SortedSet>(key)?;
        set.map_or(&[][..], |set| &set.members()[ranks(set.len(), start, stop)])
    };
    Ok(listed(members, options))
}

fn listed(members: &[(f64, Arc<[u8]>)], options: &Options) -> Reply {
    let (offset, count) = options.limit.unwrap_or((0, -1));
    // A negative offset finds nothing, a negative count everything.
    let offset = usize::try_from(offset).unwrap_or(usize::MAX);
    let count = usize::try_from(count).unwrap_or(usize::MAX);
    let place = |place: usize| if options.reversed { members.len() - 1 - place } else { place };
    let chosen = (0..members.len()).skip(offset).take(count).map(|at| &members[place(at)]);
    if options.with_scores {
        let scored = chosen.map(|(score, member)| (Reply::bulk(&**member), Reply::Double(*score)));
        return Reply::Scored(scored.collect());
    }
    Reply::List(chosen.map(|(_, member)| Reply::bulk(&**member)).collect())
}

/// `min` and `max` of a range of scores; `(` excludes the number that follows.
fn bounds(min: &[u8], max: &[u8]) -> Result<(Bound, Bound), Error> {
    let bound = |text: &[u8]| {
        let number = text.strip_prefix(b"(");
        let score = float(number.unwrap_or(text)).map_err(|_| "ERR min or max is not a float");
        score.map(|score| Bound { score, excluded: number.is_some() })
    };
    Ok((bound(min)?, bound(max)?))
}

/// The ranks from `start` to `stop`, both included; negative ones count from the end.
fn ranks(len: usize, start: i64, stop: i64) -> Range<usize> {
    let len = i64::try_from(len).expect("a length fits");
    let from_end = |rank: i64| if rank < 0 { len + rank } else { rank };
    let (start, end) = (from_end(start).max(0), (from_end(stop) + 1).clamp(0, len));
    let rank = |rank: i64| usize::try_from(rank).expect("not negative");
    if start < end { rank(start)..rank(end) } else { 0..0 }
}
