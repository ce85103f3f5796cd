//! A session that continues under a token that allows less.

use super::{Dropped, Session};
use crate::mqtt::codec::QoS;

impl Session {
    /// Drops the queued and unacknowledged messages on topics that `may` refuses. To be called before anything is sent
    /// over the new connection.
    pub fn forbid(&mut self, may: impl Fn(&str) -> bool) {
        for mut entry in std::mem::take(&mut self.window.inflight) {
            let Some(kept) = entry.kept.take_if(|kept| !may(&kept.message.topic)) else {
                self.window.inflight.push_back(entry);
                continue;
            };
            if entry.qos == QoS::ExactlyOnce {
                // The client may have this message already. If its identifier were used again now, the client would
                // take the next message for a repetition.
                self.window.releasing.made().push_back(entry.id);
            }
            self.drop_kept(Dropped::Forbidden, *kept);
        }
        for kept in self.window.queue.take() {
            if may(&kept.message.topic) {
                self.window.queue.made().push_back(kept);
            } else {
                self.window.queued_bytes -= kept.message.size();
                self.drop_kept(Dropped::Forbidden, kept);
            }
        }
    }
}
