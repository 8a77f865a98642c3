//! No command blocks the server for long, even with many waiters (I18).

use super::Checker;
use crate::promises::Promise;

/// The longest commands renew 128 holds, with five arguments for each.
const MAX_ARGUMENTS: usize = 700;

impl Checker {
    /// `arguments` is the number of arguments of the longest command so far.
    pub(crate) fn check_cost(&self, arguments: usize) {
        self.case(Promise::ShortCommands).fails_if(
            arguments > MAX_ARGUMENTS,
            format_args!("a command has {arguments} arguments"),
        );
    }
}
