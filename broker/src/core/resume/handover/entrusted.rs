//! Sessions that this worker begins to keep without having served their clients: the old home stops or is gone, or the
//! session was on this node's disk. The driver gives the session to this worker, asks the session's shard to make the
//! worker the home, and passes on the answer.
//!
//! The worker subscribes before the driver asks the shard, so it misses no message once it is the home. If the shard
//! refuses, the worker deletes the session.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use rookery_base::ids::{BrokerId, ClientId, Epoch, Nonce};
use rookery_shard::worker_api::{Home, KeptSession, SavedSession, SessionAsked, SessionOffer, Subscription};

use super::awaited::Awaited;
use super::{Core, Effect};
use crate::core::backup::SESSION_BYTES;
use crate::core::clients::{Client, Durable, Importing};
use crate::core::keys::ConnKey;
use crate::core::tenants::Options;
use crate::core::view::Admitted;
use crate::mqtt::codec::{Connect, Version};
use crate::mqtt::session::Session;

/// A session that this worker is to keep.
#[derive(Clone, Debug)]
pub struct Entrusted {
    /// The session.
    pub session: KeptSession,
    /// The client as if it had been authenticated. Only the broker and its settings matter.
    pub admitted: Admitted,
    /// What it is subscribed to.
    pub subscriptions: Vec<Subscription>,
    /// Its state.
    pub state: Whereabouts,
}

/// Where the state of an entrusted session is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Whereabouts {
    /// Lost, unless the session's last home finds it on its disk later.
    Lost(Option<Home>),
    /// Here, after this long on a disk.
    Here(Bytes, Duration),
    /// At this home. It is requested once the session's shard has made this worker the home. Until the state arrives,
    /// no client can resume the session.
    At(Home),
}

/// An entrusted session, until all workers and nodes know of its subscriptions.
#[derive(Debug)]
pub struct Pending {
    /// The ticket of `Input::Entrust`.
    pub ticket: u64,
    /// The worker that has its state, unless the state is here or lost.
    pub awaits: Option<Home>,
    /// The home where its state was lost, if known.
    pub lost_at: Option<Home>,
}

impl Core {
    /// Begins to keep a session; answered by [`Effect::Entrusted`] once all workers and nodes know of its
    /// subscriptions.
    pub(in crate::core) fn on_entrust(&mut self, ticket: u64, entrusted: Entrusted, out: &mut Vec<Effect>) {
        let Entrusted { session: KeptSession { broker, client, session: id }, admitted, subscriptions, state } =
            entrusted;
        let now = self.clock;
        if self.lapsed || self.awaited(broker, &client).is_some() {
            return out.push(Effect::Entrusted { ticket, kept: false });
        }
        let mut connect = Connect::new(Version::V5, &*client);
        connect.properties.session_expiry = Some(u32::MAX);
        let mut session = Session::new(&connect, &admitted.settings, now);
        let (mut awaits, mut lost_at) = (None, None);
        match state {
            Whereabouts::Lost(home) => {
                lost_at = home;
                session.forget_received();
            }
            Whereabouts::At(home) => awaits = Some(home),
            Whereabouts::Here(bytes, away) => {
                if let Err(error) = session.adopt_after(now, &bytes, away) {
                    tracing::error!(%client, %error, "queued messages are lost");
                }
            }
        }
        let tenant = self.tenants.of(broker);
        self.tenants[tenant].connection_began();
        // Its shard decides when it expires.
        let durable = Some(Durable { id, expiry: u32::MAX });
        let client = Box::new(Client::new(session, admitted, (Nonce(0), Epoch(0)), tenant, durable));
        let key = self.clients.import_parked(now, Importing::new(Box::new(connect), client, None, now));
        self.moves.entrusted.insert(key, Pending { ticket, awaits, lost_at });
        self.advertise(key, &subscriptions, out);
    }

    /// A node has found the state of a session on its disk. Requests it if the session is kept here without its state.
    /// But if the client was connected in the meantime, the state is outdated.
    pub(in crate::core) fn on_offered(&mut self, ticket: u64, offer: &SessionOffer, out: &mut Vec<Effect>) {
        let KeptSession { broker, ref client, session } = offer.session;
        let lost_here =
            |key: &ConnKey| self.moves.lost_at.get(key).map(|home| home.incarnation) == Some(offer.from.incarnation);
        let kept = self.clients.kept(broker, client, session).filter(|(key, _)| lost_here(key) && !self.lapsed);
        let kept = kept.map(|(key, client)| (key, client.epoch()));
        out.push(Effect::Entrusted { ticket, kept: kept.is_some() });
        if let Some((key, epoch)) = kept {
            self.moves.lost_at.remove(&key);
            let (client, by) = (client.clone(), Some(self.incarnation));
            let asked = SessionAsked { broker, client, session, take: true, epoch, by };
            self.fetch_from(key, asked, offer.at, out);
        }
    }

    /// The shard's answer: this worker is the home of an entrusted session since `epoch`; `None` if the shard has
    /// refused.
    pub(in crate::core) fn on_home(&mut self, session: &KeptSession, epoch: Option<Epoch>, out: &mut Vec<Effect>) {
        let KeptSession { broker, ref client, session: id } = *session;
        let Some(epoch) = epoch else {
            self.await_no_more(broker, client);
            // If the client has connected here in the meantime, the session stays.
            if self.clients.kept(broker, client, id).is_some_and(|(_, kept)| kept.epoch() == Epoch(0)) {
                self.discard(broker, client, Some(id), out);
            }
            return;
        };
        match self.clients.parked_client(broker, client).filter(|kept| kept.has_session(id)) {
            Some(kept) => {
                kept.raise_epoch(epoch);
                self.fetch_awaited(broker, client, epoch, out);
            }
            None => self.await_no_more(broker, client),
        }
    }

    /// All sessions that are kept here and have their state.
    pub fn kept_sessions(&self) -> Vec<KeptSession> {
        let awaited: BTreeSet<_> = self.moves.awaited.values().map(Awaited::owner).collect();
        let all = self.clients.kept_after(None).filter_map(|(_, _, client)| client.kept_session());
        all.filter(|it| !awaited.contains(&(it.broker, &it.client))).collect()
    }

    /// The next sessions after `after`, in the order of their owners, until they have `bytes` bytes.
    pub fn save(&self, after: Option<&(BrokerId, ClientId)>, bytes: usize) -> Vec<SavedSession> {
        let (mut saved, mut size) = (Vec::new(), 0);
        for ((broker, client), key, kept) in self.clients.kept_after(after) {
            let Some(Durable { id: session, .. }) = kept.durable() else { continue };
            let (subscriptions, state) = (self.subscriptions(key, kept), kept.session().export(self.clock));
            size += SESSION_BYTES + state.len();
            let (broker, client, worker) = (*broker, client.clone(), self.worker);
            saved.push(SavedSession { broker, client, session, worker, subscriptions, state });
            if size >= bytes {
                break;
            }
        }
        saved
    }

    /// A client's subscriptions, in the form for other workers and the shard.
    pub(in crate::core) fn subscriptions(&self, key: ConnKey, client: &Client) -> Vec<Subscription> {
        let tenant = &self.tenants[client.tenant()];
        let unread = |filter: &str| if client.is_reading(filter) { Options::UNREAD } else { 0 };
        let options = |filter: &str| Some(tenant.options(key, filter)?.to_bits() | unread(filter));
        client.filters().filter_map(|filter| Some((filter.clone(), options(filter)?))).collect()
    }
}
