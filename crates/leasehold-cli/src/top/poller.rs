//! The polling loop of `top`. It keeps the [`Board`], the list of displayed locks, up to date.
//!
//! Each *round* scans all keys and reads the locks that it finds, rate-limited by [`Pace`]. With many locks, a round
//! takes long. So it is interrupted periodically to refresh the displayed locks, and to advance a second scan that
//! finds only locks with waiters, which an operator wants to see first.

use std::cell::RefCell;
use std::convert::Infallible;
use std::time::Duration;

use leasehold::{Name, Session};
use leasehold_runtime::engine::Scan;
use tokio::time::sleep;

use super::board::Board;
use super::pace::Pace;
use crate::failure::Failure;
use crate::inventory::{Entry, Search, read};
use crate::kind::Kind;
use crate::pattern::Pattern;
use crate::times::uptime;

/// The most locks that one rate-limited call reads.
const MAX_BATCH_SIZE: usize = 100;

/// The most steps that the scan for locks with waiters takes in one interruption.
const MAX_QUEUE_SCAN_STEPS: usize = 50;

pub(super) struct Poller<'a> {
    session: &'a Session,
    pattern: &'a Pattern,
    board: &'a RefCell<Board>,
    every: Duration,
    pace: Pace,
    /// The unfinished scan for locks with waiters, which the next interruption resumes.
    queues: Option<Search<'a>>,
}

impl<'a> Poller<'a> {
    pub(super) fn new(
        session: &'a Session,
        pattern: &'a Pattern,
        board: &'a RefCell<Board>,
        every: Duration,
    ) -> Self {
        Self { session, pattern, board, every, pace: Pace::default(), queues: None }
    }

    pub(super) async fn run(mut self) -> Infallible {
        loop {
            let began = uptime();
            let error = Box::pin(self.round(began)).await.err().map(|failure| failure.to_string());
            // The rate limiter charges neither the fixed cost of a call nor failed calls, so enforce a minimum delay.
            let min_delay = Duration::from_millis(if error.is_some() { 1000 } else { 20 });
            self.board.borrow_mut().end_round(began, error);
            sleep(self.every.max(min_delay)).await;
        }
    }

    async fn round(&mut self, began: Duration) -> Result<(), Failure> {
        let dummy = [Entry { kind: Kind::Mutex, name: Name::new("leasehold top") }];
        for _ in 0..2 {
            self.pace.probe(read(self.session, &dummy)).await?;
        }
        let mut search = Search::new(Scan::begin(self.session).await?, self.pattern);
        let mut interruption = began.saturating_add(self.every);
        while let Some(found) = self.pace.run(search.step()).await? {
            self.read(&found, true).await?;
            let now = uptime();
            if now >= interruption {
                self.refresh(now).await?;
                self.search_queues().await?;
                // Leave at least two thirds of the time to the main scan.
                interruption = uptime().saturating_add(self.every.max((uptime() - now) * 2));
            }
        }
        self.refresh(began).await // Drops the displayed locks that the scan no longer found.
    }

    async fn refresh(&mut self, read_before: Duration) -> Result<(), Failure> {
        let entries = self.board.borrow().read_before(read_before);
        self.read(&entries, false).await
    }

    async fn search_queues(&mut self) -> Result<(), Failure> {
        let mut search = match self.queues.take() {
            Some(search) => search,
            None => Search::new(Scan::begin(self.session).await?.only_awaited(), self.pattern),
        };
        for _ in 0..MAX_QUEUE_SCAN_STEPS {
            let Some(found) = self.pace.run(search.step()).await? else { return Ok(()) };
            self.read(&found, false).await?;
        }
        self.queues = Some(search);
        Ok(())
    }

    async fn read(&mut self, entries: &[Entry], adds_to_total: bool) -> Result<(), Failure> {
        for batch in entries.chunks(MAX_BATCH_SIZE) {
            let locks = self.pace.run(read(self.session, batch)).await?;
            self.board.borrow_mut().update(batch, locks, adds_to_total);
        }
        Ok(())
    }
}
