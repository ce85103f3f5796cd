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
    /// Disconnects a client. With `session`, its session ends too, whether the client is connected or not.
    /// `is_in_shard`: its shard may have a session without a connection.
    pub(in crate::core) fn on_kick(
        &mut self,
        ticket: u64,
        client: &ClientKey,
        (session, is_in_shard): (bool, bool),
        out: &mut Vec<Effect>,
    ) {
        let kicked = if let Some(key) = self.clients.serving(client) {
            let durable = self.clients.client(key).and_then(|client| client.durable());
            let kept = if session { KickedSession::Ended } else { KickedSession::Kept };
            let ending = Ending::with(ReasonCode::ADMINISTRATIVE_ACTION, "an administrator disconnected this client");
            let cause = Cause::Server(ending);
            let farewell = if session { Farewell::for_good(cause) } else { Farewell::lost(cause) };
            self.end_with(key, ending, farewell, out);
            let session = durable.filter(|durable| durable.expiry > 0).map_or(KickedSession::None, |_| kept);
            Kicked { disconnected: true, session }
        } else if !is_in_shard && self.clients.parked_key(client.0, &client.1).is_none() {
            Kicked::default()
        } else if !session {
            Kicked { disconnected: false, session: KickedSession::Kept }
        } else if self.evictions.0.len() >= EVICTIONS {
            Kicked { disconnected: false, session: KickedSession::Refused }
        } else {
            // To its shard, this is a client that connects with Clean Start and leaves at once.
            let (nonce, worker, (broker, client)) = (self.clients.new_nonce(self.worker), self.worker, client.clone());
            self.evictions.0.insert(nonce, ticket);
            let (clean_start, session_expiry, will, watched) = (true, 0, None, None);
            out.push(Effect::Claim(ClaimRequest {
                broker,
                client,
                nonce,
                worker,
                clean_start,
                session_expiry,
                will,
                watched,
                patient: false,
                ownership: Default::default(),
            }));
            return;
        };
        out.push(Effect::Kicked { ticket, kicked });
    }

    /// The claim `nonce`, which no connection has, was granted or refused. If it was to end a session, answers the
    /// administrator. The shard tells the session's home to delete it.
    pub(in crate::core) fn on_eviction(&mut self, nonce: Nonce, granted: bool, out: &mut Vec<Effect>) {
        if let Some(ticket) = self.evictions.0.remove(&nonce) {
            let session = if granted { KickedSession::Ended } else { KickedSession::Refused };
            out.push(Effect::Kicked { ticket, kicked: Kicked { disconnected: false, session } });
        }
    }
}
