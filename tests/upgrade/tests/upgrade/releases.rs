//! The programs and documents of earlier releases.

use std::path::PathBuf;
use std::process::Command;
use std::sync::OnceLock;

use leasehold_tests::acl;

pub(crate) struct Release {
    commit: String,
    /// The client, built against this release.
    pub(crate) client: PathBuf,
    /// The lines of the ACL rule that it documents.
    pub(crate) rule: Vec<String>,
}

impl Release {
    /// This release and all later ones that the suite knows.
    pub(crate) fn since(commit: &str) -> &'static [Self] {
        static RELEASES: OnceLock<Vec<Release>> = OnceLock::new();
        let all = RELEASES.get_or_init(Self::build);
        let first = all.iter().position(|release| release.commit == commit);
        &all[first.expect("a release that scripts/build-releases builds")..]
    }

    /// Exactly this release.
    pub(crate) fn get(commit: &str) -> &'static Self {
        &Self::since(commit)[0]
    }

    /// Builds the clients, which needs the git history.
    fn build() -> Vec<Self> {
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../../scripts/build-releases");
        let built = Command::new(script).output().expect("bash");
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
