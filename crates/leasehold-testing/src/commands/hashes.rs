//! Hashes.

use super::{Arguments, Outcome};
use crate::database::Database;
use crate::reply::Reply;
use crate::store::Hash;

pub(super) fn hset(database: &mut Database, arguments: Arguments<'_>) -> Outcome {
    let (pairs, rest) = arguments[1..].as_chunks::<2>();
    if !rest.is_empty() {
        return Err("ERR wrong number of arguments for 'hset' command".into());
    }
    let added = database.store.add_to(arguments[0], |hash: &mut Hash| {
        let set = |[field, value]: &[&[u8]; 2]| hash.insert(field.to_vec(), value.to_vec());
        pairs.iter().map(set).filter(Option::is_none).count()
    })?;
    Ok(Reply::count(added))
}

pub(super) fn hget(database: &mut Database, arguments: Arguments<'_>) -> Outcome {
    let hash = database.store.read::<Hash>(arguments[0])?;
    Ok(value_of(hash, arguments[1]))
}

pub(super) fn hmget(database: &mut Database, arguments: Arguments<'_>) -> Outcome {
    let hash = database.store.read::<Hash>(arguments[0])?;
    Ok(Reply::List(arguments[1..].iter().map(|field| value_of(hash, field)).collect()))
}

fn value_of(hash: Option<&Hash>, field: &[u8]) -> Reply {
    let value = hash.and_then(|hash| hash.get(field));
    value.map_or(Reply::Nil, |value| Reply::Bulk(value.clone()))
}

pub(super) fn hgetall(database: &mut Database, arguments: Arguments<'_>) -> Outcome {
    let hash = database.store.read::<Hash>(arguments[0])?;
    let pairs = hash.into_iter().flatten();
    let mut pairs: Vec<_> =
        pairs.map(|(field, value)| (Reply::bulk(&**field), Reply::bulk(&**value))).collect();
    if database.shuffles_hashes {
        database.random.shuffle(&mut pairs);
    }
    Ok(Reply::Map(pairs))
}

/// `HSCAN key cursor [COUNT count]` returns all fields at once, as Redis does for a small hash.
pub(super) fn hscan(database: &mut Database, arguments: Arguments<'_>) -> Outcome {
    let pairs = database.store.read::<Hash>(arguments[0])?.into_iter().flatten();
    let found = pairs.flat_map(|(field, value)| [Reply::bulk(&**field), Reply::bulk(&**value)]);
    Ok(Reply::List(vec![Reply::bulk("0"), Reply::List(found.collect())]))
}

pub(super) fn hlen(database: &mut Database, arguments: Arguments<'_>) -> Outcome {
    let hash = database.store.read::<Hash>(arguments[0])?;
    Ok(Reply::count(hash.map_or(0, Hash::len)))
}

pub(super) fn hexists(database: &mut Database, arguments: Arguments<'_>) -> Outcome {
    let hash = database.store.read::<Hash>(arguments[0])?;
    Ok(Reply::Int(hash.is_some_and(|hash| hash.contains_key(arguments[1])).into()))
}

pub(super) fn hdel(database: &mut Database, arguments: Arguments<'_>) -> Outcome {
    let removed = database.store.take_from(arguments[0], |hash: &mut Hash| {
        arguments[1..].iter().filter(|field| hash.shift_remove(**field).is_some()).count()
    })?;
    Ok(Reply::count(removed))
}
