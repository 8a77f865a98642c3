//! Keys of any type, their expiry, and the clock.

use super::arguments::{integer, is};
use super::{Arguments, Outcome};
use crate::database::Database;
use crate::error::Error;
use crate::reply::Reply;

pub(super) fn time(database: &mut Database, _: Arguments<'_>) -> Outcome {
    let now_us = database.store.now_us();
    let parts = [now_us / 1_000_000, now_us % 1_000_000];
    Ok(Reply::List(parts.map(|part| Reply::bulk(part.to_string())).into()))
}

/// A key that is named twice counts twice.
pub(super) fn exists(database: &mut Database, arguments: Arguments<'_>) -> Outcome {
    let found = arguments.iter().filter(|key| database.store.entry(key).is_some());
    Ok(Reply::count(found.count()))
}

pub(super) fn del(database: &mut Database, arguments: Arguments<'_>) -> Outcome {
    let removed = arguments.iter().filter(|key| database.store.remove(key));
    Ok(Reply::count(removed.count()))
}

pub(super) fn pttl(database: &mut Database, arguments: Arguments<'_>) -> Outcome {
    let now_ms = database.store.now_ms();
    let left = match database.store.entry(arguments[0]).map(|entry| entry.expires_ms) {
        None => -2,
        Some(None) => -1,
        Some(Some(expires_ms)) => expires_ms - now_ms,
    };
    Ok(Reply::Int(left))
}

pub(super) fn pexpire(database: &mut Database, arguments: Arguments<'_>) -> Outcome {
    let expires_ms = database.store.now_ms().checked_add(integer(arguments[1])?);
    let expires_ms = expires_ms.ok_or("ERR invalid expire time in 'pexpire' command")?;
    Ok(Reply::Int(database.store.expire_at(arguments[0], expires_ms).into()))
}

pub(super) fn pexpireat(database: &mut Database, arguments: Arguments<'_>) -> Outcome {
    let expires_ms = integer(arguments[1])?;
    Ok(Reply::Int(database.store.expire_at(arguments[0], expires_ms).into()))
}

pub(super) fn persist(database: &mut Database, arguments: Arguments<'_>) -> Outcome {
    Ok(Reply::Int(database.store.persist(arguments[0]).into()))
}

pub(super) fn flushall(database: &mut Database, arguments: Arguments<'_>) -> Outcome {
    if arguments.iter().any(|option| !is(option, "SYNC") && !is(option, "ASYNC")) {
        return Err(Error::Syntax);
    }
    database.store.clear();
    Ok(Reply::OK)
}
