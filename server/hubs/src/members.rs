//! The connections of hubs on this node, by ID, by user and by group.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, Deref};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use rookery_base::ids::{BrokerId, ClientId};
use rookery_broker::Mailbox;
use rookery_broker::budgets::{Charge, Hold, Payer};
use rookery_webpubsub::profile::{Profile, Scope};
use rookery_webpubsub::reliable::{Done, Unacknowledged};
use rookery_webpubsub::roles::Grants;
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, oneshot, watch};

use super::Hubs;
use super::notes::Claim;
use super::socket::WebSocket;

/// Commands that may wait for one connection. Further senders wait.
const COMMANDS: usize = 16;
/// Bytes of unacknowledged messages that the connections of one hub keep together.
const KEPT_BYTES: usize = 256 << 20;
/// Further bytes for each connection. So slow clients cannot stall a client that acknowledges in time.
const OWN_BYTES: usize = 64 << 10;

/// A connection, or a session that waits for its client.
pub(super) struct Member {
    pub broker: BrokerId,
    pub id: ClientId,
    /// The worker that has its MQTT session.
    pub worker: Arc<Mailbox>,
    /// Set if its session is stored. The REST API then finds it in its shard.
    pub claim: Option<Claim>,
    /// The highest QoS of messages from the server.
    pub qos: u8,
    /// When the connection began, in milliseconds.
    pub since: u64,
    pub profile: Mutex<Profile>,
    pub commands: mpsc::Sender<Command>,
    /// Held while its permissions are read from its note, so that the newest reading comes last.
    pub rereading: tokio::sync::Mutex<()>,
}

/// Tells how a command has ended. An error says why, for people.
pub(super) type Reply = oneshot::Sender<Result<(), String>>;

/// What only the task of a connection can do.
pub(super) enum Command {
    Join(Vec<String>, Reply),
    /// `None`: all groups.
    Leave(Option<Vec<String>>, Reply),
    /// With the reason. The reply is dropped when the connection is gone.
    Close(String, Reply),
    /// The shard has these permissions now. The reply is dropped when they hold.
    Permit(Box<Grants>, Reply),
    /// The shard has ended the session, because its queue was full.
    Overflow,
    /// The client has a newer connection. The reply is dropped if that gets nothing of this one.
    Yield(Successor, oneshot::Sender<SessionState>),
    /// Gives a JSON connection or a simple one its socket.
    Attach(Box<WebSocket>),
}

/// The newer connection of a client.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Successor {
    /// It has had a new MQTT session since this time, in milliseconds.
    Fresh(u64),
    /// It continues the MQTT session, if that has the same user, and both or neither came with a token.
    Resumes { user: Option<String>, has_token: bool },
    /// It continues a reliable JSON connection.
    Recovers,
}

impl Successor {
    /// Whether a connection that began at `since` must know of it.
    pub fn follows(&self, since: u64, is_stored: bool) -> bool {
        match self {
            Self::Recovers => true,
            _ if is_stored => false,
            // Nobody waits for the news of a new session, so the client may have connected once more before it arrives.
            Self::Fresh(began) => *began >= since,
            Self::Resumes { .. } => true,
        }
    }
}

/// What a connection leaves to its successor.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct SessionState {
    pub profile: Profile,
    /// This field and the next two are always empty, but nodes of 0.2.0 expect them on the wire.
    pub key: Option<u64>,
    pub unacknowledged: Unacknowledged,
    pub done: Done,
}

/// The connections of all hubs. Each hub has a lock of its own, which is taken before that of a profile.
#[derive(Default)]
pub(super) struct Members(Mutex<BTreeMap<BrokerId, Arc<Mutex<OfHub>>>>);

#[derive(Default)]
struct OfHub {
    all: BTreeMap<ClientId, Arc<Member>>,
    users: Index,
    groups: Index,
    /// See [`KEPT_BYTES`].
    kept: Arc<AtomicUsize>,
}

#[derive(Default)]
struct Index(BTreeMap<String, BTreeSet<ClientId>>);

impl Index {
    fn add(&mut self, name: &str, id: &ClientId) {
        self.0.entry(name.to_owned()).or_default().insert(id.clone());
    }

