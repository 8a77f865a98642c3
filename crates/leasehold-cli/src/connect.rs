//! The connection flags that all subcommands share, and how they open a [`Session`] to Redis.
//!
//! Transient failures to connect are retried for as long as `--wait-for-redis` allows.

mod mapping;
mod quarantine;
mod tls;

use std::io::{IsTerminal, stderr};
use std::time::Duration;

use clap::Args;
use leasehold::{ConfigError, Event, Server, Session, SessionBuilder};
use leasehold_runtime::engine::{prefix_flaw, unquoted};

use self::mapping::Rules;
use self::quarantine::Quarantine;
use self::tls::Tls;
use crate::failure::{Failure, is_permanent, name_flags};
use crate::messages::say;
use crate::times::{self, uptime};
use crate::variables;

/// The time between two attempts to connect.
const RECONNECT_INTERVAL: Duration = Duration::from_millis(500);

const ACCEPT_DATA_LOSS: &str = "LEASEHOLD_ACCEPT_DATA_LOSS";
const PREFIX: &str = "LEASEHOLD_PREFIX";
const CLUSTER: &str = "LEASEHOLD_CLUSTER";

/// Where Redis is. The same settings as those of the library's sessions.
#[derive(Args)]
#[command(next_help_heading = "Connection")]
pub(crate) struct Connection {
    /// Address of the server: redis://user:password@host:port/db, rediss://… for TLS, or redis+unix:///path. Several
    /// nodes or sentinels are separated by commas. Percent-encode / ? # and % in a password
    #[arg(short, long = "url", env = "REDIS_URL", hide_env_values = true, global = true)]
    urls: Vec<String>,
    /// The addresses are nodes of a Redis Cluster
    #[arg(long, env = CLUSTER, hide_env_values = true, value_parser = variables::switch(CLUSTER), global = true)]
    cluster: bool,
    /// The addresses are sentinels, which watch the master of this name. If it needs a user, a password, a database or
    /// TLS: redis://user:password@NAME/db
    #[arg(
        long,
        value_name = "NAME",
        env = "LEASEHOLD_SENTINEL",
        hide_env_values = true,
        global = true
    )]
    sentinel: Option<String>,
    /// The prefix of all keys, taken literally. Use the same as your services [env: LEASEHOLD_PREFIX]
    #[arg(long, global = true)]
    prefix: Option<String>,
    /// Connect to TO where a cluster or a sentinel announces FROM. Each is a host or host:port, and FROM may be * for
    /// any host. The first rule that fits applies
    #[arg(
        long = "map-address",
        value_name = "FROM=TO",
        env = "LEASEHOLD_MAP_ADDRESS",
        hide_env_values = true,
        value_parser = mapping::parse,
        global = true
    )]
    mappings: Vec<Rules>,
    /// Allow no second holder after a failover, a restart or an eviction: the number of servers (the master and all
    /// replicas) and the longest lease, such as 3,15s. Every process needs the same numbers
    #[arg(
        long,
        value_name = "SERVERS,TIME",
        env = "LEASEHOLD_QUARANTINE",
        hide_env_values = true,
        global = true
    )]
    quarantine: Option<Quarantine>,
    /// Use Redis even if it can lose locks or jobs. A restart, a failover or an eviction can then give a lock two holders
    #[arg(long, env = ACCEPT_DATA_LOSS, hide_env_values = true, value_parser = variables::switch(ACCEPT_DATA_LOSS), global = true)]
    accept_data_loss: bool,
    /// How long one attempt to connect may take
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = times::parse, global = true)]
    connect_timeout: Duration,
    /// Keep trying to connect for this long, for a job that may start before its network or its Redis. A wrong password
    /// or a malformed address still fails at once. --wait begins afterwards
    #[arg(
        long,
        value_name = "TIME",
        env = "LEASEHOLD_WAIT_FOR_REDIS",
        hide_env_values = true,
        default_value = "0s",
        value_parser = parse_or_zero,
        global = true
    )]
    wait_for_redis: Duration,
    #[command(flatten)]
    tls: Tls,
}

impl Connection {
    /// Opens a session that will hold no locks. Ignores `--quarantine`, because the first numbers that Redis is given
    /// bind all later sessions.
    pub(crate) async fn open(&self) -> Result<Session, Failure> {
        self.open_with(None, self.accept_data_loss).await
    }

    /// Opens a session that only shows the state. It stores no marker, and waits for no grace.
    pub(crate) async fn open_to_read(&self) -> Result<Session, Failure> {
        self.open_with(None, true).await
    }

    /// Opens a session for holding locks.
    pub(crate) async fn open_for_locks(&self) -> Result<Session, Failure> {
        self.open_with(self.quarantine.and_then(|it| it.0), self.accept_data_loss).await
    }

    async fn open_with(
        &self,
        quarantine: Option<(u32, Duration)>,
        accepts_loss: bool,
    ) -> Result<Session, Failure> {
        let end = uptime().saturating_add(self.wait_for_redis);
        let mut last_message = String::new();
        loop {
            let failure = match self.try_open(quarantine, accepts_loss).await {
                Ok(session) => return Ok(session),
                Err(failure) => failure,
            };
            let left = end.saturating_sub(uptime());
            if left.is_zero() || failure.cause.as_ref().is_none_or(is_permanent) {
                return Err(failure);
            }
            if std::mem::replace(&mut last_message, failure.to_string()) != last_message {
                say(format!("{failure}; still trying"));
            }
            tokio::time::sleep(RECONNECT_INTERVAL.min(left)).await;
        }
    }

