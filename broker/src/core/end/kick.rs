//! Disconnects clients, and ends their sessions, when an administrator says so.

use std::collections::BTreeMap;

use rookery_base::ids::Nonce;
use rookery_shard::worker_api::{ClaimRequest, ClientKey, Kicked, KickedSession};

use super::{Cause, Farewell};
use crate::core::{Core, Effect};
use crate::mqtt::codec::ReasonCode;
use crate::mqtt::session::Ending;

/// Sessions without a connection that this worker may be ending at one time. Further ones are refused.
const EVICTIONS: usize = 1024;

/// Claims on the client IDs of sessions that are to end, each with the ticket of its request.
#[derive(Debug, Default)]
pub(in crate::core) struct Evictions(BTreeMap<Nonce, u64>);

impl Core {
    /// Disconnects a client, if it is served here. With `session`, its session ends too.
    pub(in crate::core) fn on_kick(&mut self, ticket: u64, client: &ClientKey, session: bool, out: &mut Vec<Effect>) {
        let Some(key) = self.clients.serving(client) else {
            out.push(Effect::Kicked { ticket, kicked: Kicked::default() });
            return;
        };
        let durable = self.clients.client(key).and_then(|client| client.durable());
        let kept = if session { KickedSession::Ended } else { KickedSession::Kept };
        let ending = Ending::with(ReasonCode::ADMINISTRATIVE_ACTION, "an administrator disconnected this client");
        let cause = Cause::Server(ending);
        let farewell = if session { Farewell::for_good(cause) } else { Farewell::lost(cause) };
        self.end_with(key, ending, farewell, out);
        let session = if durable.is_some_and(|durable| durable.expiry > 0) { kept } else { KickedSession::None };
        out.push(Effect::Kicked { ticket, kicked: Kicked { disconnected: true, session } });
    }

    /// Disconnects a client whose feed waits for messages that an administrator has removed.
    pub(in crate::core) fn on_removed(&mut self, nonce: Nonce, out: &mut Vec<Effect>) {
        let what = "an administrator removed messages from this client's queue";
        let ending = Ending::with(ReasonCode::ADMINISTRATIVE_ACTION, what);
        if let Some(key) = self.clients.by_claim(nonce) {
            self.end_with(key, ending, Farewell::lost(Cause::Server(ending)), out);
        }
    }

    /// Ends a session, whether its client is connected or not.
    pub(in crate::core) fn on_evict(&mut self, ticket: u64, client: &ClientKey, out: &mut Vec<Effect>) {
        if self.clients.serving(client).is_some() {
            self.on_kick(ticket, client, true, out);
            return;
        }
        if self.evictions.0.len() >= EVICTIONS {
            out.push(Effect::Kicked {
                ticket,
                kicked: Kicked { disconnected: false, session: KickedSession::Refused },
            });
            return;
        }
        let (broker, client) = client.clone();
        let nonce = self.clients.new_nonce(self.worker);
        self.evictions.0.insert(nonce, ticket);
        // To its shard, this is a client that connects with Clean Start and leaves at once.
        out.push(Effect::Claim(ClaimRequest {
            broker,
            client,
            nonce,
            worker: self.worker,
            clean_start: true,
            session_expiry: 0,
            will: None,
            watched: None,
            may_add_will: true,
            patient: false,
            epoch_at_arrival: None,
            ownership: Default::default(),
        }));
    }

    /// The claim `nonce`, which no connection has, was granted or refused. If it was to end a session, answers the
    /// administrator.
    pub(in crate::core) fn on_eviction(&mut self, nonce: Nonce, granted: bool, out: &mut Vec<Effect>) {
        if let Some(ticket) = self.evictions.0.remove(&nonce) {
            let session = if granted { KickedSession::Ended } else { KickedSession::Refused };
            out.push(Effect::Kicked { ticket, kicked: Kicked { disconnected: false, session } });
        }
    }
}
