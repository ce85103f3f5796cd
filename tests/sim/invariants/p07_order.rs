//! P7: per publisher, topic and QoS, each subscriber gets messages in the order in which they were sent, each once.
//!
//! Limits of this check: a publisher is one connection, because the sessions here do not outlive their connections. The
//! QoS of delivery is part of the key, since a subscriber that changes its subscription's QoS gets two orders, one for
//! each. A QoS 1 message may be repeated if its publisher sent it again, but these publishers never do.

use rookery_broker::mqtt::codec::QoS;

use crate::client::SockId;
use crate::oracle::MsgId;
use crate::world::World;

impl World {
    pub fn p07_check(&mut self, to: SockId, msg: MsgId, delivered: QoS) {
        let it = self.oracle.msg(msg);
        let (by, ordered) = (it.by, (to, it.by, it.topic.clone(), it.qos, delivered));
        if let Some(last) = self.oracle.order.insert(ordered, msg)
            && last >= msg
        {
            self.broken(format!("P7: connection {to} got message {msg} of connection {by} after {last}"));
        }
    }
}
