//! The listing of crates notices each kind of break, and no compatible change, and the check refuses changes that
//! are not accepted. The tests list a small workspace, in which the crate `facade` re-exports from the crate `base` and
//! from the internal crate `wire`.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::{Command, Output};

use tempfile::TempDir;

const FILES: [(&str, &str); 7] = [
    ("Cargo.toml", "[workspace]\nresolver = '3'\nmembers = ['base', 'facade', 'wire']"),
    (
        "base/Cargo.toml",
        "[package]\nname = 'base'\nversion = '0.1.0'\nedition = '2024'
        [features]\nextra = []\nspare = []\nboth = ['extra', 'spare']\nunlisted = []",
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
        #[doc(hidden)] pub fn backstage() {}
        pub mod engine {
            pub struct Gear(u8);
            impl Gear { pub fn turn(&self) {} }
            pub struct Request(u8);
            impl Request { pub fn send(&self) {} }
            pub struct Passing(u8);
            impl Passing { pub fn pass(&self) {} }
        }
        pub use engine::Request;
        #[cfg(feature = \"extra\")] pub fn optional(wait: u32) {}",
    ),
    (
        "facade/Cargo.toml",
        "[package]\nname = 'facade'\nversion = '0.1.0'\nedition = '2024'
        [dependencies]\nbase = { version = '=0.1.0', path = '../base' }
        wire = { version = '=0.1.0', path = '../wire' }",
    ),
    (
        "facade/src/lib.rs",
        "pub use base::exports::*;
        pub use base::Name as Alias;
        pub use wire::job::Outcome;
        pub type Passed = base::engine::Passing;
        pub fn guard(guard: base::Guard) {}",
    ),
    ("wire/Cargo.toml", "[package]\nname = 'wire'\nversion = '0.1.0'\nedition = '2024'"),
    (
        "wire/src/lib.rs",
        "pub fn encode() {}
        pub mod job { pub enum Outcome { Done } }
        pub mod latch { pub enum Outcome { Opened } }",
    ),
];

const INTERNAL: [&str; 3] = ["wire", "base::engine", "base/unlisted"];

/// Each has a text, its replacement, and a part of the line that then no longer holds.
const BREAKS: [(&str, &str, &str); 20] = [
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
    ("pub fn send", "fn send", "Request::send(&self)"),
    ("pub fn pass", "fn pass", "Passing::pass(&self)"),
    ("{ Done }", "{ Done, Failed }", "wire::job::Outcome { Done }"),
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

/// Changes of what is not promised.
const UNPROMISED: [(&str, &str); 7] = [
    ("backstage", "renamed"),
    ("Gear", "Wheel"),
    ("pub fn turn", "pub fn spin"),
    ("pub mod engine {", "pub mod engine { pub fn more() {}"),
    ("encode", "decode"),
    ("Opened", "Reset"),
    ("\nunlisted = []", ""),
];

/// Each has a text, its replacement, and all the lines that this adds to the changes.
const ADDITIONS: [(&str, &str, &[&str]); 8] = [
    ("pub fn result", "pub fn added() {} pub fn result", &["pub fn base::added()"]),
    ("pub fn bound", "pub struct Added(u8); pub fn bound", &["pub struct base::Added"]),
    (
        "pub struct Shared",
        "impl Name { pub fn method(&self) {} } pub struct Shared",
        &["pub fn base::Name::method(&self)"],
    ),
    ("#[derive(Clone)]", "#[derive(Clone, Copy)]", &["impl core::Copy for base::Name"]),
    ("{ First }", "{ First, Second }", &["pub base::Open::Second {  }"]),
    (
        "pub fn always",
        "#[cfg(feature = \"spare\")] pub fn spare() {} pub fn always",
        &["pub fn base::spare() (all features)"],
    ),
    (
        "pub fn guard",
        "pub use base::Other; pub fn guard",
        &["pub use facade::Other is base::Other"],
    ),
    ("spare = []", "spare = []\nadded = []", &["feature base/added"]),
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
    let mut api = Command::new(env!("CARGO_BIN_EXE_api"));
    api.arg(verb).arg(folder.path());
    if verb == "crates" {
        api.arg(folder.path().join("target")).args(INTERNAL);
    }
    api.output().expect("the program")
}

/// The listing of the crates after these replacements.
fn listing<'a>(changes: impl Iterator<Item = (&'a str, &'a str)>) -> String {
    let output = run("crates", changes);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("text")
}

/// The lines that no longer hold after these replacements.
fn lost_lines<'a>(changes: impl Iterator<Item = (&'a str, &'a str)>) -> Vec<String> {
    let [before, after] = [listing([].into_iter()), listing(changes)]
        .map(|listing| listing.lines().map(String::from).collect::<BTreeSet<_>>());
    before.difference(&after).cloned().collect()
}

