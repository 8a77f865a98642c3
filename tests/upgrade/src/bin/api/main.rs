//! Lists an API, with one line for each thing that a program can rely on. `scripts/api` compares these lines with
//! those of the last release.
//!
//! ```text
//! api crates WORKSPACE TARGET   the published crates of this workspace; TARGET is a folder for cargo
//! api versions WORKSPACE        lists nothing, but fails unless they require each other's exact version
//! api command PROGRAM           the command `leasehold`, which finds an empty server in REDIS_URL
//! ```

mod command;
mod crates;
mod items;
mod support;

use std::io::Write;
use std::path::Path;
use std::process::ExitCode;

use crate::support::Result;

fn main() -> ExitCode {
    match list() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("api: {error}");
            ExitCode::FAILURE
        }
    }
}

fn list() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let listing = match arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["crates", workspace, target] => crates::list(Path::new(workspace), Path::new(target))?,
        ["versions", workspace] => return crates::check_versions(Path::new(workspace)),
        ["command", program] => command::list(Path::new(program))?,
        _ => {
            return Err(
                "usage: api crates WORKSPACE TARGET | versions WORKSPACE | command PROGRAM".into(),
            );
        }
    };
    let mut output = std::io::stdout().lock();
    Ok(listing.iter().try_for_each(|line| writeln!(output, "{line}"))?)
}