    async fn try_open(
        &self,
        quarantine: Option<(u32, Duration)>,
        accepts_loss: bool,
    ) -> Result<Session, Failure> {
        // An error means that a crypto provider is already installed.
        #[allow(deprecated, reason = "since rustls 0.23.48, but aws-lc-rs is a large C library")]
        drop(rustls::crypto::ring::default_provider().install_default());
        let builder = self.builder()?.prefix(self.prefix()?).connect_timeout(self.connect_timeout);
        let rules = self.mappings.concat();
        let builder = builder.map_addresses(move |host, port| mapping::apply(&rules, host, port));
        let builder = match quarantine {
            Some((servers, lease)) => builder.quarantine(servers, lease),
            None => builder,
        };
        let builder = if accepts_loss { builder.accept_data_loss() } else { builder };
        let builder = builder.on_event(|event| {
            if let Event::LimitDiffers { name, server, .. } = event {
                say(format!("\"{name}\" keeps its limit of {server}"));
            } else if let Event::CanEvict { .. } = event {
                say(name_flags(event));
            } else if matches!(event, Event::Unchecked { .. }) && stderr().is_terminal() {
                say(event.to_string()); // Cron would mail it after each run, and there may be no remedy.
            }
        });
        Ok(Box::pin(builder.connect()).await?)
    }

    /// The longest lease that `--quarantine` allows.
    pub(crate) fn longest_lease(&self) -> Duration {
        self.quarantine.and_then(|it| it.0).map_or(Duration::MAX, |(_, lease)| lease)
    }

    /// An env file can change a value. Another spelling means other locks, so such a prefix is neither used nor corrected.
    fn prefix(&self) -> Result<Vec<u8>, Failure> {
        if let Some(prefix) = &self.prefix {
            return Ok(prefix.clone().into());
        }
        let prefix = std::env::var_os(PREFIX).unwrap_or_default().into_encoded_bytes();
        let Some(flaw) = prefix_flaw(&prefix) else { return Ok(prefix) };
        Err(Failure::usage(format!(
            "{PREFIX} {flaw}, perhaps from an env file, and so names other locks than the plain prefix; correct it, or pass \
             --prefix if your services use exactly this one"
        )))
    }

    fn builder(&self) -> Result<SessionBuilder, Failure> {
        // With a default, each machine that lacks the variable would lock on a server of its own.
        if self.urls.is_empty() {
            return Err(Failure::usage(
                "no address: set REDIS_URL or pass --url, such as redis://127.0.0.1/",
            ));
        }
        let urls = self.urls.iter().flat_map(|list| split(list));
        let servers =
            urls.map(|url| url.parse().map_err(|error| invalid("--url or REDIS_URL", &error)));
        let mut servers = servers.collect::<Result<Vec<Server>, _>>()?;
        let master = self.sentinel.as_deref().filter(|name| !unquoted(name).is_empty());
        let master = master.map(Server::parse_master).transpose();
        let mut master = master.map_err(|error| invalid("--sentinel", &error))?;
        self.tls.apply(servers.iter_mut().chain(&mut master))?;
        Ok(match master {
            Some(_) if self.cluster => {
                return Err(Failure::usage("--cluster and --sentinel exclude each other"));
            }
            Some(master) => Session::sentinel_builder(servers, master)?,
            None if self.cluster => Session::cluster_builder(servers)?,
            None if servers.len() > 1 => {
                return Err(Failure::usage("several addresses need --cluster or --sentinel"));
            }
            None if !self.mappings.iter().all(Vec::is_empty) => {
                return Err(Failure::usage("--map-address needs --cluster or --sentinel"));
            }
            None => Session::builder(servers.remove(0))?,
        })
    }
}

/// Splits a list into at least one address. Only a comma before a scheme separates, so passwords may contain commas.
fn split(list: &str) -> Vec<&str> {
    let urls = variables::split(list, |rest| {
        let scheme = rest.split_once("://").map(|(scheme, _)| scheme);
        scheme.is_some_and(|it| it.chars().all(|it| it.is_ascii_alphabetic() || it == '+'))
    });
    if urls.is_empty() { vec![""] } else { urls }
}

/// Parses a duration. An empty value, which is common for environment variables, means zero.
fn parse_or_zero(text: &str) -> Result<Duration, String> {
    let text = unquoted(text);
    if text.is_empty() { Ok(Duration::ZERO) } else { times::parse(text) }
}

fn invalid(source: &str, error: &ConfigError) -> Failure {
    Failure::usage(format!("{source}: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_commas_between_addresses_split_a_list() {
        for list in [
            "redis://:a,b@one,rediss://two",
            " redis://:a,b@one, rediss://two,\n",
            "redis://:a,b@one,,rediss://two",
            r#""redis://:a,b@one,rediss://two""#,
            "'redis://:a,b@one', 'rediss://two'",
        ] {
            assert_eq!(split(list), ["redis://:a,b@one", "rediss://two"], "{list}");
        }
        assert_eq!(split(","), [""]);
    }
}
