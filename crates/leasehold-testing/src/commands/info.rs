//! `INFO`, with the few fields that leasehold reads.

use super::{Arguments, Outcome};
use crate::database::{Database, History};
use crate::reply::Reply;

/// Returns all sections, whichever were asked for.
pub(super) fn info(database: &mut Database, _: Arguments<'_>) -> Outcome {
    let History { run, promotions, evictions, attached, replicas } = database.history;
    let role = if database.is_read_only { "slave" } else { "master" };
    Ok(Reply::bulk(format!(
        "# Server\r\nredis_version:7.0.15\r\nredis_mode:standalone\r\nrun_id:{run:040x}\r\n\
         # Memory\r\nmaxmemory:0\r\nmaxmemory_policy:noeviction\r\n\
         # Persistence\r\naof_enabled:0\r\n\
         # Stats\r\nsync_full:{attached}\r\nsync_partial_ok:0\r\nevicted_keys:{evictions}\r\n\
         # Replication\r\nrole:{role}\r\nconnected_slaves:{replicas}\r\nmaster_replid:{promotions:040x}\r\n"
    )))
}
