//! The sentinels that a session knows, and the count of their votes. `router::vote` does the I/O.
//!
//! A sentinel that is cut off from its peers names the old master forever. So each sentinel's answer is only a *vote*, and
//! the session follows a majority (I1). The voters are the *seeds*, which the user has configured, and the peers that the
//! session has *learned* from them:
//!
//! - A sentinel has one vote, however many addresses lead to it. Its id tells it apart. If a seed does not show its id,
//!   only seeds vote.
//! - A learned sentinel counts once it has answered, because its address may not be meant for this client. Otherwise a
//!   client that can reach only its seeds would never see a majority.
//! - A voter keeps counting while it is down, until its peers no longer list it.

mod history;

use std::collections::HashSet;
use std::time::Duration;

use leasehold_lua::Reply;

use self::history::History;
use super::address::Address;
use super::connection_id::ConnectionId;
use super::slots::{field, items, read_address};
use crate::clock::{Moment, now};

pub(super) const MAX_LEARNED: usize = 8;

/// How often a sentinel is asked for its peers.
const DISCOVERY_INTERVAL: Duration = Duration::from_secs(10);

pub(super) struct Sentinels {
    /// The seeds come first, in the user's order.
    known: Vec<Sentinel>,
    next_discovery: Moment,
    pub(super) history: History,
}

struct Sentinel {
    address: Address,
    /// The identity in the latest reply from this address, if there is one.
    voter: Option<Voter>,
    /// The latest request has failed.
    is_failing: bool,
}

/// The identity of a sentinel.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) enum Voter {
    Id(Vec<u8>),
    /// A seed that refuses `SENTINEL MYID`.
    Anonymous(Address),
}

/// The master that a sentinel names.
pub(super) struct Vote {
    pub(super) sentinel: Address,
    pub(super) voter: Voter,
    pub(super) master: Address,
    /// The connection that has carried it, if that is certain.
    pub(super) connection: Option<ConnectionId>,
}

impl Sentinels {
    pub(super) fn new(seeds: impl IntoIterator<Item = Address>) -> Self {
        let mut sentinels =
            Self { known: Vec::new(), next_discovery: Moment::FIRST, history: History::default() };
        seeds.into_iter().for_each(|seed| sentinels.add(seed));
        sentinels
    }

    /// Keeps only the addresses of the seeds.
    pub(super) fn forget(&mut self) {
        *self = Self::new(self.seeds().map(|seed| seed.address.clone()));
    }

    pub(super) fn contains(&self, address: &Address) -> bool {
        self.get(address).is_some()
    }

    pub(super) fn is_failing(&self, address: &Address) -> bool {
        self.get(address).is_none_or(|sentinel| sentinel.is_failing)
    }

    /// The identity of the sentinel at an address. `None` if it has to be asked for its id, because a seed may be a load balancer.
    pub(super) fn voter_at(&self, address: &Address) -> Option<Voter> {
        let anonymous = || self.get(address).filter(|it| it.is_anonymous() && !it.is_failing);
        announced_id(address).or_else(|| anonymous()?.voter.clone())
    }

    /// The sentinels that every lookup asks, and those that it asks if none of these answers.
    pub(super) fn in_order(&self) -> [Vec<Address>; 2] {
        let is_usual = |it: &Sentinel| it.is_seed() || (it.voter.is_some() && self.adds_a_vote(it));
        [self.addresses(is_usual), self.addresses(|it| !is_usual(it))]
    }

    /// The learned sentinels that would count if they answered.
    pub(super) fn unreached(&self) -> Vec<Address> {
        self.addresses(|it| !it.is_seed() && it.voter.is_none() && self.adds_a_vote(it))
    }

    /// Records the outcome of a request: the sentinel's identity, or `None` if the request has failed.
    pub(super) fn record(&mut self, address: &Address, voter: Option<Voter>) {
        let Some(sentinel) = self.known.iter_mut().find(|it| it.address == *address) else {
            return;
        };
        let last_reply = sentinel.voter.as_ref().filter(|_| !sentinel.is_failing);
        if last_reply.is_some_and(|last| Some(last) != voter.as_ref()) {
            self.next_discovery = Moment::FIRST; // That sentinel may have another address now.
        }
        sentinel.is_failing = voter.is_none();
        sentinel.voter = voter.or(sentinel.voter.take());
    }

