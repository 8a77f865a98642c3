//! A named pipe for the output of a command.

use std::fs::File;
use std::io::{ErrorKind, Read};

use leasehold_tests::eventually;
use rustix::fs::{CWD, FileType, Mode, OFlags, mknodat};
use tempfile::TempDir;

use crate::running::PATIENCE;

/// The kernel knows at any moment whether a process is left that could write to it.
pub(crate) struct Pipe {
    folder: TempDir,
    reader: File,
    pub(crate) heard: String,
}

impl Pipe {
    pub(crate) fn new() -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("pipe");
        mknodat(CWD, &path, FileType::Fifo, Mode::RWXU, 0).expect("a pipe");
        let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let reader = rustix::fs::open(&path, flags, Mode::empty()).expect("the pipe").into();
        Self { folder, reader, heard: String::new() }
    }

    pub(crate) fn path(&self) -> String {
        self.folder.path().join("pipe").to_str().expect("UTF-8").to_owned()
    }

    pub(crate) async fn hear(&mut self, text: &str) {
        self.hear_often(text, 1).await;
    }

    /// Waits until the text has come this often in all.
    pub(crate) async fn hear_often(&mut self, text: &str, times: usize) {
        eventually(PATIENCE, text, async || self.count(text) >= times).await;
    }

    pub(crate) fn count(&mut self, text: &str) -> usize {
        self.is_closed();
        self.heard.matches(text).count()
    }

    /// Whether all processes of the command are dead.
    pub(crate) fn is_closed(&mut self) -> bool {
        let read = self.reader.read_to_string(&mut self.heard);
        read.map_err(|error| assert_eq!(error.kind(), ErrorKind::WouldBlock)).is_ok()
    }
}
