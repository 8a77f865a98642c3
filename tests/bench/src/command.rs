//! What `leasehold ls` and `leasehold top` cost when there are many locks, beside the command of the last version.

use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use futures_util::{StreamExt, TryStreamExt, stream};
use leasehold::{LockOptions, Mutex, Session};

use crate::Result;
use crate::build::{LAST_RELEASE, TREE};
use crate::selection::Selection;
use crate::server::{Meter, Server, busy_machine};
use crate::table::Table;

pub const SECTION: &str = "The command, with 100,000 held mutexes";
pub const LS_SERVER: &str = "ls: CPU time of Redis, in ms";
pub const LS_FIRST: &str = "ls: time until the first row, in ms";
pub const TOP_FIRST: &str = "top: time until the first row, in ms";
pub const TOP_SERVER: &str = "top: CPU time of Redis, in % of a core";

const LOCKS: usize = 100_000;
const LS_ROUNDS: usize = 15;
const TOP_ROUNDS: usize = 3;

/// How long `top` runs, unless it has shown no row by then.
const WATCH: Duration = Duration::from_secs(20);

pub async fn measure(selection: Selection<'_>) -> Result<Table> {
    let mut table = Table::new(format!("{}.", busy_machine()?));
    let server = Server::start(&[]).await;
    hold_locks(&server.url()).await?;
    let mut meter = Meter::connect(&[server.url()], &[]).await;
    let mut programs = vec![(TREE, program("tree")?), (LAST_RELEASE, program("release")?)];
    programs.retain(|(column, _)| !selection.skips([SECTION, LS_SERVER, column]));
    for round in 1..=LS_ROUNDS {
        for &(column, ref program) in &programs {
            eprintln!("round {round} of {LS_ROUNDS}: the command, {column}");
            let mut add = |row, value| table.add([SECTION, row, column], value);
            meter.end_phase().await;
            let (first, all, megabytes) = ls(program, &server.url())?;
            add(LS_SERVER, ms(meter.end_phase().await.cpu));
            add(LS_FIRST, ms(first));
            add("ls: time until the last row, in ms", ms(all));
            add("ls: memory, in MB", megabytes);
            if round <= TOP_ROUNDS {
                let (first, all) = top(program, &server.url())?;
                add(TOP_FIRST, ms(first));
                add(TOP_SERVER, 100.0 * meter.end_phase().await.cpu.div_duration_f64(all));
            }
        }
        programs.reverse();
    }
    table.add_ratio(SECTION, TREE, LAST_RELEASE);
    Ok(table)
}

/// `scripts/bench` puts both commands beside this program.
fn program(build: &str) -> Result<PathBuf> {
    Ok(std::env::current_exe()?.with_file_name(format!("leasehold-{build}")))
}

/// Nobody renews them, so the server has nothing else to do.
async fn hold_locks(url: &str) -> Result<()> {
    let session = Session::connect(url).await?;
    let options = LockOptions::default().fixed(Duration::from_secs(3600)).label("checkout");
    let hold = async |number| -> Result<()> {
        let mutex = Mutex::with_options(&session, format!("order:{number}"), options.clone())?;
        drop(mutex.acquire().await?.detach());
        Ok(())
    };
    stream::iter(0..LOCKS).map(hold).buffer_unordered(64).try_collect().await
}

/// Returns the times of the first and the last row, and the most memory that it had.
fn ls(program: &Path, url: &str) -> Result<(Duration, Duration, f64)> {
    let began = Instant::now();
    let mut child =
        Command::new(program).args(["ls", "--url", url]).stdout(Stdio::piped()).spawn()?;
    let mut output = child.stdout.take().ok_or("no output")?;
    let (mut first, mut lines, mut megabytes, mut buffer) = (None, 0, f64::NAN, [0; 1 << 16]);
    while let length @ 1.. = output.read(&mut buffer)? {
        first.get_or_insert(began.elapsed());
        lines += buffer[..length].iter().filter(|byte| **byte == b'\n').count();
        megabytes = peak_memory(&child).unwrap_or(megabytes);
    }
    if !child.wait()?.success() || lines != 1 + LOCKS {
        return Err(format!("ls has printed {lines} lines").into());
    }
    Ok((first.unwrap_or_default(), began.elapsed(), megabytes))
}

/// Only Linux says so.
pub fn peak_memory(child: &Child) -> Option<f64> {
    let status = std::fs::read_to_string(format!("/proc/{}/status", child.id())).ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"))?;
    Some(line.split_whitespace().next()?.parse::<f64>().ok()? * 1024.0 / 1e6)
}

/// Returns the time of the first row, and how long it has run. `script` gives it a terminal.
fn top(program: &Path, url: &str) -> Result<(Duration, Duration)> {
    let line = "stty cols 80 rows 24; exec \"$COMMAND\" top";
    let mut script = Command::new("script");
    script.args(["-qec", line, "/dev/null"]).env("COMMAND", program).env("REDIS_URL", url);
    let began = Instant::now();
    let mut child = script.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
    let mut output = child.stdout.take().ok_or("no output")?;
    let (mut screen, mut buffer) = (Vec::new(), [0; 4096]);
    while !screen.windows(6).any(|part| part == b"order:") {
        match output.read(&mut buffer)? {
            0 => return Err("top has shown no row".into()),
            length => screen.extend_from_slice(&buffer[..length]),
        }
    }
    let first = began.elapsed();
    let reader = std::thread::spawn(move || std::io::copy(&mut output, &mut std::io::sink()));
    std::thread::sleep(WATCH.saturating_sub(first));
    child.stdin.as_mut().ok_or("no input")?.write_all(b"q")?;
    child.wait()?;
    drop(reader.join());
    Ok((first, began.elapsed()))
}

fn ms(time: Duration) -> f64 {
    time.as_secs_f64() * 1e3
}
