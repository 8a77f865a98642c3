//! The arguments that name the user's command: a program with its arguments, or a shell line after `-c`.

use std::ffi::OsString;
use std::path::Path;

use clap::Args;

use crate::failure::Failure;
use crate::variables;

#[derive(Args)]
pub(crate) struct Program {
    /// Run this line with $SHELL -c, in place of a command
    #[arg(short = 'c', long = "command", value_name = "LINE", conflicts_with = "command")]
    line: Option<OsString>,
    /// The command and its arguments. It begins after --, or at the first word after the name that is no option
    #[arg(trailing_var_arg = true, required_unless_present = "line")]
    command: Vec<OsString>,
}

impl Program {
    /// The program and its arguments.
    pub(crate) fn words(&self) -> Result<Vec<OsString>, Failure> {
        let Some(line) = &self.line else {
            return check(&self.command).map(|()| self.command.clone());
        };
        let shell = std::env::var_os("SHELL").map(|shell| variables::path(shell).into_os_string());
        let shell = shell.filter(|shell| !shell.is_empty());
        Ok(vec![shell.unwrap_or("/bin/sh".into()), "-c".into(), line.clone()])
    }
}

/// Rejects a program name that looks like a Redis address. An address without `--url` is parsed as the command, and its
/// password would leak into the holder's label and an error message (I19).
pub(crate) fn check(command: &[OsString]) -> Result<(), Failure> {
    let program = command.first().map(|it| it.to_string_lossy().to_lowercase()).unwrap_or_default();
    if ["://", "password="].iter().any(|it| program.contains(it)) {
        return Err(Failure::misplaced_address());
    }
    Ok(())
}

/// The holder's default label: the program's file name. The arguments are left out, because they may contain secrets.
pub(crate) fn label(command: &[OsString]) -> String {
    let program = command.first().and_then(|it| Path::new(it).file_name());
    program.unwrap_or_default().to_string_lossy().chars().take(32).collect()
}
