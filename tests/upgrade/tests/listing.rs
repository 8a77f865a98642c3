//! The listing of crates notices each kind of break, and no compatible change. The tests list a small workspace, in
//! which the crate `facade` re-exports from the crate `base`.

use std::collections::BTreeSet;
use std::process::{Command, Output};

use tempfile::TempDir;

const FILES: [(&str, &str); 5] = [
    ("Cargo.toml", "[workspace]\nresolver = '3'\nmembers = ['base', 'facade']"),
    (
        "base/Cargo.toml",
        "[package]\nname = 'base'\nversion = '0.1.0'\nedition = '2024'
        [features]\nextra = []\nspare = []\nboth = ['extra', 'spare']",
    ),
    (
        "base/src/lib.rs",
        "mod inner { pub struct Guard(u8); }
        pub use inner::Guard;
        pub mod exports { pub use crate::Guard; pub use crate::Plain; }
        pub struct Plain;
        pub struct Other(u8);
        #[derive(Clone)] pub struct Name(u8);
        pub struct Shared(std::sync::Arc<u8>);
        pub struct Point { pub x: u8 }
        pub struct Size { pub width: u8 }
        pub enum Closed { One }
        #[non_exhaustive] pub enum Open { First }
        pub trait Mode { fn required(&self); }
        pub fn argument(count: u32) {}
        pub fn result() -> u32 { 0 }
        pub fn bound<T>(value: T) {}
        pub fn always() {}
        #[cfg(feature = \"extra\")] pub fn optional(wait: u32) {}",
    ),
    (
        "facade/Cargo.toml",
        "[package]\nname = 'facade'\nversion = '0.1.0'\nedition = '2024'
        [dependencies]\nbase = { version = '=0.1.0', path = '../base' }",
    ),
    (
        "facade/src/lib.rs",
        "pub use base::exports::*;
        pub use base::Name as Alias;
        pub fn guard(guard: base::Guard) {}",
    ),
];

/// Each has a text, its replacement, and a part of the line that then no longer holds.
const BREAKS: [(&str, &str, &str); 17] = [
    ("count: u32", "count: u64", "base::argument(u32)"),
    ("-> u32", "-> u64", "base::result() -> u32"),
    ("bound<T>", "bound<T: Send>", "base::bound<T>"),
    ("wait: u32", "wait: u64", "base::optional(u32)"),
    ("pub fn always", "#[cfg(feature = \"extra\")] pub fn always", "base::always()"),
    ("#[derive(Clone)]", "", "Clone for base::Name"),
    ("std::sync::Arc", "std::rc::Rc", "Send for base::Shared"),
    ("pub x: u8", "pub x: u8, pub y: u8", "base::Point { x }"),
    ("pub width: u8", "pub width: u8, private: u8", "base::Size { width }"),
    ("First }", "First { why: u8 } }", "base::Open::First {  }"),
    ("{ One }", "{ One, Two }", "base::Closed { One }"),
    ("fn required(&self);", "fn required(&self); fn more(&self);", "base::Mode { required }"),
    ("pub use crate::Plain;", "", "base::exports::Plain"),
    ("base::Name as Alias", "base::Other as Alias", "facade::Alias is base::Name"),
    ("pub use base::exports::*;", "", "facade::<<base::exports::*>>"),
    ("spare = []\n", "", "feature base/spare"),
    ("['extra', 'spare']", "[]", "feature base/both enables extra"),
];

const COMPATIBLE: [(&str, &str); 9] = [
    ("Guard(u8);", "Guard { named: u8 }"),
    ("inner", "moved"),
    ("count: u32", "renamed: u32"),
    ("pub struct Other", "#[derive(Debug)] pub struct Other"),
    ("{ First }", "{ First, Second }"),
    ("fn required(&self);", "fn required(&self); fn provided(&self) {}"),
    ("pub fn always() {}", "#[deprecated] pub fn always() {} pub fn added() {}"),
    ("#[cfg(feature = \"extra\")]", ""),
    ("spare = []", "spare = []\nadded = []"),
];

/// Runs the program on the workspace with these replacements.
fn run<'a>(verb: &str, changes: impl Iterator<Item = (&'a str, &'a str)>) -> Output {
    let mut files = FILES.map(|(path, text)| (path, text.to_owned()));
    for (old, new) in changes {
        let (_, text) = files.iter_mut().find(|(_, text)| text.contains(old)).expect(old);
        *text = text.replace(old, new);
    }
    let folder = TempDir::new().expect("a temporary folder");
    for (path, text) in files {
        let path = folder.path().join(path);
        std::fs::create_dir_all(path.parent().expect("a folder")).expect("the test's folder");
        std::fs::write(path, text).expect("the test's folder");
    }
    let target = (verb == "crates").then(|| folder.path().join("target"));
    let mut api = Command::new(env!("CARGO_BIN_EXE_api"));
    api.arg(verb).arg(folder.path()).args(target).output().expect("the program")
}

/// The lines that no longer hold after these replacements.
fn lost_lines<'a>(changes: impl Iterator<Item = (&'a str, &'a str)>) -> Vec<String> {
    let [before, after] = [run("crates", [].into_iter()), run("crates", changes)].map(|output| {
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8_lossy(&output.stdout).lines().map(String::from).collect::<BTreeSet<_>>()
    });
    before.difference(&after).cloned().collect()
}

#[test]
fn every_break_loses_a_line() {
    let lost = lost_lines(BREAKS.into_iter().map(|(old, new, _)| (old, new)));
    for (_, _, part) in BREAKS {
        assert!(lost.iter().any(|line| line.contains(part)), "{part} is not in {lost:#?}");
    }
}

#[test]
fn compatible_changes_lose_no_line() {
    assert_eq!(lost_lines(COMPATIBLE.into_iter()), [""; 0]);
}

#[test]
fn loose_version_of_a_sibling_is_refused() {
    assert!(run("versions", [].into_iter()).status.success());
    let loose = run("versions", [("'=0.1.0'", "'0.1.0'")].into_iter());
    assert!(!loose.status.success());
    assert_eq!(
        String::from_utf8_lossy(&loose.stderr),
        "api: facade has to require =0.1.0 of base\n"
    );
}
