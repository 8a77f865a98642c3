//! Tests the demo on real servers.

mod flash_sale;
mod shop;