    /// The number of votes that make a majority.
    pub(super) fn quorum(&self) -> usize {
        let voters = self.known.iter().filter(|it| self.may_vote(&it.address));
        let all = count_distinct(voters.filter_map(|it| it.voter.as_ref()));
        // A seed that has never answered may be one of the learned sentinels, so the two counts don't add up.
        let unreached = self.seeds().filter(|seed| seed.voter.is_none()).count();
        let seeds = unreached + count_distinct(self.seeds().filter_map(|it| it.voter.as_ref()));
        all.max(seeds) / 2 + 1
    }

    /// The master that more than half of all voters name.
    pub(super) fn majority<'a>(&self, votes: &'a [Vote]) -> Option<&'a Address> {
        votes.iter().map(|vote| &vote.master).find(|master| {
            let agreeing =
                votes.iter().filter(|it| it.master == **master && self.may_vote(&it.sentinel));
            count_distinct(agreeing.map(|vote| &vote.voter)) >= self.quorum()
        })
    }

    /// If some sentinels name `master` in their latest answers and others don't, the master that one of those names.
    pub(super) fn rival_of(&self, master: &Address) -> Option<Address> {
        let asked = self.known.iter().filter(|it| it.is_seed() || self.adds_a_vote(it));
        let voters = asked.filter(|it| !it.is_failing).filter_map(|it| it.voter.as_ref());
        let named: Vec<_> = voters.filter_map(|it| self.history.named_by(it).next()).collect();
        let rival = named.iter().copied().find(|it| *it != master)?;
        named.contains(&master).then(|| rival.clone())
    }

    /// Whether the caller has to ask a sentinel for its peers now.
    pub(super) fn begin_discovery(&mut self) -> bool {
        let is_due = self.next_discovery.passed();
        if is_due {
            self.next_discovery = now().plus(DISCOVERY_INTERVAL);
        }
        is_due
    }

    /// Applies a sentinel's list of its peers. One that is missing there stays as long as it answers: the list of a
    /// sentinel that has restarted during a partition is empty.
    pub(super) fn learn(&mut self, peers: Vec<Address>) {
        let ids: Vec<_> = peers.iter().filter_map(announced_id).collect();
        for sentinel in self.known.iter_mut().filter(|it| it.is_failing) {
            let is_listed = match sentinel.is_seed() {
                true => sentinel.voter.as_ref().is_some_and(|voter| ids.contains(voter)),
                false => peers.contains(&sentinel.address),
            };
            sentinel.voter.take_if(|_| !is_listed);
        }
        self.known.retain(|it| it.is_seed() || it.voter.is_some());
        let capacity = self.seeds().count() + MAX_LEARNED;
        for peer in peers {
            if peer.as_sentinel().is_some_and(|(_, address)| !self.contains(&address)) {
                self.add(peer);
            }
        }
        // Failing sentinels give way, so that those which are gone for good cannot crowd out their successors.
        self.known.sort_by_key(|it| !it.is_seed() && it.is_failing);
        self.known.truncate(capacity);
    }

    fn add(&mut self, address: Address) {
        if !self.contains(&address) {
            self.known.push(Sentinel { address, voter: None, is_failing: false });
        }
    }

    fn may_vote(&self, address: &Address) -> bool {
        announced_id(address).is_none() || !self.seeds().any(Sentinel::is_anonymous)
    }

    /// Whether a learned sentinel may vote, and does not do so already as a seed.
    fn adds_a_vote(&self, learned: &Sentinel) -> bool {
        let id = announced_id(&learned.address);
        self.may_vote(&learned.address)
            && self.seeds().all(|seed| seed.is_failing || seed.voter != id)
    }

    fn get(&self, address: &Address) -> Option<&Sentinel> {
        self.known.iter().find(|sentinel| sentinel.address == *address)
    }

    fn seeds(&self) -> impl Iterator<Item = &Sentinel> {
        self.known.iter().filter(|sentinel| sentinel.is_seed())
    }

    fn addresses(&self, is_wanted: impl Fn(&Sentinel) -> bool) -> Vec<Address> {
        self.known.iter().filter(|it| is_wanted(it)).map(|it| it.address.clone()).collect()
    }
}

