//! Sessions without a connection.

use std::ops::Bound;

use rookery_base::clock::Moment;
use rookery_base::ids::{BrokerId, ClientId, SessionId};

use super::connection::{Conn, Phase};
use super::{Client, Clients};
use crate::core::keys::ConnKey;

impl Clients {
    /// Keeps the client's session. None may be kept for this client yet. Returns the session's new key.
    pub fn park(&mut self, now: Moment, mut client: Box<Client>) -> ConnKey {
        client.end_prompt_will();
        let key = self.next_key();
        let owner = (client.broker(), client.id().clone());
        self.table.insert(Conn::without_socket(key, now, Phase::Parked(client)));
        self.parked.insert(owner, key);
        key
    }

    /// The key of the client's session, if it is kept here.
    pub fn parked_key(&self, broker: BrokerId, client: &ClientId) -> Option<ConnKey> {
        self.parked.get(&(broker, client.clone())).copied()
    }

    /// The client whose session is kept here.
    pub fn parked_client(&mut self, broker: BrokerId, client: &ClientId) -> Option<&mut Client> {
        let key = self.parked_key(broker, client)?;
        match &mut self.conn_mut(key)?.phase {
            Phase::Parked(client) => Some(client),
            _ => None,
        }
    }

    fn in_slot(&self, key: ConnKey) -> Option<&Client> {
        match &self.conn(key)?.phase {
            Phase::Parked(client) => Some(client),
            _ => None,
        }
    }

    /// The client's session `id`, if it is kept here, and its key.
    pub fn kept(&self, broker: BrokerId, client: &ClientId, id: SessionId) -> Option<(ConnKey, &Client)> {
        let key = self.parked_key(broker, client)?;
        self.in_slot(key).filter(|client| client.has_session(id)).map(|client| (key, client))
    }

    /// Removes and returns the client's session, if it is `session`. Without `session`, any.
    pub fn unpark(
        &mut self,
        broker: BrokerId,
        client: &ClientId,
        session: Option<SessionId>,
    ) -> Option<(ConnKey, Box<Client>)> {
        let owner = (broker, client.clone());
        let key = *self.parked.get(&owner)?;
        if !self.in_slot(key).is_some_and(|client| session.is_none_or(|id| client.has_session(id))) {
            return None;
        }
        self.parked.remove(&owner);
        match self.table.remove(key.index as usize).phase {
            Phase::Parked(client) => Some((key, client)),
            _ => None,
        }
    }

    /// The sessions that are kept here, in the order of their owners, beginning after `after`.
    pub fn kept_after(
        &self,
        after: Option<&(BrokerId, ClientId)>,
    ) -> impl Iterator<Item = (&(BrokerId, ClientId), ConnKey, &Client)> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let all = self.parked.range::<(BrokerId, ClientId), _>((from, Bound::Unbounded));
        all.filter_map(move |(owner, key)| Some((owner, *key, self.in_slot(*key)?)))
    }

    /// The session with the key `old` gets the key `new`. `owed`: some of its publishes are not accepted yet. Their
    /// acceptances will name `old`.
    pub fn succeed(&mut self, old: ConnKey, new: ConnKey, owed: bool) {
        if owed {
            self.successors.values_mut().filter(|to| **to == old).for_each(|to| *to = new);
            self.successors.insert(old, new);
        } else {
            self.forget_successors(old);
        }
    }

    /// The session with this key has ended.
    pub fn forget_successors(&mut self, key: ConnKey) {
        self.successors.retain(|_, to| *to != key);
    }

    /// The current key of the session that once had this key.
    #[inline]
    pub fn successor(&self, key: ConnKey) -> ConnKey {
        if self.successors.is_empty() { key } else { self.successors.get(&key).copied().unwrap_or(key) }
    }

    /// How many connections have successors.
    #[cfg(test)]
    pub fn successors(&self) -> usize {
        self.successors.len()
    }
}
