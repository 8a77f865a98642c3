//! Shows that the checks and the dumps cover each other.

use std::collections::BTreeSet;
use std::ops::{Bound, RangeBounds};

use wildmatch::WildMatch;

use crate::dump::{Dump, PREFIX, RELEASES, folder, position};
use crate::{jobs, latches, limits, locks, quarantine, queues, waiters};

/// Lists the checks of a module as `function: releases, keys;`, and makes a test of each.
///
/// Each item of `keys` is a key without [`PREFIX`], escaped as in a dump. The suffixes of further keys may follow,
/// separated by spaces. `*` stands for any text.
macro_rules! checks {
    ($($check:ident: $releases:expr, $keys:expr;)*) => {
        pub(crate) fn coverage() -> Vec<$crate::inventory::Coverage> {
            vec![$($crate::inventory::Coverage::new($releases, &$keys)),*]
        }

        mod in_each_dump {$(
            #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
            async fn $check() {
                for release in $crate::inventory::releases_in($releases) {
                    println!("the dump of {release}");
                    super::$check(&$crate::dump::Dump::read(release)).await;
                }
            }
        )*}
    };
}
pub(crate) use checks;

/// The keys that one check expects in the dumps of some releases.
pub(crate) struct Coverage {
    releases: &'static [&'static str],
    keys: Vec<WildMatch>,
}

impl Coverage {
    pub(crate) fn new(releases: impl RangeBounds<&'static str>, families: &[&str]) -> Self {
        let mut keys = Vec::new();
        for family in families {
            let mut words = family.split(' ');
            let key = words.next().expect("a key");
            let suffixes = std::iter::once("").chain(words);
            keys.extend(suffixes.map(|suffix| WildMatch::new(&format!("{PREFIX}{key}{suffix}"))));
        }
        Self { releases: releases_in(releases), keys }
    }
}

pub(crate) fn releases_in(range: impl RangeBounds<&'static str>) -> &'static [&'static str] {
    let index = |bound: Bound<&&str>| bound.map(|release| position(release));
    let releases = &RELEASES[(index(range.start_bound()), index(range.end_bound()))];
    assert!(!releases.is_empty(), "a check applies to no release");
    releases
}

fn checked_keys(release: &str) -> Vec<WildMatch> {
    let subjects = [
        jobs::coverage(),
        latches::coverage(),
        limits::coverage(),
        locks::coverage(),
        quarantine::coverage(),
        queues::coverage(),
        waiters::coverage(),
    ];
    let checks = subjects.into_iter().flatten().filter(|check| check.releases.contains(&release));
    checks.flat_map(|check| check.keys).collect()
}

#[test]
fn every_key_of_a_dump_has_a_check() {
    let mut unchecked = Vec::new();
    for release in RELEASES {
        let checked = checked_keys(release);
        let keys = Dump::read(release).keys.into_keys();
        let keys = keys.filter(|key| !checked.iter().any(|pattern| pattern.matches(key)));
        unchecked.extend(keys.map(|key| format!("{release} {key}")));
    }
    assert!(unchecked.is_empty(), "no check lists {unchecked:#?}");
}

#[test]
fn every_dump_has_all_records_of_its_release() {
    let mut missing = BTreeSet::new();
    for release in RELEASES {
        let keys = Dump::read(release).keys;
        let patterns = checked_keys(release).into_iter();
        let patterns = patterns.filter(|pattern| !keys.keys().any(|key| pattern.matches(key)));
        missing.extend(patterns.map(|pattern| format!("{release} {pattern}")));
    }
    assert!(missing.is_empty(), "the dumps lack {missing:#?}");
}

#[test]
fn every_file_is_a_listed_dump() {
    let files = std::fs::read_dir(folder()).unwrap();
    let files =
        BTreeSet::from_iter(files.map(|file| file.unwrap().file_name().into_string().unwrap()));
    assert_eq!(files, RELEASES.map(|release| format!("{release}.jsonl")).into());
}
