//! The programs and documents of earlier releases.

use std::io::Write;
use std::path::PathBuf;
use std::process::Command;
use std::sync::OnceLock;

use leasehold_tests::acl;

/// The exit status of `scripts/build-releases` if git does not have the releases.
const NO_HISTORY: i32 = 69;

pub(crate) struct Release {
    commit: String,
    /// The client, built against this release.
    pub(crate) client: PathBuf,
    /// The lines of the ACL rule that it documents.
    pub(crate) rule: Vec<String>,
}

impl Release {
    /// This release and all later ones that the suite knows. Without the git history, there are none.
    pub(crate) fn since(commit: &str) -> &'static [Self] {
        static RELEASES: OnceLock<Option<Vec<Release>>> = OnceLock::new();
        let Some(all) = RELEASES.get_or_init(Self::build) else { return &[] };
        let first = all.iter().position(|release| release.commit == commit);
        &all[first.expect("a release that scripts/build-releases builds")..]
    }

    /// Exactly this release, or `None` without the git history.
    pub(crate) fn get(commit: &str) -> Option<&'static Self> {
        Self::since(commit).first()
    }

    /// Builds the clients. Without the git history, it says that the suite is skipped and returns `None`.
    fn build() -> Option<Vec<Self>> {
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../../scripts/build-releases");
        let built = Command::new(script).output().expect("bash");
        let said = String::from_utf8_lossy(&built.stderr);
        if built.status.code() == Some(NO_HISTORY) {
            // The test harness would hide the output of `eprintln!`.
            write!(std::io::stderr(), "skipped: the suite upgrade. {said}").expect("stderr");
            return None;
        }
        assert!(built.status.success(), "{said}");
        Some(String::from_utf8(built.stdout).expect("paths").lines().map(Self::parse).collect())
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
