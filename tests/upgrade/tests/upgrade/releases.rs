//! The programs and documents of the last release.

use std::path::PathBuf;
use std::process::Command;
use std::sync::LazyLock;

use leasehold_tests::acl;

pub(crate) struct Release {
    /// `src/bin/client`, built against this release.
    pub(crate) client: PathBuf,
    /// The same for `src/bin/service.rs`.
    pub(crate) service: String,
    /// The lines of the ACL rule that it documents.
    pub(crate) rule: Vec<String>,
}

impl Release {
    pub(crate) fn last() -> &'static Self {
        static LAST: LazyLock<Release> = LazyLock::new(Release::build);
        &LAST
    }

    /// Builds the programs, which needs the git history.
    fn build() -> Self {
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../../scripts/build-releases");
        let built = Command::new(script).output().expect("bash");
        assert!(built.status.success(), "{}", String::from_utf8_lossy(&built.stderr));
        let paths = String::from_utf8(built.stdout).expect("paths");
        let [client, service, page] = paths.lines().collect::<Vec<_>>()[..] else {
            panic!("{paths}")
        };
        let page = std::fs::read_to_string(page).expect("the documentation of the release");
        let rule = acl::rule_in(&page).into_iter().map(String::from).collect();
        Self { client: client.into(), service: service.into(), rule }
    }
}
