//! The table of a partitioned queue.

pub mod loads;

pub const SECTION: &str = "Partitions on three masters";
pub const ONE: &str = "one queue";
pub const TWELVE: &str = "12 partitions";

pub const CPU: &str = "CPU time of Redis for each job, in µs";
pub const CEILING: &str = "jobs per second that fill the busiest master's core";
pub const SHARE_OF_THREE: &str = "scripts of the busiest master / an even share";
pub const SHARE_OF_FOUR: &str = "the same on four masters";
pub const IDLE_SCRIPTS: &str = "scripts per second of 100 idle workers";
pub const IDLE_CPU: &str = "CPU time of Redis for 100 idle workers, in % of a core";
pub const MEDIAN_WAIT: &str = "median wait at 70 % load, in ms";
pub const LONG_WAIT: &str = "99th percentile of that wait, in ms";
