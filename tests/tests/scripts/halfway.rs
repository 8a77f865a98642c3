//! Redis does not roll back a script that fails halfway. These tests refuse the commands of the short paths one by one.

mod mutex;
mod permits;
