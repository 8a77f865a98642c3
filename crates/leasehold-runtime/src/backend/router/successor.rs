//! Decides whether to leave a working master that no vote names, although there is no majority.
//!
//! Sentinels that are gone for good still count as voters, so a majority may never form. New sessions then use another
//! master than running ones (I1). But a stale sentinel must not move a session either. So a vote needs one of two proofs:
//!
//! - A failover: the same sentinel used to name the session's master, and lists peers that don't answer. Both answers must
//!   come over one connection, because a sentinel that restarts from a stale template may get its old id and peers.
//! - A new group: most sentinels of the voter's own group agree, at least two, and no sentinel watches the session's
//!   master any more. Otherwise a load balancer or a partition may just hide the sentinels that are right.
//!
//! Both proofs need the permissions with which a session discovers sentinels.

use std::collections::HashSet;

use futures_util::future::join_all;
use leasehold_lua::Reply;
use tokio::time::timeout;

use super::Router;
use super::vote::MAJORITY_TIMEOUT;
use crate::backend::address::Address;
use crate::backend::sentinels::{MAX_LEARNED, Vote, Voter};
use crate::backend::slots::{field, items};

/// Each sentinel subscribes to this channel at the servers that it watches.
const HELLO_CHANNEL: &[u8] = b"__sentinel__:hello";

impl Router {
    /// The master that has replaced `current`, if that is proven. It is never a former master of the session, so answers
    /// that alternate cannot move the session back and forth.
    pub(super) async fn find_successor(
        &self,
        current: &Address,
        votes: &[Vote],
    ) -> Option<Address> {
        for vote in votes.iter().filter(|vote| matches!(vote.voter, Voter::Id(_))) {
            let is_former = self.topology.sentinels.lock().history.has_followed(&vote.master);
            if !is_former && self.is_proven(vote, current).await {
                return self.answers_as_master(&vote.master).await.then(|| vote.master.clone());
            }
        }
        None
    }

    async fn is_proven(&self, vote: &Vote, current: &Address) -> bool {
        let has_switched = self.topology.sentinels.lock().history.has_named(vote, current);
        let is_unwatched = self.is_unwatched(current).await;
        if !has_switched && !is_unwatched {
            return false;
        }
        let Ok(peers) = self.peers_of(&vote.sentinel).await else { return false };
        let answers = self.ask_peers(&peers).await;
        if answers.iter().any(|it| it.master == *current) {
            return false;
        }
        let agreeing = answers.iter().filter(|it| it.master == vote.master).chain([vote]);
        let agreeing = agreeing.map(|it| &it.voter).collect::<HashSet<_>>().len();
        let group_size = peers.len() + 1;
        let is_failover = has_switched && answers.len() < peers.len().min(MAX_LEARNED);
        let is_new_group = is_unwatched && agreeing >= 2 && agreeing > group_size / 2;
        is_failover || is_new_group
    }

    /// The peers do not become voters of the session, or a stale group could outvote the right one.
    async fn ask_peers(&self, peers: &[Address]) -> Vec<Vote> {
        let ask = |peer: &Address| timeout(MAJORITY_TIMEOUT, self.spawn_request(peer));
        let answers = join_all(peers.iter().take(MAX_LEARNED).map(ask)).await;
        answers.into_iter().filter_map(|answer| answer.ok()?.ok()?.ok()).collect()
    }

    async fn is_unwatched(&self, master: &Address) -> bool {
        let reply = self.query(master, &[b"PUBSUB", b"NUMSUB", HELLO_CHANNEL]).await;
        reply.is_ok_and(|reply| matches!(items(&reply), [_, Reply::Int(0)]))
    }

    /// Unlike `ROLE`, `HELLO` needs no permission.
    async fn answers_as_master(&self, server: &Address) -> bool {
        let reply = self.query(server, &[b"HELLO"]).await;
        reply.is_ok_and(|reply| field(&reply, "role") == Some(&Reply::Bytes(b"master".to_vec())))
    }
}
