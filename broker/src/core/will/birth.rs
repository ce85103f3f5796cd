//! Recognises *birth messages*: a client's QoS 0 publishes on the topic of its own will, if that has QoS 1 or 2.
//! See [`Message::path_qos`](crate::mqtt::session::Message::path_qos).

use rookery_base::topics::name_hash;

use crate::mqtt::codec::{QoS, Will};

/// The topic and QoS of a client's will, in 8 bytes. If another topic of the client has the same length and hash, its
/// messages are only queued needlessly.
#[derive(Clone, Copy, Debug)]
pub struct BirthTopic {
    hash: u32,
    len: u16,
    qos: QoS,
}

impl BirthTopic {
    /// `None` for a will of QoS 0, which passes no queue.
    pub fn of(will: &Will) -> Option<Self> {
        let len = u16::try_from(will.topic.len()).ok()?;
        (will.qos != QoS::AtMostOnce).then(|| Self { hash: name_hash(&will.topic) as u32, len, qos: will.qos })
    }

    /// The QoS of the will, if this is its topic.
    #[inline]
    pub fn will_qos(self, topic: &str) -> Option<QoS> {
        (topic.len() == usize::from(self.len) && name_hash(topic) as u32 == self.hash).then_some(self.qos)
    }
}
