//! Sessions whose home is this worker, while the old home still has their state (R14). No client can resume such a
//! session. This worker requests the state until it arrives, or until it is known to be lost.

use rookery_base::ids::{BrokerId, ClientId, Epoch, Incarnation};
use rookery_shard::worker_api::{Home, SessionAsked};

use super::{ConnKey, Core, Effect, Fetched, Moves, ask};
use crate::core::clients::Client;

/// A session that is kept here and waits for its state.
#[derive(Debug)]
pub(super) struct Awaited {
    /// The worker that has the state.
    home: Home,
    /// The request for the state.
    asked: SessionAsked,
    /// Whether a request is open.
    waits: bool,
}

impl Awaited {
    /// No answer came. The next tick sends the request again.
    pub fn ask_again(&mut self) {
        self.waits = false;
    }

    /// Whose session it is.
    pub fn owner(&self) -> (BrokerId, &ClientId) {
        (self.asked.broker, &self.asked.client)
    }

    fn is_of(&self, broker: BrokerId, client: &ClientId) -> bool {
        self.asked.broker == broker && self.asked.client == *client
    }
}

impl Moves {
    /// Waits for the state of the client's session, which `home` has. `key`: the connection under which the state is
    /// requested. `incarnation` is this node's own.
    pub fn await_state(&mut self, key: ConnKey, client: &Client, home: Home, incarnation: Incarnation) {
        if let Some(asked) = ask(client, true, incarnation) {
            self.awaited.insert(key, Awaited { home, asked, waits: true });
        }
    }
}

impl Core {
    /// Handles the answer of a home after the connection that asked is gone.
    pub(super) fn on_awaited(&mut self, key: ConnKey, reply: Fetched, out: &mut Vec<Effect>) {
        if matches!(reply, Fetched::Unreachable | Fetched::Awaits(_)) {
            if let Some(awaited) = self.moves.awaited.get_mut(&key) {
                awaited.ask_again();
            }
            return;
        }
        let Some(Awaited { asked, .. }) = self.moves.awaited.remove(&key) else { return };
        let SessionAsked { broker, client, session, .. } = asked;
        match reply {
            // The session has continued elsewhere, with all messages that arrived here.
            Fetched::Superseded => self.discard(broker, &client, Some(session), out),
            Fetched::State(bytes) => {
                let now = self.clock;
                if let Some(kept) = self.clients.parked_client(broker, &client)
                    && let Err(error) = kept.session_mut().adopt(now, &bytes)
                {
                    tracing::error!(%client, %error, "queued messages are lost");
                }
            }
            _ => {}
        }
    }

    /// Sends failed requests again, as long as their sessions are kept here.
    pub(in crate::core) fn ask_again(&mut self, out: &mut Vec<Effect>) {
        let clients = &self.clients;
        let is_kept = |it: &Awaited| clients.parked_key(it.asked.broker, &it.asked.client).is_some();
        self.moves.awaited.retain(|_, it| it.waits || is_kept(it));
        for (key, it) in self.moves.awaited.iter_mut().filter(|(_, it)| !it.waits) {
            it.waits = true;
            out.push(Effect::Fetch { conn: *key, home: it.home, asked: it.asked.clone() });
        }
    }

    /// The worker that has the state of the client's session, if the session is kept here without its state.
    pub(in crate::core) fn awaited(&self, broker: BrokerId, client: &ClientId) -> Option<Home> {
        self.moves.awaited.values().find(|it| it.is_of(broker, client)).map(|it| it.home)
    }

    /// Requests the state of a session that is kept here from `home`.
    pub(super) fn fetch_from(&mut self, key: ConnKey, asked: SessionAsked, home: Home, out: &mut Vec<Effect>) {
        out.push(Effect::Fetch { conn: key, home, asked: asked.clone() });
        self.moves.awaited.insert(key, Awaited { home, asked, waits: true });
    }

    /// Requests the missing state of the client's session, now under `epoch`.
    pub(super) fn fetch_awaited(&mut self, broker: BrokerId, client: &ClientId, epoch: Epoch, out: &mut Vec<Effect>) {
        let mut all = self.moves.awaited.iter_mut();
        if let Some((key, it)) = all.find(|(_, it)| it.is_of(broker, client)) {
            it.asked.epoch = epoch;
            out.push(Effect::Fetch { conn: *key, home: it.home, asked: it.asked.clone() });
        }
    }

    /// Gives up waiting for the state of an entrusted session. The request of a connection has the epoch of its claim,
    /// and stays.
    pub(super) fn await_no_more(&mut self, broker: BrokerId, client: &ClientId) {
        self.moves.awaited.retain(|_, it| !it.is_of(broker, client) || it.asked.epoch != Epoch(0));
    }
}