impl Sentinel {
    fn is_seed(&self) -> bool {
        self.address.as_sentinel().is_none()
    }

    fn is_anonymous(&self) -> bool {
        matches!(self.voter, Some(Voter::Anonymous(_)))
    }
}

/// The id of a learned sentinel, which each connection to it verifies.
fn announced_id(address: &Address) -> Option<Voter> {
    address.as_sentinel().map(|(id, _)| Voter::Id(id.into()))
}

fn count_distinct<'a>(voters: impl Iterator<Item = &'a Voter>) -> usize {
    voters.collect::<HashSet<_>>().len()
}

/// Reads the reply of `source` to `SENTINEL SENTINELS`. The peers that it reports as down come last. They are kept,
/// because `source` may be the one that is cut off.
pub(super) fn read_peers(reply: &Reply, source: &Address) -> Vec<Address> {
    let read = |sentinel: &Reply| {
        let text = |name| {
            let Reply::Bytes(value) = field(sentinel, name)? else { return None };
            std::str::from_utf8(value).ok()
        };
        let parts = [field(sentinel, "ip")?.clone(), field(sentinel, "port")?.clone()];
        let address = read_address(&parts, source)?.of_sentinel(text("runid")?);
        Some((text("flags")?.contains("s_down"), address))
    };
    let mut peers: Vec<_> = items(reply).iter().filter_map(read).collect();
    peers.sort_by_key(|(is_down, _)| *is_down);
    peers.into_iter().map(|(_, address)| address).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seed(port: u16) -> Address {
        Address::new("name", port)
    }

    fn peer(id: u16) -> Address {
        Address::new("10.0.0.1", id).of_sentinel(&id.to_string())
    }

    fn discover(sentinels: &mut Sentinels, ids: impl IntoIterator<Item = u16>) {
        sentinels.learn(ids.into_iter().map(peer).collect());
        for address in sentinels.unreached() {
            sentinels.record(&address, announced_id(&address));
        }
    }

    #[test]
    fn learned_sentinels_are_bounded_and_displace_no_seed() {
        let mut sentinels = Sentinels::new([seed(0)]);
        discover(&mut sentinels, 1..100);
        let [usual, _] = sentinels.in_order();
        assert_eq!((&usual[0], usual.len()), (&seed(0), 1 + MAX_LEARNED));

        usual.iter().for_each(|address| sentinels.record(address, None));
        discover(&mut sentinels, (1..10).rev());
        assert!(sentinels.contains(&seed(0)) && sentinels.contains(&peer(9)));
    }

    #[test]
    fn seed_that_is_also_learned_counts_once() {
        let mut sentinels = Sentinels::new([1, 2, 3].map(seed));
        for id in [1, 2] {
            sentinels.record(&seed(id), announced_id(&peer(id)));
        }
        discover(&mut sentinels, [2, 3]);
        assert_eq!(sentinels.in_order()[0], [seed(1), seed(2), seed(3), peer(3)]);
        assert_eq!(sentinels.quorum(), 2);
    }

    #[test]
    fn only_seeds_count_without_ids() {
        let mut sentinels = Sentinels::new([seed(1)]);
        discover(&mut sentinels, [1, 2, 3]);
        sentinels.record(&seed(1), Some(Voter::Anonymous(seed(1))));
        assert_eq!(sentinels.quorum(), 1);
        let vote = Vote {
            sentinel: peer(2),
            voter: Voter::Id(b"2".into()),
            master: seed(9),
            connection: None,
        };
        assert_eq!(sentinels.majority(&[vote]), None);
    }

    #[test]
    fn voter_counts_until_it_is_both_down_and_unlisted() {
        let mut sentinels = Sentinels::new([seed(1)]);
        sentinels.record(&seed(1), announced_id(&peer(1)));
        discover(&mut sentinels, [2]);
        sentinels.learn(vec![]);
        assert_eq!(sentinels.quorum(), 2, "unlisted");
        sentinels.record(&peer(2), None);
        sentinels.learn(vec![peer(2)]);
        assert_eq!(sentinels.quorum(), 2, "down");
        sentinels.learn(vec![]);
        assert_eq!(sentinels.quorum(), 1);
    }
}
