//! Tests the demo on real servers.

mod flash_sale;
#[cfg(feature = "postgres")]
mod outbox;
mod shop;
