//! Stops serving a broker that a move has paused ([why](../../../docs/internals/moves.md#clients)).
//!
//! [`View::serves_broker`](super::View::serves_broker) keeps new work out, so the worker remembers nothing of a pause.

use rookery_base::ids::BrokerId;

use super::gates::GateId;
use super::{Core, Effect};
use crate::mqtt::codec::ReasonCode;
use crate::mqtt::session::Ending;

/// Ends a connection. As after rebalancing, the client reconnects to the address that it knows.
pub(super) const MOVING: Ending = Ending::with(ReasonCode::USE_ANOTHER_SERVER, "the broker is moving");
/// Refuses the message of a program, which can repeat it after the pause. No MQTT client gets this reason code.
pub const PAUSED: Ending = Ending::with(ReasonCode::SERVER_MOVED, "the broker is paused for a move");

impl Core {
    /// Whether a program waits for the outcome of a message to this broker.
    pub fn has_programs(&self, broker: BrokerId) -> bool {
        self.held.has_programs(broker)
    }

    pub(super) fn on_pause(&mut self, broker: BrokerId, out: &mut Vec<Effect>) {
        for (key, admitted) in self.clients.connecting_to(broker) {
            self.pass_on(key, admitted, out);
        }
        let served = self.clients.admitted().filter(|(_, it)| it.broker == broker).map(|(key, _)| key);
        let (lost, open): (Vec<_>, Vec<_>) =
            served.partition(|key| self.clients.awaits_turn(GateId::Disconnects, *key));
        for key in lost {
            self.on_turn_to_end(self.clock, key, out);
        }
        self.end_all(open.into_iter().map(|key| (key, MOVING)).collect(), out);
        // A frozen shard skips a message, and confirms it all the same.
        self.held.end_programs_of(broker);
        for asked in self.held.take_messages_of(broker) {
            self.drop_asked(self.clock, asked, PAUSED, out);
        }
    }
}
