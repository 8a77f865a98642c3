//! The builds of this program. `scripts/bench` puts them into the same folder.

use std::path::PathBuf;

use tokio::process::Command;

use crate::Result;

/// The columns of the builds.
pub const TREE: &str = "leasehold";
pub const LAST_RELEASE: &str = "last version";

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Build {
    /// With the crates of the working tree.
    #[default]
    Tree,
    /// With those of the version in `tests/upgrade/last_release`. So this program can only use what that version has.
    LastRelease,
    /// With those of the commit that follows `--also`.
    Extra,
}

impl Build {
    pub fn name(self) -> &'static str {
        match self {
            Self::Tree => TREE,
            Self::LastRelease => LAST_RELEASE,
            Self::Extra => "extra commit",
        }
    }

    pub fn program(self) -> std::io::Result<PathBuf> {
        let ours = std::env::current_exe()?;
        Ok(match self {
            Self::Tree => ours,
            Self::LastRelease => ours.with_file_name("last-release-peers"),
            Self::Extra => ours.with_file_name("extra-peers"),
        })
    }

    pub fn command(self, arguments: &[&str]) -> Result<Command> {
        let mut command = Command::new(self.program()?);
        command.args(arguments);
        Ok(command)
    }
}
