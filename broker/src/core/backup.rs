//! Copies sessions for a backup, in parts: first those of connected clients, then those without a connection. If a
//! client connects or disconnects during the backup, its session may be missing or copied twice.

use rookery_base::ids::{BrokerId, ClientId};
use rookery_base::limits::MAX_MOVED_SESSION_BYTES;
use rookery_shard::worker_api::{SavedSession, ends_with_its_state};
use serde::{Deserialize, Serialize};

use super::clients::{Client, Durable};
use super::{ConnKey, Core};

/// A part ends with the session that reaches this size, bytes.
const PART_BYTES: usize = 1 << 20;
/// Most table slots or sessions that are examined for one part, because the worker's clients wait in the meantime.
const LOOK_AT: usize = 2000;
/// Size of a session besides its queue and filters.
pub(super) const SESSION_BYTES: usize = 256;

/// Where the next part begins.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CopyCursor {
    /// At this slot of the worker's table.
    Connected(usize),
    /// After this client, among those without a connection.
    Kept(Option<(BrokerId, ClientId)>),
}

impl CopyCursor {
    /// Before the first session.
    pub const START: Self = Self::Connected(0);
}

impl Core {
    /// Copies the part that begins at `from`. Returns where the next one begins, `None` after the last. The sessions
    /// stay here.
    pub fn copy(&self, from: CopyCursor) -> (Vec<SavedSession>, Option<CopyCursor>) {
        match from {
            CopyCursor::Connected(from) => self.copy_connected(from),
            CopyCursor::Kept(after) => self.copy_kept(after.as_ref()),
        }
    }

    fn copy_connected(&self, from: usize) -> (Vec<SavedSession>, Option<CopyCursor>) {
        let end = self.clients.slots().min(from.saturating_add(LOOK_AT));
        let (mut copies, mut bytes) = (Vec::new(), 0);
        for slot in from..end {
            let Some((key, client)) = self.clients.served_in(slot) else { continue };
            // Without an expiry the session ends with its connection.
            if client.durable().is_some_and(|durable| durable.expiry > 0) {
                copies.extend(self.copy_of(key, client, &mut bytes));
            }
            if bytes >= PART_BYTES {
                return (copies, Some(CopyCursor::Connected(slot + 1)));
            }
        }
        let next = if end < self.clients.slots() { CopyCursor::Connected(end) } else { CopyCursor::Kept(None) };
        (copies, Some(next))
    }

    fn copy_kept(&self, after: Option<&(BrokerId, ClientId)>) -> (Vec<SavedSession>, Option<CopyCursor>) {
        let (mut copies, mut bytes) = (Vec::new(), 0);
        for (looked_at, (owner, key, client)) in self.clients.kept_after(after).enumerate() {
            copies.extend(self.copy_of(key, client, &mut bytes));
            if bytes >= PART_BYTES || looked_at >= LOOK_AT {
                return (copies, Some(CopyCursor::Kept(Some(owner.clone()))));
            }
        }
        (copies, None)
    }

    /// `None` for a session that cannot be restored from a copy, because its client has used more packet identifiers
    /// since.
    fn copy_of(&self, key: ConnKey, client: &Client, bytes: &mut usize) -> Option<SavedSession> {
        let Durable { id: session, .. } = client.durable()?;
        let subscriptions = self.subscriptions(key, client);
        if ends_with_its_state(subscriptions.iter().map(|(_, options)| *options)) {
            return None;
        }
        let state = client.session().copy(self.clock);
        if state.len() > MAX_MOVED_SESSION_BYTES {
            tracing::warn!(client = %client.id(), bytes = state.len(), "a client's queue is too large, so the backup lacks its session");
            return None;
        }
        *bytes += SESSION_BYTES + state.len() + subscriptions.iter().map(|(filter, _)| filter.len()).sum::<usize>();
        let (broker, client, worker) = (client.broker(), client.id().clone(), self.worker);
        Some(SavedSession { broker, client, session, worker, subscriptions, state })
    }
}
