//! Checks that links and test names in the documentation are valid, and that every promise names a test.

mod links;
mod markdown;

use std::fs;
use std::path::{Path, PathBuf};

fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// All files below `folder` with this extension.
fn files_below(folder: &Path, extension: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder).expect("a folder") {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            found.extend(files_below(&path, extension));
        } else if path.extension().is_some_and(|it| it == extension) {
            found.push(path);
        }
    }
    found
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// The project's files with this extension, except those at the top of the repository.
fn files(extension: &str) -> Vec<PathBuf> {
    let folders = [".github", "crates", "examples", "tests"];
    folders.iter().flat_map(|folder| files_below(&repository().join(folder), extension)).collect()
}

/// All Markdown files.
fn pages() -> Vec<PathBuf> {
    [files("md"), vec![repository().join("README.md")]].concat()
}

/// Whether the sources contain this test. `tests/PROMISES.md` names tests as `file::function`.
fn exists(test: &str) -> bool {
    let (file, function) = test.rsplit_once("::").expect("a file and a function");
    let file = file.replace("::", "/");
    let mut files = Vec::new();
    let elsewhere = ["../crates/leasehold-cli/tests", "../examples/tests"];
    for folder in ["tests", "src", "simulation/tests", "upgrade/tests"].iter().chain(&elsewhere) {
        files.extend([".rs", "/main.rs", "/mod.rs"].map(|end| format!("{folder}/{file}{end}")));
    }
    let sources = files.iter().filter_map(|file| fs::read_to_string(file).ok());
    let begins = ["(", "<"].map(|after| format!("fn {function}{after}"));
    sources.into_iter().any(|source| begins.iter().any(|begin| source.contains(begin)))
}

#[test]
fn every_promise_has_an_existing_test() {
    let table = read(&repository().join("tests/PROMISES.md"));
    let words = table.split('`').skip(1).step_by(2);
    let tests: Vec<_> = words.filter(|word| word.contains("::")).collect();
    assert!(tests.len() > 40, "only {} tests found", tests.len());
    let missing: Vec<_> = tests.into_iter().filter(|test| !exists(test)).collect();
    assert!(missing.is_empty(), "the promises name tests that do not exist: {missing:#?}");

    let (_, promises) = table.split_once("## ").expect("the tables of promises");
    for row in promises.lines().filter(|line| line.starts_with("| ")) {
        let cells: Vec<_> = row.trim_matches('|').split('|').map(str::trim).collect();
        let has_test = matches!(cells[..], [_, last] if last == "Test" || last.contains("::"));
        assert!(has_test, "this is not a promise with its tests: {row}");
    }
}

#[test]
fn tests_named_by_any_page_exist() {
    let suites = ["cost", "hosted", "scenarios", "scripts", "server", "simulated", "topology"];
    let is_test = |word: &&str| word.split_once("::").is_some_and(|it| suites.contains(&it.0));
    let mut checked = 0;
    for page in pages() {
        let text = read(&page);
        for test in text.split('`').filter(is_test) {
            assert!(exists(test), "{} names {test}", page.display());
            checked += 1;
        }
    }
    assert!(checked > 10, "only {checked} tests found");
}

#[test]
fn index_lists_every_page_of_the_guide() {
    let guide = repository().join("crates/leasehold/src/guide");
    let index = read(&guide.join("README.md"));
    for page in files_below(&guide, "md").iter().filter(|page| page.parent() == Some(&*guide)) {
        let name = page.file_stem().expect("a name").to_string_lossy();
        assert!(
            name == "README" || index.contains(&format!("][{name}]")),
            "the index lacks {name}"
        );
    }
}

#[test]
fn every_promise_has_a_test_outside_of_the_soak() {
    let script = read(&repository().join("scripts/test"));
    let lines = script.lines().skip_while(|line| *line != "soak_only=(").skip(1);
    let skipped = Vec::from_iter(lines.take_while(|line| *line != ")").map(str::trim));
    assert!(!skipped.is_empty());
    let runs =
        |test: &str| !test.starts_with("kernel::") && !skipped.iter().any(|it| test.contains(it));
    let table = read(&repository().join("tests/PROMISES.md"));
    for row in table.lines().filter(|line| line.starts_with("| ") && line.contains("::")) {
        let tests = row.trim_matches('|').rsplit('|').next().expect("a cell");
        assert!(tests.split('`').skip(1).step_by(2).any(runs), "only --soak tests {row}");
    }
}
