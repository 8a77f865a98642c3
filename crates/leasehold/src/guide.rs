//! How to choose, use and operate the locks.
//!
//! [cancel_safety]: cancel_safety
//! [command_line]: command_line
//! [concepts]: concepts
//! [errors]: errors
//! [fleets]: fleets
//! [guarantees]: guarantees
//! [health]: health
//! [hosted]: hosted
//! [hot_keys]: hot_keys
//! [job_queues]: job_queues
//! [keeping_data]: keeping_data
//! [leader]: leader
//! [leases]: leases
//! [limits]: limits
//! [loss_and_fencing]: loss_and_fencing
//! [measurements]: measurements
//! [metrics]: metrics
//! [migration]: migration
//! [operations]: operations
//! [owners]: owners
//! [primitives]: primitives
//! [quarantine]: quarantine
//! [queue_moves]: queue_moves
//! [queue_partitions]: queue_partitions
//! [queue_recipes]: queue_recipes
//! [queue_repair]: queue_repair
//! [queue_servers]: queue_servers
//! [recipes]: recipes
//! [runtimes]: runtimes
//! [testing]: testing
//! [tls]: tls
//! [topologies]: topologies
//! [troubleshooting]: troubleshooting
//! [upgrades]: upgrades
//! [when_to_lock]: when_to_lock
#![doc = include_str!("guide/README.md")]

/// Makes a module of each page.
///
/// In the repository, the pages link to each other's files. In rustdoc, the definitions below come first and therefore
/// win. Each page or section that others link to needs one, or `scripts/check-links` fails. A label has the same target on
/// every page.
///
/// The examples need every primitive, TLS and deadpool, so they are doc tests only where all of these are turned on.
macro_rules! pages {
    ($($(#[$attribute:meta])* $page:ident)*) => {$(
        $(#[$attribute])*
        /// [cancel_safety]: cancel_safety
        /// [command_line]: command_line
        /// [concepts]: concepts
        /// [errors]: errors
        /// [fleets]: fleets
        /// [guarantees]: guarantees
        /// [health]: health
        /// [hosted]: hosted
        /// [hot_keys]: hot_keys
        /// [job_queues]: job_queues
        /// [keeping_data]: keeping_data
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
        /// [cancelled-work]: cancel_safety#your-work-can-be-cancelled-too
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
        /// [max-waiters]: hot_keys#when-to-bound-the-queue
        /// [many-busy-names]: hot_keys#many-busy-names
        /// [which-options-to-set]: hot_keys#which-options-to-set
        /// [how-many-slots]: job_queues#how-many-slots
        /// [stopping-workers]: job_queues#stopping
        /// [one-process-leads]: leader#one-process-leads
        /// [interrupted-ticks]: leader#when-something-goes-wrong
        /// [choosing-options]: leases#choosing-options
        /// [explicit-release]: leases#release-explicitly
        /// [small-locks]: leases#lock-small-things-briefly
        /// [change-a-limit]: limits#change-a-limit
        /// [fail-open]: limits#when-redis-is-unreachable
        /// [pass-permits-on]: limits#pass-permits-on
        /// [grace]: loss_and_fencing#restarts-and-failovers
        /// [lock-loss]: loss_and_fencing#how-a-lock-is-lost
        /// [fencing-check]: loss_and_fencing#the-fencing-check
        /// [two-holders]: loss_and_fencing#when-two-workers-can-hold-one-lock
        /// [measured-queues]: measurements#job-queues
        /// [measured-names]: measurements#many-busy-names
        /// [measured-overload]: measurements#overload
        /// [measured-partitions]: measurements#partitions
        /// [measured-saturation]: measurements#a-saturated-server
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
        /// [a-half-moved-hash-slot]: queue_moves#a-half-moved-hash-slot
        /// [keys-on-the-wrong-node]: queue_moves#keys-on-the-wrong-node
        /// [slot-migration]: queue_moves#to-another-master-of-a-cluster
        /// [operating-partitions]: queue_partitions#operating-it
        /// [outbox]: queue_recipes#push-from-a-database-transaction
        /// [timers]: queue_recipes#a-reminder
        /// [damage]: queue_repair#damage
        /// [eviction]: queue_repair#eviction
        /// [broken-worker]: queue_repair#one-broken-worker
        /// [suspects]: queue_repair#suspects
        /// [the-backlog-grows]: queue_repair#the-backlog-grows
        /// [queue-memory]: queue_servers#memory
        /// [missing-replicas]: queue_servers#missing-replicas
        /// [surviving-a-failover]: queue_servers#surviving-a-failover
        /// [limits-from-a-table]: recipes#limits-that-come-from-a-table
        /// [forks-and-clones]: runtimes#forks-and-clones
        /// [retries-of-a-job]: testing#retries-of-a-job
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
        /// [compile-errors]: troubleshooting#compile-errors
        /// [events-and-logs]: troubleshooting#events-and-logs
        /// [one-sql-transaction]: when_to_lock#one-sql-transaction
        #[cfg_attr(
            any(
                not(doctest),
                all(
                    feature = "deadpool",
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
    guarantees
    when_to_lock
    primitives
    loss_and_fencing
    concepts
    errors
    cancel_safety
    owners
    runtimes
    testing
    migration

    // Its example needs a web server, so `examples` tests it.
    #[cfg(not(doctest))]
    limits
    hot_keys
    recipes

    #[cfg(not(doctest))] // like `limits`
    job_queues
    queue_recipes
    queue_servers
    queue_repair
    queue_partitions
    queue_moves

    leader

    operations
    keeping_data
    tls
    topologies
    quarantine
    hosted
    fleets
    upgrades
    // Its plots: rustdoc copies no files, so these definitions contain them.
    #[doc = include_str!("guide/plots/embedded.md")]
    measurements

    #[doc = include_str!("guide/plots/top.md")] // its picture, like the plots above
    command_line
    #[cfg(not(doctest))] // like `limits`
    health
    #[cfg(not(doctest))] // like `limits`
    metrics
    troubleshooting
}
