//! Reads all data of the server at one moment, and prints it. `tests/upgrade/README.md` describes the format.

use bstr::ByteSlice;
use leasehold::redis::{self, InfoDict};
use serde_json::{Map, Value, json};

use crate::Result;
use crate::writer::Writer;

const READ_ALL: &str = "
local keys = {}
for _, key in ipairs(redis.call('KEYS', '*')) do
  local kind = redis.call('TYPE', key).ok
  local words = kind == 'hash' and redis.call('HGETALL', key)
    or kind == 'zset' and redis.call('ZRANGE', key, 0, -1, 'WITHSCORES')
    or { redis.call('GET', key) }
  keys[#keys + 1] = { key, kind, redis.call('PEXPIRETIME', key), words }
end
return { redis.call('TIME'), keys }";

/// A key's name, type, expiry and value.
type Key = (Vec<u8>, String, i64, Vec<Vec<u8>>);

pub(crate) async fn print(writer: &Writer) -> Result {
    let connection = &mut writer.connection.clone();
    let ((seconds, micros), mut keys): ((u64, u64), Vec<Key>) =
        redis::cmd("EVAL").arg(READ_ALL).arg(0).query_async(connection).await?;
    let info: InfoDict = redis::cmd("INFO").query_async(connection).await?;
    let inboxes: Vec<String> = redis::cmd("PUBSUB").arg("CHANNELS").query_async(connection).await?;
    let header = json!({
        "time_us": seconds * 1_000_000 + micros,
        "redis_version": info.get::<String>("redis_version"),
        "run_id": info.get::<String>("run_id"),
        "master_replid": info.get::<String>("master_replid"),
        "inboxes": inboxes,
        "pid": std::process::id(),
        "holds": writer.holds,
    });
    println!("{header}");
    keys.sort();
    for (key, kind, expires_ms, words) in keys {
        let value = if kind == "string" { escape(&words[0]).into() } else { pairs(&words) };
        println!("{}", json!([escape(&key), kind, (expires_ms >= 0).then_some(expires_ms), value]));
    }
    Ok(())
}

fn pairs(words: &[Vec<u8>]) -> Value {
    let pairs = words.chunks(2).map(|pair| (escape(&pair[0]), escape(&pair[1]).into()));
    Map::from_iter(pairs).into()
}

/// Leaves spaces as they are.
fn escape(bytes: &[u8]) -> String {
    Vec::from_iter(bytes.split_str(" ").map(|word| word.escape_bytes().to_string())).join(" ")
}
