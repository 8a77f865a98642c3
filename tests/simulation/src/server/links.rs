//! Links of replicas that are dead on one side only: the replica has given them up, but its primary still lists them.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

use super::PORT;

/// The primary closes a silent link after this time, the default of `repl-timeout`.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Only the latest links are kept, because more would show nothing new and slow every script down.
const MOST: usize = 4;

/// Where a replica comes back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Address {
    /// Only its connection was reset, as by a NAT.
    Same,
    /// Its machine was replaced.
    New,
}

/// The dead links of a primary: the address of each, and when it died.
#[derive(Debug, Default)]
pub(super) struct DeadLinks {
    links: VecDeque<(String, Instant)>,
    added: u64,
}

impl DeadLinks {
    /// Live links are listed under their hosts, so the address that a replica has left gets another name.
    pub(super) fn add(&mut self, host: &str, returns_at: Address) {
        self.added += 1;
        let address = match returns_at {
            Address::Same => host.to_owned(),
            Address::New => format!("{host}-{}", self.added),
        };
        if self.links.len() == MOST {
            self.links.pop_front();
        }
        self.links.push_back((address, Instant::now()));
    }

    /// The lines of `INFO` for these links and those of the live replicas. Empty if no link is dead.
    pub(super) fn list<'a>(&self, live: impl Iterator<Item = &'a String>) -> Vec<String> {
        let line = |ip: &str, lag| format!("ip={ip},port={PORT},state=online,offset=1,lag={lag}");
        let dead = self.links.iter().filter(|(_, died)| died.elapsed() < TIMEOUT);
        let mut lines: Vec<_> = dead.map(|(ip, died)| line(ip, died.elapsed().as_secs())).collect();
        if !lines.is_empty() {
            lines.extend(live.map(|host| line(host, 0)));
        }
        lines
    }
}
