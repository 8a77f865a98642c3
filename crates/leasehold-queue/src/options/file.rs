//! The options in a configuration file.

use std::time::Duration;

use leasehold_lua::queue::LOCK;
use leasehold_runtime::ConfigError;
use leasehold_runtime::engine::Spec;
use leasehold_runtime::serde_formats::{duration, optional};
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{QueueOptions, Replicas};
use crate::backoff::Backoff;

/// Each option is a field of the same name, and all are optional. An unknown field is an error, and so is an option that
/// a queue would refuse.
///
/// ```toml
/// attempts = 30
/// backoff = { first = "1s", max = "1m" }
/// time_limit = "10m"
/// dead_letters = true
/// remember_ids = "1h"
/// max_backlog = 256_000_000
/// lease = "30s"
/// wait_replicas = { count = 1, within = "2s" }
/// ```
impl<'de> Deserialize<'de> for QueueOptions {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Fields::deserialize(deserializer)?.into_options().map_err(Error::custom)
    }
}

impl Serialize for QueueOptions {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Fields::of(self).serialize(serializer)
    }
}

#[derive(Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, expecting = "the options of a job queue")]
struct Fields {
    attempts: u32,
    #[serde(with = "BackoffTable")]
    backoff: Backoff,
    #[serde(with = "duration")]
    time_limit: Duration,
    dead_letters: bool,
    #[serde(with = "duration")]
    remember_ids: Duration,
    max_backlog: u64,
    #[serde(with = "optional", skip_serializing_if = "Option::is_none")]
    lease: Option<Duration>,
    #[serde(skip_serializing_if = "Option::is_none")]
    wait_replicas: Option<ReplicasTable>,
}

#[derive(Serialize, Deserialize)]
#[serde(
    remote = "Backoff",
    deny_unknown_fields,
    expecting = "a table with the delays first and max"
)]
struct BackoffTable {
    #[serde(with = "duration")]
    first: Duration,
    #[serde(with = "duration")]
    max: Duration,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table with a count of replicas")]
struct ReplicasTable {
    count: u32,
    #[serde(with = "optional", default, skip_serializing_if = "Option::is_none")]
    within: Option<Duration>,
}

impl Default for Fields {
    fn default() -> Self {
        Self::of(&QueueOptions::default())
    }
}

impl Fields {
    fn of(options: &QueueOptions) -> Self {
        Self {
            attempts: options.attempts,
            backoff: options.backoff,
            time_limit: options.time_limit,
            dead_letters: options.has_dead_letters,
            remember_ids: options.remember_ids,
            max_backlog: options.max_backlog,
            lease: options.lease,
            wait_replicas: options
                .wait_replicas
                .map(|Replicas { count, within }| ReplicasTable { count, within }),
        }
    }

    fn into_options(self) -> Result<QueueOptions, ConfigError> {
        let mut options = QueueOptions {
            attempts: self.attempts,
            backoff: self.backoff,
            time_limit: self.time_limit,
            has_dead_letters: self.dead_letters,
            remember_ids: self.remember_ids,
            max_backlog: self.max_backlog,
            lease: self.lease,
            wait_replicas: None,
        };
        if let Some(ReplicasTable { count, within }) = self.wait_replicas {
            options = options.wait_replicas(count, within);
        }
        options.validate()?;
        Spec::new(&LOCK, b"", "any".into(), options.lock())?; // This validates the lease.
        options.replicas(options.lock().fit_lease_to(Duration::ZERO))?;
        Ok(options)
    }
}
