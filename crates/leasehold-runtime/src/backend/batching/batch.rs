//! Turns queued calls into one pipeline (a *batch*), and distributes the replies to their callers.
//!
//! Compatible calls are merged into a *group*, which the server runs as a single script. A call joins an earlier group
//! if it can, and so may overtake other calls. But among the calls for one lock, it never overtakes a call of its own
//! task or of the same script. So acquires keep their order.

use std::ptr;
use std::sync::Arc;

use leasehold_lua::group::Group;
use leasehold_lua::{Call, Reply};
use redis::Value;
use tokio::sync::oneshot;
use tokio::task;

use crate::backend::failure::Failure;
use crate::backend::script;
use crate::error::BackendErrorKind;

/// A call, and where its answer goes.
pub(super) struct QueuedCall {
    pub(super) call: Arc<Call>,
    /// The calling task. `None` if the call may belong to any task: in `block_on`, or if it is [sent for
    /// others](crate::tokio_quirks::spawn_for_others).
    pub(super) task: Option<task::Id>,
    pub(super) caller: oneshot::Sender<BatchedReply>,
}

/// The reply to one call of a batch; `None` if the server refused to run it in a group.
pub(super) type BatchedReply = Option<Result<Reply, Failure>>;

pub(super) struct Batch {
    commands: Vec<Call>,
    /// For each command, its calls.
    members: Vec<CallGroup>,
    callers: Vec<Option<oneshot::Sender<BatchedReply>>>,
}

struct CallGroup {
    /// Indices into `Batch::callers`, in the order of the replies.
    indices: Vec<usize>,
    has_several_locks: bool,
}

fn is_same_lock(one: &Call, other: &Call) -> bool {
    one.keys.iter().next() == other.keys.iter().next()
}

/// Whether the server may have refused a group because of one of its keys, or because of their combination.
fn may_concern_keys(failure: &Failure) -> bool {
    let is_full = failure.error.kind() == BackendErrorKind::OutOfMemory;
    !(failure.may_have_run || failure.is_transient() || is_full)
}

/// Sorts calls into groups. Each member is tagged with its index in `calls`.
fn groups(calls: &[QueuedCall], may_mix_locks: bool) -> Vec<Group<'_, usize>> {
    let mut groups: Vec<Group<'_, usize>> = Vec::new();
    'calls: for (index, QueuedCall { call, task, .. }) in calls.iter().enumerate() {
        let comes_first = |(earlier, at): &(&Call, usize)| {
            (ptr::eq(earlier.script, call.script)
                || calls[*at].task.zip(*task).is_none_or(|(one, two)| one == two))
                && is_same_lock(earlier, call)
        };
        for group in groups.iter_mut().rev() {
            if (may_mix_locks || is_same_lock(group.members()[0].0, call)) && group.accepts(call) {
                group.add(call, index);
                continue 'calls;
            }
            if group.members().iter().any(comes_first) {
                break;
            }
        }
        groups.push(Group::new(call, index));
    }
    groups
}

impl Batch {
    /// `may_mix_locks`: one script may run the calls of several locks.
    pub(super) fn new(calls: Vec<QueuedCall>, may_mix_locks: bool) -> Self {
        let describe = |group: Group<'_, usize>| {
            let all = group.members();
            let indices = all.iter().map(|(_, index)| *index).collect();
            let has_several_locks = !is_same_lock(all[0].0, all[all.len() - 1].0);
            (group.call(), CallGroup { indices, has_several_locks })
        };
        let (commands, members) = groups(&calls, may_mix_locks).into_iter().map(describe).unzip();
        Self { commands, members, callers: calls.into_iter().map(|it| Some(it.caller)).collect() }
    }

    /// Returns the commands, and a future that resolves when all callers have given up.
    pub(super) fn commands(&mut self) -> (&[Call], impl Future<Output = ()>) {
        let abandoned = async {
            for caller in self.callers.iter_mut().flatten() {
                caller.closed().await;
            }
        };
        (&self.commands, abandoned)
    }

    /// Sends each caller its part of `replies`. A missing reply counts as a timeout. If the server has refused a group
    /// that spans several locks, `refused` runs before that group's callers are answered.
    pub(super) fn answer(mut self, replies: Vec<Result<Value, Failure>>, refused: impl Fn()) {
        let mut replies = replies.into_iter();
        let lost = || Err(Failure::timed_out());
        for CallGroup { indices, has_several_locks } in self.members {
            let is_group = indices.len() > 1;
            let callers = indices.into_iter().filter_map(|index| self.callers[index].take());
            match replies.next().unwrap_or_else(lost) {
                Ok(Value::Array(each)) if is_group => {
                    let each = each.into_iter().map(Ok).chain(std::iter::repeat_with(lost));
                    for (caller, reply) in callers.zip(each) {
                        drop(caller.send(Some(reply.and_then(script::read))));
                    }
                }
                // An ACL may deny one of the keys, or the keys are in different slots. Each caller resends its own
                // call.
                Err(failure) if has_several_locks && may_concern_keys(&failure) => {
                    refused();
                    for caller in callers {
                        drop(caller.send(None));
                    }
                }
                same => {
                    let same = same.and_then(script::read);
                    for caller in callers {
                        drop(caller.send(Some(same.clone())));
                    }
                }
            }
        }
    }
}
