//! Each example is one file that needs exactly the dependencies in its header. Building a project for each would take
//! minutes, so these tests compare the header with the names that the code uses.

use std::collections::BTreeSet;
use std::fs;

const PACKAGE: &str = include_str!("../../Cargo.toml");
const WORKSPACE: &str = include_str!("../../../Cargo.toml");

/// Each feature of `leasehold`, the names that need it, and the features that it includes.
const FEATURES: [(&str, &[&str], &[&str]); 14] = [
    ("cron", &["cron", "crontab", "quartz"], &["leader"]),
    ("deadpool", &["deadpool_redis"], &[]),
    ("fair-lock", &["FairLock"], &[]),
    ("http", &["for_http"], &["semaphore", "tower"]),
    ("latch", &["Latch"], &[]),
    ("leader", &["Role", "Schedule"], &[]),
    ("metrics", &["PrometheusBuilder"], &[]),
    ("multi-lock", &["MultiLock", "QuorumLock"], &[]),
    ("mutex", &["Mutex", "PassingMutex"], &[]),
    ("queue", &["JobQueue"], &[]),
    ("rwlock", &["RwLock"], &[]),
    ("semaphore", &["Semaphore"], &[]),
    ("serde", &["Deserialize", "Serialize"], &[]),
    ("tower", &["PermitLayer"], &["semaphore"]),
];

struct Example {
    name: String,
    header: String,
    /// Without comments.
    code: String,
}

fn examples() -> Vec<Example> {
    let read = |entry: std::io::Result<fs::DirEntry>| {
        let path = entry.unwrap().path();
        let text = fs::read_to_string(&path).expect("an example is a single file");
        let code = text.lines().map(|line| line.split("// ").next().unwrap());
        Example {
            name: path.file_stem().unwrap().to_str().unwrap().to_owned(),
            header: Vec::from_iter(text.lines().filter_map(|line| line.strip_prefix("//! ")))
                .join("\n"),
            code: Vec::from_iter(code.filter(|line| !line.starts_with("//!"))).join("\n"),
        }
    };
    let folder = fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/src/bin")).unwrap();
    let examples: Vec<_> = folder.map(read).collect();
    assert!(examples.len() >= 15);
    examples
}

/// The crates in a section of a manifest, each with the rest of its line.
fn section<'a>(manifest: &'a str, title: &str) -> Vec<(&'a str, &'a str)> {
    let lines = manifest.lines().skip_while(|line| *line != title).skip(1);
    let entries = lines
        .take_while(|line| !line.starts_with(['[', '`']))
        .filter_map(|line| line.split_once(" = "));
    entries.map(|(name, rest)| (name.trim_end_matches(".workspace"), rest)).collect()
}

fn quoted(text: &str) -> impl Iterator<Item = &str> {
    text.split('"').skip(1).step_by(2)
}

/// The dependencies of this package that begin a path in `code`.
fn crates_in(code: &str) -> BTreeSet<&'static str> {
    let paths = || code.split(|c: char| !c.is_alphanumeric() && !"_:".contains(c));
    let all = [section(PACKAGE, "[dependencies]"), section(PACKAGE, "[dev-dependencies]")].concat();
    let is_used = |name: &&str| {
        let start = name.replace('-', "_") + "::";
        paths().any(|path| path.starts_with(&start))
    };
    all.into_iter().map(|(name, _)| name).filter(is_used).collect()
}

#[test]
fn examples_stand_alone_and_are_listed() {
    let programs = [
        include_str!("short_runs.rs"),
        include_str!("durable_queue.rs"),
        include_str!("event_service.rs"),
        include_str!("services.rs"),
        include_str!("metrics.rs"),
        include_str!("switch_over.rs"),
        include_str!("tenant_limit.rs"),
        include_str!("tenant_queue.rs"),
        include_str!("shared_partitions.rs"),
    ];
    for Example { name, header, code } in examples() {
        for other_file in [
            "leasehold_examples",
            "leasehold_tests",
            "include!",
            "include_str!",
            "include_bytes!",
            "env!",
        ] {
            assert!(!code.contains(other_file), "{name} uses {other_file}");
        }
        let declares_module = |line: &str| line.contains("mod ") && line.ends_with(';');
        assert!(!code.lines().any(declares_module), "{name} has a module in another file");
        assert!(header.contains("cargo run"), "{name} does not say how to run it");
        assert!(
            include_str!("../../README.md").contains(&format!("(src/bin/{name}.rs)")),
            "{name} is not in the README"
        );
        assert!(
            programs.concat().contains(&format!("CARGO_BIN_EXE_{name}\"")),
            "no test runs {name}"
        );
    }
}

#[test]
fn headers_name_the_crates_in_use() {
    let known = section(WORKSPACE, "[workspace.dependencies]");
    for Example { name, header, code } in examples() {
        let [normal, dev] = ["[dependencies]", "[dev-dependencies]"].map(|it| section(&header, it));
        let all = [&normal[..], &dev[..]].concat();
        let names = |list: &[(&str, &str)]| {
            Vec::from_iter(BTreeSet::from_iter(list.iter().map(|it| it.0.to_owned())))
        };
        let program = code.split("#[cfg(test)]").next().unwrap();
        assert_eq!(names(&normal), Vec::from_iter(crates_in(program)), "{name}");
        assert_eq!(names(&all), Vec::from_iter(crates_in(&code)), "{name}");
        for (dependency, line) in all {
            let stated = quoted(line).next().unwrap();
            if dependency.starts_with("leasehold") {
                assert_eq!(stated, format!("../leasehold/crates/{dependency}"), "{name}");
                continue;
            }
            let (_, ours) = known.iter().find(|it| it.0 == dependency).unwrap();
            let version = quoted(ours).next().unwrap().to_owned() + ".";
            assert!(version.starts_with(&format!("{stated}.")), "{name}: {dependency} {stated}");
            for (of, feature) in [
                ("tokio", "full"),
                ("serde", "derive"),
                ("redis", "connection-manager"),
                ("metrics-exporter-prometheus", "http-listener"),
            ] {
                assert!(of != dependency || quoted(line).any(|it| it == feature), "{name}: {line}");
            }
        }
    }
}

#[test]
fn headers_name_the_features_in_use() {
    for Example { name, header, code } in examples() {
        let dependencies = section(&header, "[dependencies]");
        let Some((_, line)) = dependencies.iter().find(|it| it.0 == "leasehold") else { continue };
        let code = code.replace("tokio::sync::Mutex", "");
        let words: BTreeSet<_> = code.split(|c: char| !c.is_alphanumeric() && c != '_').collect();
        let needed =
            FEATURES.iter().filter(|(_, names, _)| names.iter().any(|it| words.contains(it)));
        let included: Vec<_> = needed.clone().flat_map(|(_, _, included)| *included).collect();
        let needed = needed.map(|(feature, ..)| *feature).filter(|it| !included.contains(&it));
        assert_eq!(Vec::from_iter(quoted(line).skip(1)), Vec::from_iter(needed), "{name}");
    }
}
