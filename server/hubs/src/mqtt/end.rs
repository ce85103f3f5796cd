//! The last steps of an MQTT client's task, after its connection has closed. An offline session needs no task.

use rookery_webpubsub::events::Event;
use tokio::sync::oneshot;

use crate::events::Events;
use crate::members::{Membership, Reply, SessionState, Successor};

/// What becomes of a session.
pub(super) enum Fate {
    /// It ends, or waits in its shard for its client.
    Left,
    /// The REST API has closed it, and waits for the reply.
    Closed(Reply),
    /// A newer connection continues it.
    Continued,
}

impl Fate {
    /// Answers a newer connection of the client.
    pub fn of(member: &Membership, successor: &Successor, reply: oneshot::Sender<SessionState>) -> Self {
        let profile = member.profile.lock().clone();
        let is_same = matches!(successor, Successor::Resumes { user, has_token } if (user, *has_token) == (&profile.user, profile.has_token));
        if is_same && reply.send(SessionState { profile, ..SessionState::default() }).is_ok() {
            Self::Continued
        } else {
            Self::Left
        }
    }
}

/// Leaves the hub, and delivers the remaining events. `last_event` says how the connection has ended.
pub(super) async fn finish(mut member: Membership, mut events: Events, fate: Fate, last_event: Event) {
    member.leave();
    if !matches!(fate, Fate::Continued) {
        events.push(last_event);
    }
    if let Fate::Closed(reply) = fate {
        // The caller may have given up.
        let _ = reply.send(Ok(()));
    }
    events.finish(None).await;
}
