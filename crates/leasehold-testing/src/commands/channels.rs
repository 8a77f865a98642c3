//! Messages.

use super::arguments::is;
use super::{Arguments, Outcome};
use crate::database::Database;
use crate::error::Error;
use crate::reply::Reply;

pub(super) fn publish(database: &mut Database, arguments: Arguments<'_>) -> Outcome {
    Ok(Reply::count(database.channels.publish(arguments[0], arguments[1])))
}

/// Supports only `PUBSUB NUMSUB`.
pub(super) fn pubsub(database: &mut Database, arguments: Arguments<'_>) -> Outcome {
    let (subcommand, channels) = (arguments[0], &arguments[1..]);
    if !is(subcommand, "NUMSUB") {
        let name = String::from_utf8_lossy(subcommand);
        return Err(Error::Other(
            format!("ERR unknown subcommand '{name}'. Try PUBSUB HELP.").into(),
        ));
    }
    let counted = channels.iter().flat_map(|&channel| {
        [Reply::bulk(channel), Reply::count(database.channels.count(channel))]
    });
    Ok(Reply::List(counted.collect()))
}
