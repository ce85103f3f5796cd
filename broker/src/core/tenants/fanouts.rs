//! The filters that have many subscribers on one worker. Their messages are *broadcasts*, which take much work to deliver.
//! The publishers' workers need to know these filters, so that they can limit the broadcasts (R21).
//!
//! A worker announces such a filter with a second text, which travels like a filter and matches no topic.

use std::collections::BTreeMap;
use std::sync::Arc;

use rookery_base::topics::Index;

use crate::core::keys::RouteIndex;

/// A message with at most this many receivers on a worker is no broadcast there.
pub const SMALL_FANOUT: usize = 16;
/// Begins an announcement. No topic contains a NUL, and because of the `$` the text has no fingerprint.
const PREFIX: &str = "$fanout\0";
/// Separates the number of subscribers from the filter. A `/` would add a level to a filter that may have the most.
const SEPARATOR: char = '\0';
/// An announced number is lowered only when it is this many times too high. Otherwise one client that comes and goes
/// could change it each time.
const MOST_EXCESS: usize = 8;

/// A filter, and about how many subscribers it has on one worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fanout<'a> {
    filter: &'a str,
    subscribers: usize,
}

impl<'a> Fanout<'a> {
    /// `None` if the text is no announcement.
    pub fn parse(text: &'a str) -> Option<Self> {
        let (subscribers, filter) = text.strip_prefix(PREFIX)?.split_once(SEPARATOR)?;
        Some(Self { filter, subscribers: subscribers.parse::<u32>().ok()? as usize })
    }

    fn text(self) -> Arc<str> {
        format!("{PREFIX}{}{SEPARATOR}{}", self.subscribers, self.filter).into()
    }
}

/// This worker's subscribers of an announced filter.
#[derive(Clone, Copy, Debug)]
struct Count {
    exact: usize,
    announced: usize,
}

/// The number to announce for a filter: the next power of four, so that it seldom changes.
fn rounded(subscribers: usize) -> Option<usize> {
    (subscribers > SMALL_FANOUT).then(|| 4_usize.pow((subscribers - 1).ilog(4) + 1))
}

/// A change in the announcements of this worker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Announcement {
    Add(Arc<str>),
    Remove(Arc<str>),
}

/// The fan-outs of one tenant.
#[derive(Debug)]
pub(super) struct Fanouts {
    own: BTreeMap<Arc<str>, Count>,
    /// What other workers and nodes have yet to be told.
    untold: Vec<Announcement>,
    /// What they have announced.
    elsewhere: Index<(RouteIndex, usize), ()>,
}

impl Fanouts {
    pub fn new(seed: u64) -> Self {
        Self { own: BTreeMap::new(), untold: Vec::new(), elsewhere: Index::new(seed) }
    }

    /// The filter has got a subscriber here. `count` returns their number, and is called only while that is small.
    pub fn subscribed(&mut self, filter: &Arc<str>, count: impl FnOnce() -> usize) {
        let known = self.own.get(filter).copied();
        let (exact, old) = (known.map_or_else(count, |it| it.exact + 1), known.map(|it| it.announced));
        let Some(announced) = old.max(rounded(exact)) else { return };
        self.own.insert(filter.clone(), Count { exact, announced });
        self.announce(filter, old, Some(announced));
    }

    /// The filter has lost a subscriber here.
    pub fn unsubscribed(&mut self, filter: &str) {
        let Some(count) = self.own.get_mut(filter) else { return };
        count.exact -= 1;
        if count.exact * MOST_EXCESS > count.announced {
            return;
        }
        let (old, new) = (count.announced, rounded(count.exact));
        match new {
            Some(announced) => count.announced = announced,
            None => _ = self.own.remove(filter),
        }
        self.announce(filter, Some(old), new);
    }

    fn announce(&mut self, filter: &str, old: Option<usize>, new: Option<usize>) {
        if old != new {
            let text = |subscribers| Fanout { filter, subscribers }.text();
            // Add before removing, so that the filter is never without a number.
            self.untold.extend(new.map(text).map(Announcement::Add));
            self.untold.extend(old.map(text).map(Announcement::Remove));
        }
    }

    pub fn take_announcements(&mut self) -> Vec<Announcement> {
        std::mem::take(&mut self.untold)
    }

    /// Whether some other worker or node has announced a fan-out.
    pub fn has_routes(&self) -> bool {
        !self.elsewhere.is_empty()
    }

    /// Returns whether it is new.
    pub fn add_route(&mut self, route: RouteIndex, fanout: Fanout<'_>) -> bool {
        self.elsewhere.insert(fanout.filter.into(), (route, fanout.subscribers), ()).is_none()
    }

    /// Returns whether it was known.
    pub fn remove_route(&mut self, route: RouteIndex, fanout: Fanout<'_>) -> bool {
        self.elsewhere.remove(fanout.filter, &(route, fanout.subscribers)).is_some()
    }

    /// The routes on which a message for `topic` is a broadcast, each with its number of subscribers. Also returns the
    /// steps of the look-up.
    pub fn find(&self, topic: &str) -> (Vec<(RouteIndex, usize)>, usize) {
        if self.elsewhere.is_empty() {
            return (Vec::new(), 0);
        }
        let mut by_route = BTreeMap::<RouteIndex, usize>::new();
        let steps = self
            .elsewhere
            .for_each_match(topic, |(route, subscribers), ()| *by_route.entry(*route).or_default() += subscribers);
        (by_route.into_iter().collect(), steps)
    }
}
