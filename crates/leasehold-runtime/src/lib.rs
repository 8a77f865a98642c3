#![doc = include_str!("../README.md")]

/// Counts a rare situation while a simulation runs.
macro_rules! mark {
    ($situation:literal) => {
        mark!(if true, $situation)
    };
    (if $condition:expr, $situation:literal) => {
        if $condition {
            crate::simulation::mark($situation);
        }
    };
}

mod backend;
mod clock;
mod config_error;
mod eager;
pub mod engine;
mod error;
mod escaped;
mod event;
pub mod exports;
mod guard;
mod handle;
mod holder;
mod mutex;
mod name;
mod ops;
mod options;
mod owner;
mod plan;
mod position;
mod session;
mod shield;
#[cfg(feature = "simulation")]
#[doc(hidden)]
pub mod simulation;
#[cfg(not(feature = "simulation"))]
#[path = "simulation_off.rs"]
mod simulation;
mod state;
mod telemetry;
mod token;
mod worker;

#[doc(inline)]
pub use exports::*;
pub use guard::{Exclusive, Mode, Weighted};
pub use name::LONGEST_NAME;
