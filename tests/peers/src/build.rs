//! The two builds of this program. `scripts/bench` puts them into the same folder.

use std::path::PathBuf;

/// The columns of the builds.
pub const TREE: &str = "leasehold";
pub const RELEASE: &str = "9957db0";

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Build {
    /// With the crates of the working tree.
    #[default]
    Tree,
    /// With those of the release 9957db0. So this program can only use what that release has.
    Release,
}

impl Build {
    pub fn name(self) -> &'static str {
        match self {
            Self::Tree => TREE,
            Self::Release => RELEASE,
        }
    }

    pub fn program(self) -> std::io::Result<PathBuf> {
        let ours = std::env::current_exe()?;
        Ok(match self {
            Self::Tree => ours,
            Self::Release => ours.with_file_name("release-peers"),
        })
    }
}
