//! Checks that need no server: a script touches only the keys that it was given, and its header lists them.

use leasehold_lua::scripts;

/// The names of keys, the same in every script and every shared piece.
const KEYS: [&str; 20] = [
    "holds",
    "queue",
    "timeouts",
    "token",
    "gone",
    "notes",
    "latch",
    "ids",
    "waiters",
    "record",
    "marker",
    "entries_key",
    "jobs_key",
    "due_key",
    "oldest_key",
    "failed_key",
    "seen_key",
    "idle_key",
    "pause_key",
    "hash_key",
];

/// The lines of a script and its pieces, without comments.
fn code(source: &str) -> impl Iterator<Item = &str> {
    let code = source.split_once("\n]]\n").map_or(source, |(_, code)| code);
    code.lines().map(|line| line.split("--").next().unwrap_or_default().trim())
}

fn is_key(name: &str) -> bool {
    KEYS.contains(&name.strip_prefix("lock.").or(name.strip_prefix("member.")).unwrap_or(name))
}

/// `ended` and `in_use` are lists of keys, which the release of a mutex and the acquire of a multi-lock collect.
fn is_given(key: &str) -> bool {
    let parts = ["keys[", "KEYS[", "unpack(keys", "unpack(ended", "unpack(in_use"];
    is_key(key) || parts.iter().any(|part| key.starts_with(part))
}

/// The keys that the commands of a line touch.
fn touched(line: &str) -> Vec<&str> {
    let calls =
        ["redis.call(", "redis.pcall("].into_iter().flat_map(|call| line.split(call).skip(1));
    let keys = calls.flat_map(|call| {
        let words = call.split([',', ')']).map(str::trim);
        let count = match call.split('\'').nth(1) {
            Some("TIME" | "INFO" | "PUBLISH" | "PUBSUB") => 0,
            Some("EXISTS" | "DEL") => {
                // The further arguments of `unpack` are no keys.
                call.split(['(', ')']).next().unwrap_or_default().matches(',').count()
            }
            Some(_) | None => 1,
        };
        words.skip(1).take(count)
    });
    keys.collect()
}

/// Whether a line gives the name of a key to something else.
fn renames(line: &str) -> bool {
    let Some((names, values)) = line.trim_start_matches("local ").split_once(" = ") else {
        return false;
    };
    let mut pairs = names.split(", ").zip(values.split(", ").chain(std::iter::repeat(values)));
    let are_all_keys = values.starts_with("keys_of(") || values.starts_with("unpack(keys, ");
    !are_all_keys && pairs.any(|(name, value)| is_key(name) && !is_given(value))
}

/// A cluster refuses a key that was not declared, and so do some other servers.
#[test]
fn scripts_touch_only_given_keys() {
    for script in scripts() {
        for line in code(script.source()) {
            assert!(touched(line).into_iter().all(is_given), "{}: {line}", script.name());
            assert!(!renames(line), "{}: {line}", script.name());
        }
    }
}

#[test]
fn undeclared_keys_are_noticed() {
    for line in ["redis.call('GET', holds .. ':x')", "redis.pcall('EXISTS', queue, id)"] {
        assert!(!touched(line).into_iter().all(is_given), "{line}");
    }
    assert!(renames("local token = holds .. ':token'"));
    assert!(renames("lock.token, id = words[1], keys[1]"));
    assert!(renames("member.token = id") && renames("local holds, queue = unpack(elements, 2, 3)"));
}

/// A name, and the place of `KEYS` or `ARGV` that it stands for.
type Slot<'a> = (&'a str, &'a str);

/// The slots of a header, and those that the first lines give names to.
fn slots(body: &str) -> (Vec<Slot<'_>>, Vec<Slot<'_>>) {
    let (header, _) = body.split_once("\n]]\n").expect("a header");
    let lines =
        header.lines().filter(|line| line.starts_with("KEYS[") || line.starts_with("ARGV["));
    let said = lines.map(|line| {
        let mut words = line.split_whitespace();
        let slot = words.next().unwrap_or_default();
        // An open end is the whole array.
        (words.next().unwrap_or_default(), if slot.contains('…') { &slot[..4] } else { slot })
    });
    let reads_input = |line: &str| {
        line.split_once(" = ").is_some_and(|(_, it)| it.contains("KEYS") || it.contains("ARGV"))
    };
    let given = code(body).take_while(|line| line.is_empty() || reads_input(line));
    let given = given.filter_map(|line| line.strip_prefix("local ")?.split_once(" = "));
    let pairs = given.flat_map(|(names, values)| {
        let slots = values
            .split(", ")
            .map(|value| value.trim_start_matches("tonumber(").trim_end_matches(')'));
        names.split(", ").zip(slots)
    });
    (said.collect(), pairs.collect())
}

#[test]
fn headers_name_keys_and_arguments() {
    for script in scripts() {
        let (mut said, mut given) = slots(script.body());
        said.sort_unstable();
        given.sort_unstable();
        assert_eq!(said, given, "{}", script.name());
    }
}

#[test]
fn every_shared_piece_is_included() {
    for script in scripts() {
        assert!(
            !script.source().contains("--#include"),
            "{} names an unknown piece",
            script.name()
        );
    }
}

/// `scripts/lint-lua` cannot tell, because no script uses all that its pieces define.
#[test]
fn every_definition_in_a_piece_is_used() {
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/lua/lib");
    let words = |line: &str| -> Vec<String> {
        let words = line.split(|it: char| !it.is_alphanumeric() && it != '_');
        words.filter(|word| !word.is_empty()).map(str::to_owned).collect()
    };
    let used: Vec<Vec<String>> =
        scripts().iter().map(|script| code(script.source()).flat_map(words).collect()).collect();
    for piece in std::fs::read_dir(folder).expect("the pieces") {
        let text = std::fs::read_to_string(piece.expect("a piece").path()).expect("its text");
        let definitions = text.lines().filter_map(|line| line.strip_prefix("local "));
        for name in definitions.filter_map(|line| line.split(['(', '=']).next()).flat_map(words) {
            let is_used = |words: &Vec<String>| words.iter().filter(|it| **it == name).count() > 1;
            assert!(used.iter().any(is_used), "no script uses {name}");
        }
    }
}

/// A kind that one of these scripts lacks would fail only when a multi-lock is acquired, or when it is listed.
#[test]
fn scripts_for_several_locks_know_every_kind() {
    for name in ["multi/acquire", "operator/list"] {
        let script = scripts().into_iter().find(|script| script.name() == name).expect("a script");
        let (_, table) = script.body().split_once("local KINDS =").expect("a table");
        let (table, _) = table.split_once("\n\n").expect("its end");
        for verbs in leasehold_lua::kinds() {
            assert!(table.contains(&format!(" {} = ", verbs.kind)), "{name}: {}", verbs.kind);
        }
    }
}