/// Runs the program with these listings of the crates, the command and the metrics. The error is what it has printed.
fn compare(verb: &str, recorded: &Path, listings: [&str; 3]) -> Result<(), String> {
    let found = TempDir::new().expect("a temporary folder");
    for (name, listing) in ["crates.txt", "command.txt", "metrics.txt"].iter().zip(listings) {
        std::fs::write(found.path().join(name), listing).expect("the test's folder");
    }
    let mut api = Command::new(env!("CARGO_BIN_EXE_api"));
    let output = api.arg(verb).args([recorded, found.path()]).output().expect("the program");
    if output.status.success() {
        Ok(())
    } else {
        Err(String::from_utf8_lossy(&output.stderr).into())
    }
}

/// A folder with these listings as those of the last release.
fn release(listings: [&str; 3]) -> TempDir {
    let recorded = TempDir::new().expect("a temporary folder");
    compare("record", recorded.path(), listings).expect("a record");
    recorded
}

fn changes(recorded: &Path) -> String {
    std::fs::read_to_string(recorded.join("changes.txt")).expect("the changes")
}

/// The three listings of a small release, and those with one more line in each.
const OLD: [&str; 3] = ["pub fn base::old()\n", "leasehold --old\n", "old is a gauge\n"];
const NEW: [&str; 3] = [
    "pub fn base::old()\npub fn base::new()\n",
    "leasehold --old\nleasehold --new\n",
    "old is a gauge\nnew is a gauge\n",
];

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
fn internal_and_hidden_items_have_no_lines() {
    let before = listing([].into_iter());
    assert_eq!(listing(UNPROMISED.into_iter()), before);
    assert!(!before.contains("crate wire"), "{before}");
}

#[test]
fn each_added_declaration_has_one_line() {
    let recorded = release([&listing([].into_iter()), "", ""]);
    let today = listing(ADDITIONS.into_iter().map(|(old, new, _)| (old, new)));
    compare("accept", recorded.path(), [&today, "", ""]).unwrap();
    let added = ADDITIONS.map(|(_, _, lines)| lines).concat();
    let mut expected = Vec::from_iter(added.iter().map(|line| format!("+ {line}")));
    expected.sort_unstable();
    assert_eq!(changes(recorded.path()).lines().collect::<Vec<_>>(), expected);
    compare("check", recorded.path(), [&today, "", ""]).unwrap();
}

#[test]
fn addition_passes_only_while_listed_and_present() {
    for changed in 0..3 {
        let (recorded, mut today) = (release(OLD), OLD);
        today[changed] = NEW[changed];
        let line = NEW[changed].strip_prefix(OLD[changed]).unwrap();
        let unlisted = compare("check", recorded.path(), today).unwrap_err();
        assert!(unlisted.contains("are new") && unlisted.ends_with(line), "{unlisted}");

        compare("accept", recorded.path(), today).unwrap();
        assert_eq!(changes(recorded.path()), format!("+ {line}"));
        compare("check", recorded.path(), today).unwrap();

        let absent = compare("check", recorded.path(), OLD).unwrap_err();
        assert!(absent.contains("but are none") && absent.ends_with(line), "{absent}");
    }
}

#[test]
fn replaced_line_passes_only_once_accepted() {
    for changed in 0..3 {
        let (recorded, mut today) = (release(OLD), OLD);
        let line = NEW[changed].strip_prefix(OLD[changed]).unwrap();
        today[changed] = line;
        let lost = compare("check", recorded.path(), today).unwrap_err();
        assert!(lost.contains("no longer hold") && lost.contains(OLD[changed]), "{lost}");

        compare("accept", recorded.path(), today).unwrap();
        assert_eq!(changes(recorded.path()), format!("+ {line}- {}", OLD[changed]));
        compare("check", recorded.path(), today).unwrap();

        // That excuses no other break.
        today[(changed + 1) % 3] = "";
        let lost = compare("check", recorded.path(), today).unwrap_err();
        assert!(
            lost.contains("no longer hold") && lost.ends_with(OLD[(changed + 1) % 3]),
            "{lost}"
        );
    }
}

#[test]
fn release_turns_additions_into_promises() {
    let recorded = release(OLD);
    compare("accept", recorded.path(), NEW).unwrap();
    compare("record", recorded.path(), NEW).unwrap();
    assert_eq!(changes(recorded.path()), "");
    compare("check", recorded.path(), NEW).unwrap();
    assert!(compare("check", recorded.path(), OLD).unwrap_err().contains("no longer hold"));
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
