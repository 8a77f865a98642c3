//! The builds of this program. `scripts/bench` puts them into the same folder.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use tokio::process::Command;

use crate::Result;

/// The columns of the builds.
pub const TREE: &str = "leasehold";
pub const LAST_RELEASE: &str = "last version";

/// The version numbers of those columns.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Versions {
    pub tree: String,
    pub last: String,
}

impl Versions {
    /// `scripts/bench` sets these variables.
    pub fn from_environment() -> Self {
        let read = |name| std::env::var(name).unwrap_or_else(|_| "an unknown version".into());
        Self { tree: read("LEASEHOLD_VERSION"), last: read("LEASEHOLD_LAST_VERSION") }
    }
}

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
