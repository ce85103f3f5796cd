//! Finds the connections that meet a filter of the REST API.
//!
//! A long filter and many connections take seconds. So filters do not run on the threads that serve clients, and hubs
//! take turns: each has one request at work, which gives way to those of other hubs after each [`SLICE`].

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use rookery_base::clock::SharedClock;
use rookery_base::ids::BrokerId;
use rookery_webpubsub::profile::{Profile, Selection};
use tokio::sync::Semaphore;

use super::members::Member;

/// Threads of a node that evaluate filters at one time.
const THREADS: usize = 2;
/// How long a request keeps its thread.
const SLICE: Duration = Duration::from_millis(2);
/// A filter of up to so many bytes is quick enough to be evaluated under the lock of a connection's profile.
const SHORT_BYTES: usize = 128;

/// A connection, or a stored session.
pub(super) trait Candidate: Send + 'static {
    fn id(&self) -> &str;
    fn is_among(&self, which: &Selection) -> bool;
}

/// The turns of all hubs on one node.
pub(super) struct Selector {
    clock: SharedClock,
    threads: Arc<Semaphore>,
    /// For each hub with requests, the permit of the request that is at work.
    turns: Mutex<BTreeMap<BrokerId, Weak<Semaphore>>>,
}

impl Selector {
    pub fn new(clock: SharedClock) -> Self {
        Self { clock, threads: Arc::new(Semaphore::new(THREADS)), turns: Mutex::default() }
    }

    /// Those of the connections of `scope` that `which` selects. `None`: the node stops.
    pub async fn select<T: Candidate>(
        &self,
        broker: BrokerId,
        which: &Selection,
        scope: impl FnOnce() -> Vec<T>,
    ) -> Option<Vec<T>> {
        if which.filter.is_none() {
            let mut members = scope();
            members.retain(|member| !which.excluded.contains(member.id()));
            return Some(members);
        }
        let turn = self.turn_of(broker).acquire_owned().await.ok()?;
        // The thread holds the permits, so they also count if the request is given up meanwhile.
        let mut work = (scope().into_iter(), Vec::new(), which.clone(), turn);
        while work.0.len() > 0 {
            let (thread, clock) = (self.threads.clone().acquire_owned().await.ok()?, self.clock.clone());
            let slice = move || {
                let (_thread, until, (rest, selected, which, _)) = (thread, clock.now() + SLICE, &mut work);
                for member in rest {
                    selected.extend(member.is_among(which).then_some(member));
                    if clock.now() >= until {
                        break;
                    }
                }
                work
            };
            work = tokio::task::spawn_blocking(slice).await.ok()?;
        }
        Some(work.1)
    }

    fn turn_of(&self, broker: BrokerId) -> Arc<Semaphore> {
        let mut turns = self.turns.lock();
        turns.get(&broker).and_then(Weak::upgrade).unwrap_or_else(|| {
            let turn = Arc::new(Semaphore::new(1));
            turns.retain(|_, turn| turn.strong_count() > 0);
            turns.insert(broker, Arc::downgrade(&turn));
            turn
        })
    }
}

impl Candidate for Arc<Member> {
    fn id(&self) -> &str {
        &self.id
    }

    fn is_among(&self, which: &Selection) -> bool {
        let profile = self.profile.lock();
        if which.filter.as_ref().is_none_or(|filter| filter.bytes() <= SHORT_BYTES) {
            return which.takes(&self.id, &profile);
        }
        // The connection's task would wait for the lock, and with it all clients of its thread.
        let copy = Profile { user: profile.user.clone(), groups: profile.groups.clone(), ..Profile::default() };
        drop(profile);
        which.takes(&self.id, &copy)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;
    use rookery_base::clock::SystemClock;
    use tokio::sync::mpsc;

    use super::*;

    fn member(broker: BrokerId, user: &str) -> Arc<Member> {
        let profile = Mutex::new(Profile { user: Some(user.to_owned()), ..Profile::default() });
        let (worker, commands) = (Arc::default(), mpsc::channel(1).0);
        Arc::new(Member {
            broker,
            id: user.into(),
            worker,
            claim: None,
            qos: 0,
            since: 0,
            profile,
            commands,
            rereading: <_>::default(),
        })
    }

    /// The test has one thread for both hubs. A profile that stays locked stands for a filter that takes long.
    #[tokio::test]
    async fn slow_filters_of_one_hub_hold_up_no_other_hub() {
        let (selector, slow, quick) = (Selector::new(Arc::new(SystemClock)), BrokerId(1), BrokerId(2));
        let filter = format!("userId eq 'a'{}", " or userId eq 'x'".repeat(100));
        let which = Selection { filter: Some(filter.try_into().unwrap()), ..Selection::default() };
        let (stuck, (locked, is_locked), (done, is_done)) =
            (member(slow, "a"), std::sync::mpsc::sync_channel(1), std::sync::mpsc::sync_channel(1));
        let held = stuck.clone();
        let holder = std::thread::spawn(move || {
            let _profile = held.profile.lock();
            locked.send(()).unwrap();
            is_done.recv_timeout(Duration::from_secs(20)).is_ok()
        });
        is_locked.recv().unwrap();
        let requests = (0..2 * THREADS).map(|_| selector.select(slow, &which, || vec![stuck.clone()]));
        let other = async {
            let selected = selector.select(quick, &which, || vec![member(quick, "b"), member(quick, "a")]).await;
            let _ = done.send(());
            selected.unwrap().iter().map(|member| member.id.to_string()).collect::<Vec<_>>()
        };
        let (late, other) = tokio::join!(biased; join_all(requests), other);
        assert!(holder.join().unwrap(), "the other hub has waited");
        assert_eq!(other, ["a"]);
        assert!(late.iter().all(|selected| selected.as_ref().unwrap().len() == 1));
    }
}
