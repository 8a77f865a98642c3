//! Controls the wall clock of a server.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;
use std::time::Duration;

/// Valkey 9.1 and newer reads the wall clock only once per millisecond. Waiting this long makes a change visible.
const VALKEY_CLOCK_DELAY: Duration = Duration::from_millis(2);

/// The positions of the two settings in the file that the library reads.
const OFFSET: u64 = 0;
const STOPPED_AT: u64 = 8;

/// Shifts the wall clock of one [`Server`](crate::Server), as an operator or a wrong NTP update would. A preloaded
/// library (`tests/shim/clock.c`) adds the offset. The monotonic clock is not affected.
///
/// Shifts add up and take effect immediately. A test can also stop the clock, to decide the exact time of each command.
#[derive(Debug)]
pub struct ServerClock {
    is_delayed: bool,
    preload: PathBuf,
    settings_path: PathBuf,
    settings: File,
    offset_micros: Mutex<i64>,
}

impl ServerClock {
    /// Moves the server's clock forward.
    pub fn forward(&self, by: Duration) {
        self.shift(micros(by));
    }

    /// Moves the server's clock back.
    pub fn back(&self, by: Duration) {
        self.shift(-micros(by));
    }

    /// Stops the server's clock at this time since the Unix epoch. Another call moves it to another time.
    pub fn stop_at(&self, time: Duration) {
        self.write(STOPPED_AT, micros(time));
    }

    fn shift(&self, micros: i64) {
        let mut offset = self.offset_micros.lock().expect("no panic inside");
        *offset += micros;
        self.write(OFFSET, *offset);
    }

    fn write(&self, setting: u64, micros: i64) {
        self.settings.write_all_at(&micros.to_ne_bytes(), setting).expect("a file of the test");
        if self.is_delayed {
            std::thread::sleep(VALKEY_CLOCK_DELAY);
        }
    }

    /// Compiles the library into the server's folder, which is deleted with the server. This takes about 50 ms.
    pub(crate) fn build_in(folder: &Path, server: &Path) -> Self {
        let preload = folder.join("clock.so");
        compile(&preload);
        let settings_path = folder.join("clock");
        let settings = File::create(&settings_path).expect("a file of the test");
        // Set the length now, because the library maps the file when the server starts.
        settings.set_len(STOPPED_AT + 8).expect("a file of the test");
        let (is_delayed, offset_micros) = (is_valkey(server), Mutex::new(0));
        Self { is_delayed, preload, settings_path, settings, offset_micros }
    }

    /// The environment variables for the server's process.
    pub(crate) fn environment(&self) -> Vec<(&'static str, PathBuf)> {
        vec![("LD_PRELOAD", self.preload.clone()), ("LEASEHOLD_CLOCK", self.settings_path.clone())]
    }
}

fn is_valkey(server: &Path) -> bool {
    let version = Command::new(server).arg("--version").output().expect("a server");
    String::from_utf8_lossy(&version.stdout).starts_with("Valkey")
}

pub(crate) fn compile(preload: &Path) {
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/shim/clock.c");
    let compiler = Command::new("cc")
        .args(["-shared", "-fPIC", "-O1", "-Wall", "-Wextra", "-Werror", "-o"])
        .arg(preload)
        .arg(source)
        .output()
        .expect("a C compiler named cc (run scripts/test, or apt-get install gcc)");
    assert!(compiler.status.success(), "{}", String::from_utf8_lossy(&compiler.stderr));
}

fn micros(duration: Duration) -> i64 {
    i64::try_from(duration.as_micros()).expect("less than 292,000 years")
}
