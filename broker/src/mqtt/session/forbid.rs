//! A session that continues under a token that allows less.

use super::Session;
use crate::mqtt::codec::QoS;

impl Session {
    /// Removes the queued and unacknowledged messages on topics that `may` refuses, and returns how many there were. To
    /// be called before anything is sent over the new connection.
    pub fn forbid(&mut self, may: impl Fn(&str) -> bool) -> u64 {
        let window = &mut self.window;
        let before = window.inflight.len() + window.queue.len();
        for entry in std::mem::take(&mut window.inflight) {
            if entry.kept.as_ref().is_none_or(|kept| may(&kept.message.topic)) {
                window.inflight.push_back(entry);
            } else if entry.qos == QoS::ExactlyOnce {
                // The client may have this message already. If its identifier were used again now, the client would
                // take the next message for a repetition.
                window.releasing.push_back(entry.id);
            }
        }
        window.queue.retain(|kept| may(&kept.message.topic));
        window.queued_bytes = window.queue.iter().map(|kept| kept.message.size()).sum();
        (before - window.inflight.len() - window.queue.len()) as u64
    }
}
