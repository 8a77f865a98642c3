//! The parts of the flash sale, in which several processes sell the same stock.
//!
//! Begin with [`worker`], which uses the locks. Then read [`shop`], its database with the fencing check, and [`script`],
//! the same sale without a lock. [`run`] starts the workers, and [`report`] prints the result.

pub mod board;
pub mod crew;
pub mod database;
pub mod message;
pub mod orders;
pub mod program;
pub mod redis;
pub mod report;
pub mod run;
pub mod scenario;
pub mod script;
pub mod shop;
pub mod worker;

/// Any error that ends the program.
pub type Failure = Box<dyn std::error::Error + Send + Sync>;
