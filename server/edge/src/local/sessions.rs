//! Bounds the sessions that one client leaves behind over HTTP. They end with time, so no permit can count them.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use rookery_base::clock::Moment;
use rookery_base::ids::{BrokerId, ClientId};
use rookery_broker::core::Admitted;
use rookery_broker::mqtt::codec::ReasonCode;

use super::{Local, Refused};

/// Most sessions of one client that are kept.
const SESSIONS: usize = 32;
/// Most clients whose sessions are remembered. If there are more, those are forgotten whose last session ends first.
const MAX_CLIENTS: usize = 4096;

type Owner = (BrokerId, ClientId);

/// The sessions that outlive their connections: for each client, by the client ID that each has at the broker.
#[derive(Default)]
pub(super) struct Sessions(Mutex<BTreeMap<Owner, BTreeMap<ClientId, Session>>>);

#[derive(Default)]
struct Session {
    connections: usize,
    /// When it ends if nobody connects again.
    until: Moment,
}

impl Session {
    fn exists(&self, now: Moment) -> bool {
        self.connections > 0 || self.until > now
    }
}

impl Sessions {
    /// Counts a connection to a session of `owner`.
    fn take(&self, owner: &Owner, session: &ClientId, now: Moment) -> Result<(), Refused> {
        let mut known = self.0.lock();
        if known.len() >= MAX_CLIENTS && !known.contains_key(owner) {
            let resting = known.iter().filter(|(_, own)| own.values().all(|session| session.connections == 0));
            let first = resting.min_by_key(|(_, own)| own.values().map(|session| session.until).max());
            if let Some(first) = first.map(|(owner, _)| owner.clone()) {
                known.remove(&first);
            }
        }
        let own = known.entry(owner.clone()).or_default();
        own.retain(|_, session| session.exists(now));
        if own.len() >= SESSIONS && !own.contains_key(session) {
            let why = format!(
                "this node keeps {SESSIONS} sessions of the client, and no more: use one of their names, or wait"
            );
            return Err(Refused::with(ReasonCode::QUOTA_EXCEEDED, why));
        }
        own.entry(session.clone()).or_default().connections += 1;
        Ok(())
    }

    /// The connection has ended. Its session is kept until `until`.
    fn give_back(&self, owner: &Owner, session: &ClientId, until: Moment, now: Moment) {
        let mut known = self.0.lock();
        let Some(own) = known.get_mut(owner) else { return };
        if let Some(session) = own.get_mut(session) {
            session.connections = session.connections.saturating_sub(1);
            session.until = session.until.max(until);
        }
        own.retain(|_, session| session.exists(now));
        if own.is_empty() {
            known.remove(owner);
        }
    }
}

/// A session has a connection as long as this exists.
pub(super) struct InUse {
    local: Local,
    owner: Owner,
    session: ClientId,
    /// How long the session is kept after the connection; zero until the session exists.
    pub(super) kept_for: Duration,
}

impl Local {
    /// Counts a connection of `by` to its session with the client ID `session`.
    pub(super) fn use_session(&self, by: &Admitted, session: ClientId) -> Result<InUse, Refused> {
        let owner = (by.broker, by.client.clone());
        self.0.sessions.take(&owner, &session, self.0.clock.now())?;
        Ok(InUse { local: self.clone(), owner, session, kept_for: Duration::ZERO })
    }
}

impl Drop for InUse {
    fn drop(&mut self) {
        let inner = &self.local.0;
        let now = inner.clock.now();
        inner.sessions.give_back(&self.owner, &self.session, now + self.kept_for, now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Moment {
        Moment(Duration::from_secs(seconds))
    }

    fn owner(n: usize) -> Owner {
        (BrokerId(9), format!("client {n}").into())
    }

    #[test]
    fn a_client_has_a_number_of_sessions_until_they_end() {
        let (sessions, owner) = (Sessions::default(), owner(0));
        let name = |n: usize| ClientId::from(n.to_string());
        for n in 0..SESSIONS {
            sessions.take(&owner, &name(n), at(0)).unwrap();
            sessions.give_back(&owner, &name(n), at(60), at(0));
        }
        let more = name(SESSIONS);
        assert!(sessions.take(&owner, &more, at(59)).is_err());
        sessions.take(&owner, &name(0), at(59)).unwrap();
        // All but the one that is connected have ended.
        sessions.take(&owner, &more, at(60)).unwrap();
        assert_eq!(sessions.0.lock()[&owner].len(), 2);
    }

    #[test]
    fn a_session_that_was_refused_does_not_count() {
        let (sessions, owner, name) = (Sessions::default(), owner(0), ClientId::from("s"));
        sessions.take(&owner, &name, at(5)).unwrap();
        sessions.give_back(&owner, &name, at(5), at(5));
        assert!(sessions.0.lock().is_empty());
    }

    #[test]
    fn only_so_many_clients_are_remembered() {
        let (sessions, name) = (Sessions::default(), ClientId::from("s"));
        sessions.take(&owner(0), &name, at(0)).unwrap();
        for n in 1..=MAX_CLIENTS {
            sessions.take(&owner(n), &name, at(0)).unwrap();
            sessions.give_back(&owner(n), &name, at(n as u64), at(0));
        }
        let known = sessions.0.lock();
        assert_eq!(known.len(), MAX_CLIENTS);
        assert!(known.contains_key(&owner(0)), "it is connected");
        assert!(!known.contains_key(&owner(1)), "its session ends first");
    }
}
