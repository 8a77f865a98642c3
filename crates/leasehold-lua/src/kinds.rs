//! The table of the kinds that can be held. Groups, the preflight and the command find them here.
//!
//! The slow paths of the scripts work on a `lock`: a Lua table with its keys, the caller's terms, and these methods of its kind.
//!
//! | Method | What it does |
//! |---|---|
//! | `open` | makes the table from the terms and the `key_count` keys of the kind |
//! | `read_hold` | comes first; a mutex reads its holds and ignores expired ones, the others remove up to 256 and set `unswept` to 1 if more may be left |
//! | `holds_id`, `cools`, `left_of`, `token_of` | whether an id holds or cools down, for how long, and with which token |
//! | `fits` | 1 if an id could hold now, 0 if it has to wait, -1 if it never can |
//! | `token_for`, `take` | makes the token of a new hold; begins that hold |
//! | `may_reenter`, `is_crowded`, `reenter` | whether an id can join a hold of its owner, whether that owner has too many; joins it |
//! | `drop_entry`, `end_now` | releases a hold, perhaps into a cool-down; ends either at once |
//! | `hold_left`, `who_holds`, `describe` | the time until the first hold ends, or the last entry of a mutex; a holder for a waiter that gives up; a hold for people |
//! | `why_not_held` | the reason for a release that finds no hold |
//! | `unusual` | the ids that a check has to handle one by one |
//! | `prepare` | for a multi-lock: applies the limit and returns it, and fails if a key has a wrong type |
//!
//! # Adding a kind
//!
//! `CONTRIBUTING.md` has the steps for every primitive. A new kind also needs these:
//!
//! 1. Scripts. Skip this if the scripts of another kind fit, as the mutex's do for the fair lock.
//!    - Write `lua/lib/<kind>.lua` with the methods above.
//!    - In `lua/<kind>/`, write the short scripts that include it: `acquire`, `check`, `release`, `renew`, `adopt`,
//!      `force_release` and `inspect`. Those of `rwlock` are a model.
//!    - Add the piece to `PIECES`, and `<kind>/inspect` to `NESTED`, in `src/script.rs`.
//!    - Use only the commands of the ACL rule in the guide's `operations.md`, so that existing Redis users keep working.
//! 2. The kind.
//!    - Write `src/<kind>.rs` with its `Verbs`: the name in its keys, its scripts, the keys that they take (`src/keys.rs`), and
//!      a `TrialPlan` for the preflight if it has scripts of its own. Add the module and its scripts to `src/lib.rs`.
//!    - Append the verbs to `KINDS` in this file.
//!    - Add the kind to `KINDS` in `lua/multi/acquire.lua` and in `lua/operator/list.lua`, and include its piece in both.
//!      `list.lua` also needs a function that includes its `inspect`. The test `tidy` fails if a table lacks the kind.
//!    - Metrics and spans use the name of the kind as their label `primitive`. For another label, add a line to
//!      `Verbs::primitive`.
//! 3. The command, in `crates/leasehold-cli`. Add the kind to `Kind` in `src/kind.rs`, or `ls`, `top` and `inspect` leave it
//!    out; a unit test there notices that. `describe` in `src/inventory.rs` decides what they show. To run programs under the
//!    lock, turn on its feature in `Cargo.toml`, and add it to `LockKind` in `src/hold/acquire.rs`.
//! 4. Tests. Add the crate to `tests/Cargo.toml` and `tests/simulation/Cargo.toml`, and the kind to
//!
//!    | Where | What it checks |
//!    |---|---|
//!    | `Kind` in `tests/src/scenarios/lock.rs`, and `tests/src/session_lock.rs` | every scenario, simulated and on real servers |
//!    | `tests/src/verbs.rs`, `tests/tests/server/rights.rs` | every method with missing permissions, a full server and lost scripts |
//!    | `rules/`, `story.rs` and `mistakes/list.rs` in `tests/tests/scripts` | new scripts against a model, and the model against mutants |
//!    | `budget` in `tests/tests/cost/locks.rs`, and `CROWDS` in `scripts.rs` beside it | how many commands its scripts run |
//!    | `primitive.rs`, `clients/` and `lock_state.rs` in `tests/simulation/src` | random runs with faults |
//!
//! 5. Documentation: `PROTOCOL.md`, the labels of `metrics.md`, and the kinds of `command_line.md` and `crates/leasehold-cli/README.md`.
//! 6. After the next release: the programs in `tests/upgrade/src/bin`, which have to compile against the last version. Add the
//!    kind's own feature to the lists in `scripts/releases.sh` and `scripts/api` at the same time.

use crate::verbs::Verbs;
use crate::{fair, multi, mutex, rwlock, semaphore};

/// `multi/acquire.lua` and `operator/list.lua` have to know each of them by its name.
static KINDS: [&Verbs; 5] =
    [&mutex::VERBS, &fair::VERBS, &rwlock::VERBS, &semaphore::VERBS, &multi::QUORUM];

/// All kinds that can be held. The first one is the mutex, whose scripts several others use.
pub fn kinds() -> impl Iterator<Item = &'static Verbs> {
    KINDS.into_iter()
}
