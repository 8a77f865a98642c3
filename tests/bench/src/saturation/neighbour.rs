//! Another application, whose scripts take all the time that a server has left.

use std::time::{Duration, Instant};

use redis::Script;
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;

use crate::Result;
use crate::server::{Server, connect};

/// Each has one script in flight, so a turn of the server's event loop takes at least 240 ms.
const CONNECTIONS: usize = 30;
const SCRIPT_TIME: Duration = Duration::from_millis(8);

/// A trial with this many steps shows how many take [`SCRIPT_TIME`].
const TRIAL_STEPS: u32 = 200_000;

/// Only the fastest trial is used. One that was disturbed would give one build a weaker neighbour than the other.
const TRIALS: usize = 8;

/// What its scripts spend their time on.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub enum Neighbour {
    Computes,
    Writes,
}

impl Neighbour {
    pub const ALL: [Self; 2] = [Self::Computes, Self::Writes];

    pub fn name(self) -> &'static str {
        match self {
            Self::Computes => "scripts that compute",
            Self::Writes => "scripts that write",
        }
    }

    /// It runs until the result is dropped.
    pub async fn start(self, server: &Server) -> Result<JoinSet<()>> {
        let step = match self {
            Self::Computes => "sum = sum + math.sqrt(i)",
            Self::Writes => {
                "redis.call('HSET', KEYS[1], i % 1000, redis.call('GET', KEYS[2]) or i)"
            }
        };
        let script = Script::new(&format!("local sum = 0 for i = 1, ARGV[1] do {step} end"));
        let run = async move |connection: &mut _, steps: u32| {
            script.key(&["table", "value"]).arg(steps).invoke_async::<()>(connection).await
        };
        let (mut connection, mut shortest) = (connect(&server.url()).await, Duration::MAX);
        for _ in 0..TRIALS {
            let began = Instant::now();
            run(&mut connection, TRIAL_STEPS).await?;
            shortest = shortest.min(began.elapsed());
        }
        let steps = (f64::from(TRIAL_STEPS) * SCRIPT_TIME.div_duration_f64(shortest)) as u32;
        // Once the scripts run, a handshake can take longer than its timeout.
        let mut connections = vec![connection];
        while connections.len() < CONNECTIONS {
            connections.push(connect(&server.url()).await);
        }
        let mut tasks = JoinSet::new();
        for mut connection in connections {
            let run = run.clone();
            tasks.spawn(async move {
                loop {
                    run(&mut connection, steps).await.expect("the neighbour's script runs");
                }
            });
        }
        Ok(tasks)
    }
}
