//! Strings.

use super::arguments::{integer, is};
use super::{Arguments, Outcome};
use crate::database::Database;
use crate::error::Error;
use crate::reply::Reply;
use crate::store::{StoredValue, Text};

pub(super) fn get(database: &mut Database, arguments: Arguments<'_>) -> Outcome {
    let found = database.store.read::<Text>(arguments[0])?;
    Ok(found.map_or(Reply::Nil, |text| Reply::Bulk(text.clone())))
}

/// `SET key value [XX] [PX milliseconds] [GET]`
pub(super) fn set(database: &mut Database, arguments: Arguments<'_>) -> Outcome {
    let (key, value, options) = (arguments[0], arguments[1], &arguments[2..]);
    let (mut lives_ms, mut returns_old, mut only_known) = (None, false, false);
    let mut options = options.iter();
    while let Some(option) = options.next() {
        if is(option, "PX") && lives_ms.is_none() {
            lives_ms = Some(options.next().ok_or(Error::Syntax)?);
        } else if is(option, "GET") {
            returns_old = true;
        } else if is(option, "XX") {
            only_known = true;
        } else {
            return Err(Error::Syntax);
        }
    }
    let expires_ms = lives_ms.map(|text| expiry(database.store.now_ms(), text)).transpose()?;
    let old = if returns_old { get(database, &[key])? } else { Reply::OK };
    if only_known && database.store.entry(key).is_none() {
        return Ok(Reply::Nil);
    }
    database.store.set(key, StoredValue::Text(value.to_vec()), expires_ms);
    Ok(old)
}

fn expiry(now_ms: i64, lives_ms: &[u8]) -> Result<i64, Error> {
    let lives_ms = integer(lives_ms)?;
    let expires_ms = now_ms.checked_add(lives_ms).filter(|_| lives_ms > 0);
    expires_ms.ok_or("ERR invalid expire time in 'set' command".into())
}
