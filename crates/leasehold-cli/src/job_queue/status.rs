//! `status`: shows one queue, or all that it can find and read.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use leasehold::{JobQueue, Session};
use leasehold_runtime::engine::in_quotes;
use leasehold_runtime::engine::masters::Master;
use serde::Serialize;

use super::partitions::warn_of_mixed_counts;
use super::rows::{QueueRow, Queues};
use super::target::Target;
use crate::failure::{Failure, UNAVAILABLE};
use crate::messages::say;
use crate::report::Output;
use crate::resharding::{
    FoundQueues, Stray, Usage, Warn, explain_standstill, find_queues, strays_of,
};

/// Queues that don't answer time out side by side.
const MAX_CALLS_IN_FLIGHT: usize = 64;

#[derive(Serialize)]
struct Report {
    #[serde(flatten)]
    queues: Queues,
    strays: Vec<Stray>,
}

pub(super) async fn of_one(session: &Session, target: &Target) -> Result<u8, Failure> {
    let queue = target.open(session)?;
    let row = read(session, &target.queue).await?;
    let warn = if target.output.is_json() { Warn::Never } else { Warn::UnlessRefused };
    let strays = strays_of(session, &target.queue, warn).await;
    if strays.is_empty() {
        target.hint_if_empty(&queue).await;
    }
    print(&target.output, vec![row], strays)
}

pub(super) async fn of_all(session: &Session, output: &Output) -> Result<u8, Failure> {
    let masters = Master::all(session).await?;
    let search = async |master| {
        let mut found = FoundQueues::new();
        let searched = find_queues(session, master, &mut found).await;
        (master, found, searched)
    };
    let mut names = BTreeSet::new();
    let mut idle = BTreeSet::new();
    let mut strays = Vec::new();
    let mut is_complete = true;
    for (master, found, searched) in join_all(masters.iter().map(search)).await {
        if let Err(error) = searched {
            say(format!("the queues of {master} are not listed: {error}"));
            is_complete &= !master.has_slots();
        }
        strays.extend(Stray::among(session, master, &found).await);
        for (name, usage) in found {
            match usage {
                Usage::Jobs => names.insert(name),
                Usage::IdleWorkers => idle.insert(name),
                Usage::Leftovers => continue,
            };
        }
    }
    names.extend(strays.iter().map(|stray| stray.queue.clone()));
    warn_of_mixed_counts(names.union(&idle));
    let mut queues = Vec::new();
    let reads = stream::iter(&names).map(async |name| (name, read(session, name).await));
    let mut reads = reads.buffered(MAX_CALLS_IN_FLIGHT);
    while let Some((name, row)) = reads.next().await {
        is_complete &= row.is_ok();
        match row {
            Ok(row) => queues.push(row),
            Err(failure) => {
                say(format!("the queue {name} is not listed: {failure}", name = in_quotes(name)))
            }
        }
    }
    if is_complete && queues.is_empty() && !output.is_json() {
        say("no queue has jobs or dead letters");
    }
    // An empty list would look healthy to a program that ignores the exit code.
    if is_complete || !queues.is_empty() || !strays.is_empty() {
        print(output, queues, strays)?;
    }
    Ok(if is_complete { 0 } else { UNAVAILABLE })
}

async fn read(session: &Session, name: &str) -> Result<QueueRow, Failure> {
    match JobQueue::new(session, name)?.status().await {
        Ok(status) => Ok(QueueRow::of(name, &status)),
        Err(error) => Err(match explain_standstill(session, name).await {
            Some(cause) => Failure::new(UNAVAILABLE, format!("{error}: {cause}")),
            None => error.into(),
        }),
    }
}

fn print(output: &Output, mut queues: Vec<QueueRow>, strays: Vec<Stray>) -> Result<u8, Failure> {
    for row in &mut queues {
        row.damaged |= strays.iter().any(|stray| stray.queue == row.name);
    }
    strays.iter().for_each(say);
    output.print(Report { queues: Queues { queues }, strays }, |it| it.queues.table())
}
