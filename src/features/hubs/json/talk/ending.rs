//! How the task of a JSON connection or a simple one ends.

use rookery_broker::mqtt::codec::{Disconnect, Packet, ReasonCode};
use rookery_webpubsub::events::Event;
use rookery_webpubsub::json;
use rookery_webpubsub::reliable::Unacknowledged;
use tokio::sync::oneshot;

use super::Talk;
use crate::features::hubs::link::Link;
use crate::features::hubs::members::{Legacy, Reply};
use crate::features::hubs::records::Counter;

/// Why the connection ends.
pub(super) struct End {
    pub code: u16,
    pub reason: String,
    /// The label of the counter.
    pub cause: &'static str,
    /// Of the command that closes it.
    pub reply: Option<Reply>,
}

pub(super) fn end(code: u16, cause: &'static str, reason: impl ToString) -> End {
    End { code, reason: reason.to_string(), cause, reply: None }
}

impl Talk {
    /// Leaves the MQTT session to another node. Messages that this task has not taken come again there.
    pub(super) async fn hand_over(self, successor: oneshot::Sender<Legacy>) {
        let Self { link: Link { mut seat, mut pipe, mut events, .. }, key, unacknowledged, done, .. } = self;
        let _ = pipe.send(&Packet::Disconnect(Disconnect::new(ReasonCode::NORMAL_DISCONNECTION)));
        pipe.finish().await;
        let profile = seat.profile.lock().clone();
        if successor.send(Legacy { profile, key, unacknowledged, done }).is_err() {
            events.push(Event::disconnected("the connection could not move to another node", None));
        }
        seat.leave();
        events.finish().await;
    }

    pub(super) async fn close(mut self, end: End) {
        self.link.seat.leave();
        self.unacknowledged = Unacknowledged::default();
        self.held.clear();
        self.link.seat.kept.set(0);
        self.link.seat.hubs.records.count(Counter::Ended, end.cause);
        if self.is_json() && end.cause != "client" {
            self.say(json::disconnected(&end.reason));
        }
        let (End { code, reason, reply, .. }, has_begun) = (end, self.has_begun);
        let Link { seat: _seat, mut pipe, socket, mut events, .. } = self.link;
        let mut goodbye = Disconnect::new(ReasonCode::NORMAL_DISCONNECTION);
        goodbye.properties.session_expiry = Some(0);
        let _ = pipe.send(&Packet::Disconnect(goodbye));
        drop(reply);
        if has_begun {
            events.push(Event::disconnected(&reason, None));
        }
        tokio::join!(pipe.finish(), socket.close(code, &reason), events.finish());
    }
}
