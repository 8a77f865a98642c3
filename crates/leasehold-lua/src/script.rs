//! A script: the text of its own file, together with the shared pieces that it names.

use std::fmt;
use std::sync::OnceLock;

/// What scripts include: the shared pieces of `lua/lib`, and the scripts that `together` and `list` run.
const LIBRARY: &[(&str, &str)] = &[
    ("acquire", include_str!("../lua/lib/acquire.lua")),
    ("adopt", include_str!("../lua/lib/adopt.lua")),
    ("check", include_str!("../lua/lib/check.lua")),
    ("clock", include_str!("../lua/lib/clock.lua")),
    ("codes", include_str!("../lua/lib/codes.lua")),
    ("each_call", include_str!("../lua/lib/each_call.lua")),
    ("each_short_path", include_str!("../lua/lib/each_short_path.lua")),
    ("failure", include_str!("../lua/lib/failure.lua")),
    ("force", include_str!("../lua/lib/force.lua")),
    ("group", include_str!("../lua/lib/group.lua")),
    ("hand_over", include_str!("../lua/lib/hand_over.lua")),
    ("ids", include_str!("../lua/lib/ids.lua")),
    ("inspect", include_str!("../lua/lib/inspect.lua")),
    ("job", include_str!("../lua/lib/job.lua")),
    ("join", include_str!("../lua/lib/join.lua")),
    ("latch", include_str!("../lua/lib/latch.lua")),
    ("limit", include_str!("../lua/lib/limit.lua")),
    ("marks", include_str!("../lua/lib/marks.lua")),
    ("mutex", include_str!("../lua/lib/mutex.lua")),
    ("hand_over_permits", include_str!("../lua/lib/hand_over_permits.lua")),
    ("queue", include_str!("../lua/lib/queue.lua")),
    ("release", include_str!("../lua/lib/release.lua")),
    ("renew", include_str!("../lua/lib/renew.lua")),
    ("rwlock", include_str!("../lua/lib/rwlock.lua")),
    ("semaphore", include_str!("../lua/lib/semaphore.lua")),
    ("settle", include_str!("../lua/lib/settle.lua")),
    ("shares", include_str!("../lua/lib/shares.lua")),
    ("sole_hold", include_str!("../lua/lib/sole_hold.lua")),
    ("notify_latch", include_str!("../lua/lib/notify_latch.lua")),
    ("terms", include_str!("../lua/lib/terms.lua")),
    ("token", include_str!("../lua/lib/token.lua")),
    ("waiters", include_str!("../lua/lib/waiters.lua")),
    ("latch/look", include_str!("../lua/latch/look.lua")),
    ("mutex/acquire", include_str!("../lua/mutex/acquire.lua")),
    ("mutex/inspect", include_str!("../lua/mutex/inspect.lua")),
    ("mutex/queue", include_str!("../lua/mutex/queue.lua")),
    ("mutex/release", include_str!("../lua/mutex/release.lua")),
    ("rwlock/acquire", include_str!("../lua/rwlock/acquire.lua")),
    ("rwlock/inspect", include_str!("../lua/rwlock/inspect.lua")),
    ("rwlock/release", include_str!("../lua/rwlock/release.lua")),
    ("semaphore/acquire", include_str!("../lua/semaphore/acquire.lua")),
    ("semaphore/inspect", include_str!("../lua/semaphore/inspect.lua")),
    ("semaphore/release", include_str!("../lua/semaphore/release.lua")),
];

/// The line that names a shared piece, and is replaced by it. So a script can handle its usual case before it pays for
/// the pieces that only other cases need.
const INCLUDE: &str = "--#include ";

/// One Lua script of the protocol.
pub struct Script {
    name: &'static str,
    body: &'static str,
    source: OnceLock<String>,
    hash: OnceLock<String>,
}

impl Script {
    /// A script from the text of its own file.
    pub(crate) const fn new(name: &'static str, body: &'static str) -> Self {
        Self { name, body, source: OnceLock::new(), hash: OnceLock::new() }
    }

    /// Its name in errors and logs: `<primitive>/<verb>`.
    pub fn name(&self) -> &'static str {
        self.name
    }

    /// The whole text, for `EVAL`.
    pub fn source(&self) -> &str {
        self.source.get_or_init(|| expand(self.body, &mut Vec::new()))
    }

    /// The digest for `EVALSHA`. This crate has no dependencies, so the caller provides the digest function, which is
    /// called once.
    pub fn hash(&self, sha1_hex: impl FnOnce(&str) -> String) -> &str {
        self.hash.get_or_init(|| sha1_hex(self.source()))
    }

    /// The text of its own file, without the shared pieces.
    pub fn body(&self) -> &'static str {
        self.body
    }
}

impl fmt::Debug for Script {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Script").field(&self.name).finish()
    }
}

/// Replaces the lines that include a piece, unless `known` shows that it is in scope already. An indented line is inside
/// a block, so what it includes is not in scope afterwards. `scripts/lint-lua` does the same.
fn expand<'a>(body: &'a str, known: &mut Vec<&'a str>) -> String {
    let mut source = String::with_capacity(body.len() * 4);
    for line in body.lines() {
        let name = line.trim_start().strip_prefix(INCLUDE).unwrap_or_default();
        if known.contains(&name) {
            continue;
        }
        if let Some(text) = piece(name) {
            let outside = known.len();
            known.push(name);
            source.push_str(&expand(text, known));
            if line.starts_with(' ') {
                known.truncate(outside);
            }
        } else {
            source.push_str(line);
        }
        source.push('\n');
    }
    source
}

fn piece(name: &str) -> Option<&'static str> {
    LIBRARY.iter().find(|(known, _)| *known == name).map(|(_, text)| *text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shared_piece_replaces_its_line() {
        let source = expand("local a = 1\n--#include clock\nreturn a", &mut Vec::new());
        let (before, after) = source.split_once("redis.call('TIME')").unwrap();
        assert!(before.starts_with("local a = 1"));
        assert!(after.trim_end().ends_with("return a"));
    }

    #[test]
    fn included_text_uses_the_pieces_around_it() {
        let source = expand("--#include clock\n--#include mutex/acquire", &mut Vec::new());
        assert_eq!(source.matches("redis.call('TIME')").count(), 1);
        assert_eq!(source.matches("local function mint(").count(), 1);
    }

    #[test]
    fn piece_in_a_block_is_included_again_after_it() {
        let source = expand("do\n  --#include clock\nend\n--#include token", &mut Vec::new());
        assert_eq!(source.matches("redis.call('TIME')").count(), 2);
    }

    #[test]
    fn unknown_piece_stays_a_comment() {
        assert_eq!(expand("--#include nothing", &mut Vec::new()), "--#include nothing\n");
    }
}
