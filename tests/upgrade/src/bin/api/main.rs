//! Lists an API, with one line for each thing that a program can rely on, and compares these lines with those of the
//! last release. `scripts/api` runs it.
//!
//! ```text
//! api crates WORKSPACE TARGET INTERNAL…   the published crates of this workspace; TARGET is a folder for cargo, and each
//!                                         INTERNAL is a crate, a `crate::module` or a `package/feature` to leave out
//! api versions WORKSPACE                  lists nothing, but fails unless they require each other's exact version
//! api command PROGRAM                     the command `leasehold`, which finds an empty server in REDIS_URL
//! api check RECORDED FOUND                compares the listings in the folder FOUND with those in RECORDED
//! api accept RECORDED FOUND               writes the differences into the changes of RECORDED
//! api record RECORDED FOUND               replaces the listings of RECORDED, and empties its changes
//! ```

mod command;
mod compare;
mod crates;
mod items;
mod scope;
mod support;

use std::io::Write;
use std::path::Path;
use std::process::ExitCode;

use crate::support::Result;

fn main() -> ExitCode {
    match run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("api: {error}");
            ExitCode::FAILURE
        }
    }
}

fn run() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let listing = match arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["crates", workspace, target, ref internal @ ..] => {
            crates::list(Path::new(workspace), Path::new(target), internal)?
        }
        ["versions", workspace] => return crates::check_versions(Path::new(workspace)),
        ["command", program] => command::list(Path::new(program))?,
        ["check", recorded, found] => return compare::check(recorded.as_ref(), found.as_ref()),
        ["accept", recorded, found] => return compare::accept(recorded.as_ref(), found.as_ref()),
        ["record", recorded, found] => return compare::record(recorded.as_ref(), found.as_ref()),
        _ => return Err("wrong arguments; use scripts/api".into()),
    };
    let mut output = std::io::stdout().lock();
    Ok(listing.iter().try_for_each(|line| writeln!(output, "{line}"))?)
}
