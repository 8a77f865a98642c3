//! The programs and documents of earlier releases.

use std::path::PathBuf;
use std::process::Command;
use std::sync::OnceLock;

use leasehold_tests::{acl, is_soak};

pub(crate) struct Release {
    pub(crate) commit: String,
    /// The client, built against this release.
    pub(crate) client: PathBuf,
    /// The lines of the ACL rule that it documents.
    pub(crate) rule: Vec<String>,
}

impl Release {
    /// The last release. With `--soak`, this release and all later ones that the suite knows.
    pub(crate) fn since(commit: &str) -> &'static [Self] {
        static LAST: OnceLock<Vec<Release>> = OnceLock::new();
        if is_soak() { Self::all_since(commit) } else { LAST.get_or_init(|| Self::build(&[])) }
    }

    /// Exactly this release. That builds all of them, so mark the test with `#[ignore]`, which leaves it to `--soak`.
    pub(crate) fn get(commit: &str) -> &'static Self {
        &Self::all_since(commit)[0]
    }

    fn all_since(commit: &str) -> &'static [Self] {
        static ALL: OnceLock<Vec<Release>> = OnceLock::new();
        let all = ALL.get_or_init(|| Self::build(&["--all"]));
        let first = all.iter().position(|release| release.commit == commit);
        &all[first.expect("a release that scripts/build-releases builds")..]
    }

    /// Builds the clients, which needs the git history.
    fn build(options: &[&str]) -> Vec<Self> {
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../../scripts/build-releases");
        let built = Command::new(script).args(options).output().expect("bash");
        let said = String::from_utf8_lossy(&built.stderr);
        assert!(built.status.success(), "{said}");
        String::from_utf8(built.stdout).expect("paths").lines().map(Self::parse).collect()
    }

    fn parse(line: &str) -> Self {
        let [commit, client, page] = line.split('\t').collect::<Vec<_>>()[..] else {
            panic!("{line}")
        };
        let page = std::fs::read_to_string(page).expect("the documentation of the release");
        let rule = acl::rule_in(&page).into_iter().map(String::from).collect();
        Self { commit: commit.into(), client: client.into(), rule }
    }
}
