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
//! * [Large fleets](fleets): connections, TLS, thousands of periodic jobs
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
/// win. Each page or section that others link to needs one, or `scripts/check-links` fails. A label has the same target on
/// every page.
///
/// The examples need every primitive and TLS, so they are doc tests only where all of these are turned on.
macro_rules! pages {
    ($($(#[$attribute:meta])* $page:ident)*) => {$(
        $(#[$attribute])*
        /// [cancel_safety]: cancel_safety
        /// [command_line]: command_line
        /// [concepts]: concepts
        /// [errors]: errors
        /// [fleets]: fleets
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
        ///
        /// [finish-blocking-work]: cancel_safety#finish-blocking-work
        /// [what-a-drain-waits-for]: cancel_safety#what-a-drain-waits-for
        /// [cron-job]: command_line#a-cron-job-on-several-machines
        /// [for-operators]: command_line#for-operators
        /// [options-of-a-lock]: concepts#options-of-a-lock
        /// [lazy-start]: errors#start-while-redis-is-down
        /// [try-again-later]: errors#try-again-later
        /// [outage-events]: health#events-metrics-and-the-log
        /// [slow-name-servers]: health#slow-name-servers
        /// [outages]: health#what-counts-as-an-outage
        /// [recognise-an-overload]: hot_keys#recognise-an-overload
        /// [serve-more-callers]: hot_keys#serve-more-callers
        /// [what-refusals-cost]: hot_keys#what-refusals-cost
        /// [max-waiters]: hot_keys#when-to-bound-the-queue
        /// [which-options-to-set]: hot_keys#which-options-to-set
        /// [how-many-slots]: job_queues#how-many-slots
        /// [stopping-workers]: job_queues#stopping
        /// [one-process-leads]: leader#one-process-leads
        /// [interrupted-ticks]: leader#when-something-goes-wrong
        /// [choosing-options]: leases#choosing-options
        /// [small-locks]: leases#lock-small-things-briefly
        /// [change-a-limit]: limits#change-a-limit
        /// [fail-open]: limits#when-redis-is-unreachable
        /// [lock-loss]: loss_and_fencing#how-a-lock-is-lost
        /// [fencing-check]: loss_and_fencing#the-fencing-check
        /// [two-holders]: loss_and_fencing#when-two-workers-can-hold-one-lock
        /// [measured-queues]: measurements#job-queues
        /// [measured-overload]: measurements#overload
        /// [measured-partitions]: measurements#partitions
        /// [measured-speed]: measurements#speed
        /// [alerts]: metrics#alerts
        /// [labels]: metrics#labels
        /// [lock-metrics]: metrics#locks-and-sessions
        /// [lock-memory]: operations#memory
        /// [larger-listpacks]: operations#larger-listpacks
        /// [permissions]: operations#permissions
        /// [permissions-for-repairs]: operations#permissions-for-repairs
        /// [server-settings]: operations#server-settings
        /// [sharing-a-server]: operations#sharing-a-server
        /// [re-entry]: owners#acquire-a-lock-that-you-already-hold
        /// [move-a-lock]: owners#move-a-lock-to-another-process
        /// [multi-lock]: primitives#multi-lock
        /// [semaphore]: primitives#semaphore
        /// [fair-order]: primitives#when-the-order-changes
        /// [quarantine-needs]: quarantine#what-it-needs
        /// [why-nothing-is-granted]: quarantine#why-nothing-is-granted
        /// [a-half-moved-slot]: queue_moves#a-half-moved-slot
        /// [keys-on-the-wrong-node]: queue_moves#keys-on-the-wrong-node
        /// [slot-migration]: queue_moves#to-another-master-of-a-cluster
        /// [operating-partitions]: queue_partitions#operating-it
        /// [blocking-jobs]: queue_recipes#blocking-work
        /// [outbox]: queue_recipes#push-from-a-database-transaction
        /// [damage]: queue_repair#damage
        /// [eviction]: queue_repair#eviction
        /// [suspects]: queue_repair#suspects
        /// [the-backlog-grows]: queue_repair#the-backlog-grows
        /// [bursts]: queue_servers#bursts
        /// [replica-count]: queue_servers#how-many-replicas-to-wait-for
        /// [queue-memory]: queue_servers#memory
        /// [missing-replicas]: queue_servers#missing-replicas
        /// [surviving-a-failover]: queue_servers#surviving-a-failover
        /// [limits-from-a-table]: recipes#limits-that-come-from-a-table
        /// [forks-and-clones]: runtimes#forks-and-clones
        /// [retries-of-a-job]: testing#retries-of-a-job
        /// [addresses]: tls#addresses
        /// [credentials-that-rotate]: tls#credentials-that-rotate
        /// [tls-setup]: tls#tls
        /// [planned-failover]: topologies#a-planned-failover-under-sentinel
        /// [sentinel-groups]: topologies#keep-groups-of-sentinels-apart
        /// [maintain-a-cluster]: topologies#maintain-a-cluster
        /// [sentinels-that-disagree]: topologies#sentinels-that-disagree
        /// [the-quorum-lock]: topologies#the-quorum-lock
        /// [waiting-for-replicas]: topologies#waiting-for-replicas
        /// [failover-losses]: topologies#what-a-failover-can-lose
        /// [a-lock-was-lost]: troubleshooting#a-lock-was-lost
        /// [events-and-logs]: troubleshooting#events-and-logs
        /// [one-sql-transaction]: when_to_lock#one-sql-transaction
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
    fleets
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

/// This is part of [When to lock](when_to_lock#a-lock), in the section "A lock".
pub mod efficiency_or_correctness {}

/// This is part of [When to lock](when_to_lock#redis-zookeeper-etcd-or-your-database), which compares Redis with other lock services.
pub mod other_services {}

/// This is part of [Cluster, Sentinel and failover](topologies#the-quorum-lock), in the section "The quorum lock".
pub mod quorum_lock {}

/// The fourteen rules of a sound Redis lock are beside the tests that check them, in `tests/RULES.md` of the repository.
pub mod rules {}