    fn remove(&mut self, name: &str, id: &ClientId) {
        if self.0.get_mut(name).is_some_and(|ids| ids.remove(id) && ids.is_empty()) {
            self.0.remove(name);
        }
    }
}

impl OfHub {
    fn has(&self, member: &Arc<Member>) -> bool {
        self.all.get(&member.id).is_some_and(|known| Arc::ptr_eq(known, member))
    }

    fn add(&mut self, member: Arc<Member>) {
        // Two tasks of one client may start in another order than their claims.
        let claims = self.all.get(&member.id).and_then(|known| known.claim).zip(member.claim);
        if claims.is_some_and(|(known, new)| known.epoch > new.epoch) {
            return;
        }
        self.remove(&member.id);
        let profile = member.profile.lock();
        profile.user.iter().for_each(|user| self.users.add(user, &member.id));
        profile.groups.keys().for_each(|group| self.groups.add(group, &member.id));
        self.all.insert(member.id.clone(), member.clone());
    }

    fn remove(&mut self, id: &ClientId) {
        let Some(member) = self.all.remove(id) else { return };
        let profile = member.profile.lock();
        profile.user.iter().for_each(|user| self.users.remove(user, id));
        profile.groups.keys().for_each(|group| self.groups.remove(group, id));
    }
}

impl Members {
    pub fn count(&self) -> usize {
        let hubs: Vec<_> = self.0.lock().values().cloned().collect();
        hubs.iter().map(|hub| hub.lock().all.len()).sum()
    }

    /// At most `most` wanted connections of a scope with IDs `after` this one, sorted by ID.
    pub fn find(
        &self,
        broker: BrokerId,
        scope: &Scope,
        (after, most): (&str, usize),
        is_wanted: impl Fn(&Member) -> bool,
    ) -> Vec<Arc<Member>> {
        let Some(hub) = self.0.lock().get(&broker).cloned() else { return Vec::new() };
        let (hub, range) = (hub.lock(), (Bound::Excluded(after), Bound::Unbounded));
        let wanted = |member: &Arc<Member>| is_wanted(member).then(|| member.clone());
        let ids = match scope {
            Scope::Hub => return hub.all.range::<str, _>(range).filter_map(|(_, it)| wanted(it)).take(most).collect(),
            Scope::Connection(id) => return hub.all.get(id.as_str()).and_then(wanted).into_iter().collect(),
            Scope::User(user) => hub.users.0.get(user),
            Scope::Group(group) => hub.groups.0.get(group),
        };
        let ids = ids.into_iter().flat_map(|ids| ids.range::<str, _>(range));
        ids.filter_map(|id| wanted(hub.all.get(id)?)).take(most).collect()
    }

    /// The connection with this ID.
    pub fn one(&self, broker: BrokerId, id: &str) -> Option<Arc<Member>> {
        self.find(broker, &Scope::Connection(id.to_owned()), ("", 1), |_| true).pop()
    }
}

/// A connection's entry among the members, which its task owns.
pub(super) struct Membership {
    pub hubs: Arc<Hubs>,
    pub shared: Arc<Member>,
    pub inbox: mpsc::Receiver<Command>,
    /// The node waits for the task as long as this exists.
    _stops: watch::Receiver<bool>,
    hub: Arc<Mutex<OfHub>>,
    pub kept: Kept,
}

/// Counts the unacknowledged messages of one connection, for its hub's limit and in its broker's share of the memory.
pub(super) struct Kept {
    of_hub: Arc<AtomicUsize>,
    /// Its part of that.
    own: usize,
    hold: Hold,
}

impl Kept {
    pub fn charge(&self) -> &Charge {
        self.hold.charge()
    }

    /// Notes how many bytes the connection keeps. Returns whether it may keep more.
    pub fn set(&mut self, bytes: usize) -> bool {
        let now = bytes.saturating_sub(OWN_BYTES);
        if now != self.own {
            // The sum wraps around, so this also subtracts.
            self.of_hub.fetch_add(now.wrapping_sub(std::mem::replace(&mut self.own, now)), Ordering::Relaxed);
        }
        self.hold.force(bytes);
        (now == 0 || self.of_hub.load(Ordering::Relaxed) < KEPT_BYTES) && !self.hold.charge().is_overdrawn()
    }
}

impl Drop for Kept {
    fn drop(&mut self) {
        self.set(0);
    }
}

