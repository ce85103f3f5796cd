//! P6 and P7 for sessions that outlive their connections. A QoS 2 message is delivered once, even if publisher or
//! subscriber reconnects at another node during the handshake. At QoS 1, a message is delivered as a new one at most as
//! often as its publisher sent it. First deliveries keep the order of the publisher's session.
//!
//! Limits of this check: a publisher's open handshakes are lost with the home of its session, and a message that it
//! then repeats may be delivered twice. A publisher that does not get a refusal sends the message again; that counts as
//! a new message, after those accepted in the meantime. At QoS 0, each connection counts as a publisher of its own.

use std::sync::Arc;

use rookery_broker::mqtt::codec::QoS;

use crate::client::SockId;
use crate::keeper::WILLS;
use crate::oracle::MsgId;
use crate::world::World;

/// A receiver: a client's session, or a connection without one.
pub type Receiver = (Arc<str>, SockId);

/// A publisher, whose messages keep their order: a client's session, or a connection without one.
pub type Publisher = (Arc<str>, u64);

impl World {
    /// The application of `id` got a message; `dup` as the PUBLISH said.
    pub fn p06_check(&mut self, id: SockId, msg: MsgId, delivered: QoS, dup: bool) {
        let to: Receiver = match self.keepers.of(id).map(|keeper| keeper.session) {
            Some(session) => (self.socks.get(id).client.clone(), session),
            None => ("".into(), id),
        };
        let heard = self.oracle.heard.entry((to.clone(), msg)).or_default();
        let (first, redelivered) = (*heard == 0, *heard > 0 && dup && delivered == QoS::AtLeastOnce);
        *heard += u32::from(!redelivered);
        let heard = *heard;
        if msg >= WILLS {
            return self.p10_heard(&to, msg, !first && !redelivered);
        }
        let (topic, qos, by) = (self.oracle.msg(msg).topic.clone(), self.oracle.msg(msg).qos, self.oracle.msg(msg).by);
        if !first {
            if heard > self.times(msg) {
                self.broken(format!("P6: {to:?} got message {msg} of {qos:?} {heard} times, at {delivered:?}"));
            }
            return;
        }
        let publisher: Publisher = self.keepers.publishers.get(&msg).cloned().unwrap_or_else(|| ("".into(), by));
        let ordered = (to.clone(), publisher, topic, qos, delivered);
        if let Some(last) = self.oracle.kept_order.insert(ordered, msg)
            && last > msg
            // A publisher repeats all of its unacknowledged messages, from the first one on.
            && self.times(msg) == 1
            && !self.keepers.refused.contains(&msg)
        {
            self.broken(format!("P7: {to:?} got message {msg} after {last}"));
        }
    }

    /// How often a message may be delivered as a new one: once if repetitions are recognized, else as often as it was
    /// sent.
    pub fn times(&self, msg: MsgId) -> u32 {
        let it = self.oracle.msg(msg);
        let known = msg < WILLS && it.qos == QoS::ExactlyOnce && !self.keepers.repeatable.contains(&msg);
        if known { 1 } else { it.tries }
    }
}
