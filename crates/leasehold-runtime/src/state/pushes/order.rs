//! The order of the unfinished pushes that one task has begun for one key: a *chain*.
//!
//! Each push names the one before it, and Redis accepts it only after that one. A push that came too early waits here
//! until the one before it is resent or ends. So after a broken connection, a burst is resent in order, and in one pipeline.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Duration;

use leasehold_lua::Reply;

use crate::clock::{Moment, now};
use crate::error::BackendError;
use crate::sync::Mutex;

/// Redis remembers a push for a minute. One that is still unfinished by then is not being polled, and must not hold up others.
const MAX_AGE: Duration = Duration::from_secs(50);

/// Why a push has failed, and with it those that had to follow it.
#[derive(Clone)]
pub(crate) enum Refusal {
    Reply(Reply),
    Error(BackendError),
    Closed,
}

/// A chain, and a number that grows with each push.
type Position = (u64, u64);

#[derive(Default)]
pub(crate) struct PushOrder(Mutex<Table>);

#[derive(Default)]
struct Table {
    next_number: u64,
    links: BTreeMap<Position, Link>,
    /// The pushes that follow a failed one. They have left their chain, so that new pushes don't follow them.
    refused: BTreeMap<Position, Refusal>,
}

struct Link {
    call_id: Arc<str>,
    began: Moment,
    /// What has become of the push before this one, since this one was sent.
    news: Option<Result<(), Box<Refusal>>>,
    waker: Option<Waker>,
}

impl Link {
    fn tell(&mut self, news: Result<(), Box<Refusal>>) {
        if !matches!(self.news, Some(Err(_))) {
            self.news = Some(news);
        }
        self.waker.take().into_iter().for_each(Waker::wake);
    }
}

impl Table {
    fn before(&self, at: Position, now: Moment) -> Option<Arc<str>> {
        let (_, link) = self.links.range((at.0, 0)..at).next_back()?;
        (now.since(link.began) < MAX_AGE).then(|| link.call_id.clone())
    }

    fn tell_next(&mut self, at: Position, news: Result<(), Box<Refusal>>) {
        if let Some((_, next)) = self.links.range_mut((at.0, at.1 + 1)..(at.0, u64::MAX)).next() {
            next.tell(news);
        }
    }
}

impl PushOrder {
    /// Adds a push to the end of its chain. Also returns the id of the call before it.
    pub(crate) fn join(&self, chain: u64, call_id: Arc<str>) -> (Place<'_>, Option<Arc<str>>) {
        let (began, mut table) = (now(), self.0.lock());
        let at = (chain, table.next_number);
        table.next_number += 1;
        let before = table.before(at, began);
        table.links.insert(at, Link { call_id, began, news: None, waker: None });
        (Place { order: self, at, began }, before)
    }
}

/// A push in its chain. When it is dropped, the next push follows the one before it.
pub(crate) struct Place<'a> {
    order: &'a PushOrder,
    at: Position,
    pub(crate) began: Moment,
}

impl Place<'_> {
    /// Waits until a push that came too early may be resent, and returns the id of the call that it has to follow now.
    pub(crate) async fn turn(&self) -> Result<Option<Arc<str>>, Refusal> {
        poll_fn(|context| {
            let mut table = self.order.0.lock();
            let Some(link) = table.links.get_mut(&self.at) else {
                return Poll::Ready(Err(table.refused.remove(&self.at).unwrap_or(Refusal::Closed)));
            };
            let Some(news) = link.news.take() else {
                link.waker = Some(context.waker().clone());
                return Poll::Pending;
            };
            Poll::Ready(news.map_err(|refusal| *refusal).map(|()| {
                table.tell_next(self.at, Ok(()));
                table.before(self.at, now())
            }))
        })
        .await
    }

    /// Redis may have accepted the push. So the next one fails only if Redis says that it came too early.
    pub(crate) fn end_in_doubt(self, refusal: Refusal) {
        let mut table = self.order.0.lock();
        if table.links.contains_key(&self.at) {
            table.tell_next(self.at, Err(Box::new(refusal)));
        }
    }

    /// Redis has not accepted the push, and never will. So it accepts none of the later ones.
    pub(crate) fn fail(self, refusal: &Refusal) {
        let Table { links, refused, .. } = &mut *self.order.0.lock();
        let (chain, number) = self.at;
        if !links.contains_key(&self.at) {
            return; // An earlier push has failed, and what is in the chain now has begun since.
        }
        while let Some((&at, _)) = links.range((chain, number + 1)..(chain, u64::MAX)).next() {
            refused.insert(at, refusal.clone());
            links.remove(&at).and_then(|link| link.waker).into_iter().for_each(Waker::wake);
        }
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        let mut table = self.order.0.lock();
        match table.links.remove(&self.at) {
            Some(_) => table.tell_next(self.at, Ok(())),
            None => drop(table.refused.remove(&self.at)),
        }
    }
}