impl Deref for Membership {
    type Target = Member;

    fn deref(&self) -> &Member {
        &self.shared
    }
}

impl Membership {
    /// Adds a connection. It replaces an older one with its ID.
    pub fn add(
        hubs: &Arc<Hubs>,
        key: (BrokerId, ClientId),
        (worker, claim): (Arc<Mailbox>, Option<Claim>),
        qos: u8,
        profile: Profile,
    ) -> Self {
        let ((broker, id), (commands, inbox)) = (key, mpsc::channel(COMMANDS));
        let since = hubs.parts.clock.wall().0;
        let member = Arc::new(Member {
            broker,
            id,
            worker,
            claim,
            qos,
            since,
            profile: Mutex::new(profile),
            commands,
            rereading: <_>::default(),
        });
        let hub = {
            let mut all = hubs.members.0.lock();
            if !all.contains_key(&broker) {
                all.retain(|_, hub| Arc::strong_count(hub) > 1);
            }
            all.entry(broker).or_default().clone()
        };
        hub.lock().add(member.clone());
        let hold = hubs.parts.budgets.of(Payer::Broker(broker)).hold();
        let kept = Kept { of_hub: hub.lock().kept.clone(), own: 0, hold };
        Self { hubs: hubs.clone(), shared: member, inbox, _stops: hubs.stops.subscribe(), hub, kept }
    }

    /// Notes that the connection is in a group with this highest QoS, or is not (`None`). Returns whether it was.
    pub fn set_group(&self, group: &str, qos: Option<u8>) -> bool {
        let mut hub = self.hub.lock();
        let (is_listed, mut profile) = (hub.has(&self.shared), self.profile.lock());
        let before = match qos {
            Some(qos) => profile.groups.insert(group.to_owned(), qos),
            None => profile.groups.remove(group),
        };
        match qos {
            _ if !is_listed => {}
            Some(_) => hub.groups.add(group, &self.id),
            None => hub.groups.remove(group, &self.id),
        }
        before.is_some()
    }

    /// Replaces what is known of the connection.
    pub fn set_profile(&self, profile: Profile) {
        let mut hub = self.hub.lock();
        let is_listed = hub.has(&self.shared);
        if is_listed {
            hub.remove(&self.id);
        }
        *self.profile.lock() = profile;
        if is_listed {
            hub.add(self.shared.clone());
        }
    }

    /// From now on, nobody finds the connection. Commands that wait are dropped.
    pub fn leave(&mut self) {
        self.inbox.close();
        {
            let mut hub = self.hub.lock();
            if hub.has(&self.shared) {
                hub.remove(&self.shared.id);
            }
        }
        while self.inbox.try_recv().is_ok() {}
    }
}

impl Drop for Membership {
    fn drop(&mut self) {
        self.leave();
    }
}

#[cfg(test)]
mod tests {
    use rookery_broker::budgets::{Budgets, FREE_BYTES};

    use super::*;

    #[test]
    fn unacknowledged_messages_count_in_the_share_of_their_broker() {
        let (budgets, of_hub) = (Budgets::new(0, 20 * (OWN_BYTES - FREE_BYTES)), Arc::<AtomicUsize>::default());
        let new =
            |broker| Kept { of_hub: of_hub.clone(), own: 0, hold: budgets.of(Payer::Broker(BrokerId(broker))).hold() };
        let mut all: Vec<Kept> = (0..100).map(|_| new(1)).collect();
        assert_eq!(all.iter_mut().position(|kept| !kept.set(OWN_BYTES)), Some(10));
        assert!(!all[0].set(OWN_BYTES), "an acknowledgement of nothing makes no room");
        assert!(all[11].set(FREE_BYTES) && new(2).set(2 * OWN_BYTES));
        assert!(all[0].set(0) && all[10].set(OWN_BYTES));
        drop(all);
        assert_eq!((budgets.stats().clients, of_hub.load(Ordering::Relaxed)), (0, 0));
    }

    #[test]
    fn late_news_of_a_new_session_spares_a_newer_connection() {
        assert_eq!([9, 10, 11].map(|since| Successor::Fresh(10).follows(since, false)), [true, true, false]);
        assert!(Successor::Recovers.follows(u64::MAX, true) && !Successor::Fresh(10).follows(9, true));
    }
}
