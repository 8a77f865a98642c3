//! python-redis-lock, which is measured if Python is there. Its load is in `python_redis_lock.py`.

use std::process::Command;

use crate::Result;

/// A virtual environment in the working directory.
const FOLDER: &str = "venv";
const PYTHON: &str = "venv/bin/python";

/// Installs the package, unless it is there already.
pub fn install() -> Result<()> {
    if run(PYTHON, &["-c", "import redis_lock"]).is_ok() {
        return Ok(());
    }
    run("python3", &["-m", "venv", "--clear", FOLDER])?;
    run(
        PYTHON,
        &["-m", "pip", "install", "--disable-pip-version-check", "python-redis-lock==4.0.1"],
    )
}

/// Reads a load and prints its outcome, as this program does.
pub fn command() -> Command {
    let mut command = Command::new(PYTHON);
    command.args(["-c", include_str!("python_redis_lock.py")]);
    command
}

/// Runs an installer, and returns the last line of its error.
pub fn run(program: &str, arguments: &[&str]) -> Result<()> {
    let output = Command::new(program).args(arguments).output();
    let output = output.map_err(|error| format!("{program} does not start: {error}"))?;
    if output.status.success() {
        return Ok(());
    }
    let errors = String::from_utf8_lossy(&output.stderr);
    let error = errors.lines().last().unwrap_or_default();
    Err(format!("`{program} {}` failed: {error}", arguments.join(" ")).into())
}
