//! `partitions`, and the warnings about partitions that break the order.

use std::collections::{BTreeMap, BTreeSet};

use clap::Args;
use leasehold_lua::queue::partitions::{MAX_COUNT, MAX_NAME_BYTES, index_of, names, read_name};
use leasehold_runtime::engine::in_quotes;
use serde::Serialize;

use super::target::suggest_spelling;
use crate::failure::Failure;
use crate::messages::say;
use crate::report::Output;

#[derive(Args)]
pub(crate) struct Partitions {
    /// Name of the partitioned queue
    name: String,
    /// How many partitions it has
    count: usize,
    /// Only the partition of this key
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    key: Option<String>,
    #[command(flatten)]
    output: Output,
}

#[derive(Serialize)]
struct Names {
    partitions: Vec<String>,
}

impl Partitions {
    pub(super) fn run(&self) -> Result<u8, Failure> {
        if !(1..=MAX_NAME_BYTES).contains(&self.name.len()) {
            return Err(Failure::usage(format!("the name must have 1 to {MAX_NAME_BYTES} bytes")));
        }
        if !(1..=MAX_COUNT).contains(&self.count) {
            return Err(Failure::usage(format!("the count must be 1 to {MAX_COUNT}")));
        }
        let mut partitions = names(&self.name, self.count);
        if let Some(key) = &self.key {
            suggest_spelling("key", key);
            partitions = vec![partitions.swap_remove(index_of(key, self.count))];
        }
        // Not escaped, because other commands take these names literally.
        self.output.print(Names { partitions }, |it| it.partitions.join("\n"))
    }
}

pub(super) fn warn_of_wrong_partition(name: &str, key: &str) {
    let Some((queue, count @ 1..=MAX_COUNT)) = read_name(name) else { return };
    let right = &names(queue, count)[index_of(key, count)];
    if right != name {
        say(format!(
            "the key {key} belongs to the partition {right}, so this job runs outside its order",
            key = in_quotes(key),
            right = in_quotes(right)
        ));
    }
}

/// Gets the names of all queues that have jobs or idle workers.
pub(super) fn warn_of_mixed_counts<'a>(in_use: impl Iterator<Item = &'a String>) {
    let mut counts = BTreeMap::<&str, BTreeSet<String>>::new();
    for name in in_use {
        let (queue, form) = match read_name(name) {
            Some((queue, count)) => (queue, format!("with {count} partitions")),
            None => (&**name, "without partitions".into()),
        };
        counts.entry(queue).or_default().insert(form);
    }
    for (queue, forms) in counts.into_iter().filter(|(_, forms)| forms.len() > 1) {
        let forms = Vec::from_iter(forms).join(" and ");
        say(format!(
            "the queue {queue} is in use {forms}; a key's jobs can run out of order, unless you are changing the \
             count by the guide's steps",
            queue = in_quotes(queue)
        ));
    }
}
