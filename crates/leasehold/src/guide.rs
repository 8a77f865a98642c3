//! The guide: how to choose, use and operate the locks. Each of the first four pages begins with a complete program.
//!
//! # Start with your task
//!
//! * [Protect one record](leases): a mutex, and how to choose its options
//! * [Limit concurrent requests](limits): one limit for all processes of a web service
//! * [Run ordered jobs](job_queues): a webhook sender on a durable queue
//! * [Run something once](leader): periodic jobs, leaders, migrations
//!
//! # Understand
//!
//! * [When to lock](when_to_lock): transactions, scripts, other lock services
//! * [Concepts and defaults](concepts): the options of locks and sessions, with their flags
//! * [Choosing a primitive](primitives): how to use each
//! * [Loss and fencing](loss_and_fencing): when two holders are possible
//!
//! # Build
//!
//! * [Errors](errors): which to retry; starting while Redis is down
//! * [Cancellation and shutdown](cancel_safety): dropped futures, SIGTERM
//! * [Overload and hot keys](hot_keys): `max_waiters`, `fail_open`, contention
//! * [Combining limits](recipes): tenants, limits from a table, GPUs, priorities
//! * [Recipes for job queues](queue_recipes): an outbox, rate limits, giving up, batches
//! * [Owners](owners): reentrant locks, moving a lock
//! * [Runtimes and platforms](runtimes): synchronous code, Windows, Lambda, fork
//! * [Unit tests without Redis](testing): an in-process server
//! * [Coming from another library](migration): `SET NX`, rslock, Redisson, redlock
//!
//! # Deploy
//!
//! * [Server checklist](operations): persistence, sharing with a cache, permissions
//! * [A server for job queues](queue_servers): restarts, failovers, memory
//! * [A queue over a whole cluster](queue_partitions): partitions, and changing their count
//! * [Moving a job queue](queue_moves): resharding, stranded jobs, another server
//! * [Addresses, TLS and credentials](tls): certificates, IAM tokens
//! * [Cluster, Sentinel and failover](topologies): replicas, Redlock
//! * [Quarantine](quarantine): one holder after a failover
//! * [Hosted services](hosted): what works where, and which allow a quarantine
//! * [Upgrades](upgrades): what stays compatible
//!
//! # Operate
//!
//! * [The command line](command_line): any program under a lock
//! * [Health and readiness](health): outages, probes, slow name servers
//! * [Metrics](metrics): Prometheus, alerts
//! * [Troubleshooting](troubleshooting): lost locks, timeouts, no grants
//! * [Repairing a job queue](queue_repair): why the backlog grows; listing, skipping and exporting jobs
//! * [Measurements](measurements): speed, tested servers

/// Makes a module of each page.
///
/// In the repository, the pages link to each other's files. In rustdoc, the definitions below come first and therefore
/// win. A page that others link to needs one, or `scripts/check-links` fails.
///
/// The examples need every primitive and TLS, so they are doc tests only where all of these are turned on.
macro_rules! pages {
    ($($(#[$attribute:meta])* $page:ident)*) => {$(
        $(#[$attribute])*
        /// [cancel_safety]: cancel_safety
        /// [command_line]: command_line
        /// [concepts]: concepts
        /// [errors]: errors
        /// [health]: health
        /// [hosted]: hosted
        /// [hot_keys]: hot_keys
        /// [job_queues]: job_queues
        /// [leader]: leader
        /// [leases]: leases
        /// [limits]: limits
        /// [loss_and_fencing]: loss_and_fencing
        /// [measurements]: measurements
        /// [metrics]: metrics
        /// [operations]: operations
        /// [owners]: owners
        /// [primitives]: primitives
        /// [quarantine]: quarantine
        /// [queue_moves]: queue_moves
        /// [queue_partitions]: queue_partitions
        /// [queue_recipes]: queue_recipes
        /// [queue_repair]: queue_repair
        /// [queue_servers]: queue_servers
        /// [recipes]: recipes
        /// [runtimes]: runtimes
        /// [testing]: testing
        /// [tls]: tls
        /// [topologies]: topologies
        /// [troubleshooting]: troubleshooting
        /// [when_to_lock]: when_to_lock
        #[cfg_attr(
            any(
                not(doctest),
                all(
                    feature = "fair-lock",
                    feature = "latch",
                    feature = "leader",
                    feature = "multi-lock",
                    feature = "mutex",
                    feature = "queue",
                    feature = "rwlock",
                    feature = "semaphore",
                    feature = "token-based-authentication",
                    feature = "tokio-rustls-comp",
                )
            ),
            doc = include_str!(concat!("guide/", stringify!($page), ".md"))
        )]
        pub mod $page {}
    )*};
}

pages! {
    leases
    // Its example needs a web server, so `examples` tests it.
    #[cfg(not(doctest))]
    limits
    #[cfg(not(doctest))] // like `limits`
    job_queues
    leader

    when_to_lock
    concepts
    primitives
    loss_and_fencing

    errors
    cancel_safety
    hot_keys
    recipes
    queue_moves
    queue_partitions
    queue_recipes
    owners
    runtimes
    testing
    migration

    operations
    queue_servers
    tls
    topologies
    quarantine
    hosted
    upgrades

    #[doc = include_str!("guide/plots/top.md")] // its picture, like the plots below
    command_line
    #[cfg(not(doctest))] // like `limits`
    metrics
    #[cfg(not(doctest))] // like `limits`
    health
    troubleshooting
    queue_repair
    // Its plots: rustdoc copies no files, so these definitions contain them.
    #[doc = include_str!("guide/plots/embedded.md")]
    measurements
}

/// This is part of [When to lock](when_to_lock), in the section "A lock".
pub mod efficiency_or_correctness {}

/// This is part of [When to lock](when_to_lock), which compares Redis with other lock services.
pub mod other_services {}

/// This is part of [Cluster, Sentinel and failover](topologies), in the section "The quorum lock".
pub mod quorum_lock {}

/// The fourteen rules of a sound Redis lock are beside the tests that check them, in `tests/RULES.md` of the repository.
pub mod rules {}
