//! How much of a node one client may take up over HTTP: connections at one time, and sessions that are kept.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use rookery_broker::core::Admitted;
use rookery_broker::mqtt::codec::ReasonCode;
use rookery_cluster::clock::Moment;
use rookery_cluster::ids::{BrokerId, ClientId};

use super::{Messages, Refused};

/// Most connections of one client at one time: subscriptions, and requests that wait for answers.
pub(super) const CONNECTIONS: usize = 32;
/// Most sessions of one client that are kept.
const SESSIONS: usize = 32;
/// Most clients whose sessions are remembered. If there are more, those are forgotten whose last session ends first.
const MAX_CLIENTS: usize = 4096;

type Owner = (BrokerId, ClientId);

/// What each client has.
#[derive(Default)]
pub(super) struct Shares(Mutex<BTreeMap<Owner, Share>>);

#[derive(Default)]
struct Share {
    connections: usize,
    /// Sessions that outlive their connections, by the client ID that each has at the broker.
    sessions: BTreeMap<ClientId, Session>,
}

#[derive(Default)]
struct Session {
    connections: usize,
    /// When it ends if nobody connects again.
    until: Moment,
}

impl Share {
    fn forget_ended(&mut self, now: Moment) {
        self.sessions.retain(|_, session| session.connections > 0 || session.until > now);
    }

    fn until(&self) -> Option<Moment> {
        self.sessions.values().map(|session| session.until).max()
    }
}

impl Shares {
    /// Counts a connection of `owner`, and its session if that is kept.
    fn take(&self, owner: &Owner, session: Option<&ClientId>, now: Moment) -> Result<(), Refused> {
        let mut known = self.0.lock();
        if known.len() >= MAX_CLIENTS && !known.contains_key(owner) {
            let resting = known.iter().filter(|(_, share)| share.connections == 0);
            let first = resting.min_by_key(|(_, share)| share.until()).map(|(owner, _)| owner.clone());
            if let Some(first) = first {
                known.remove(&first);
            }
        }
        let share = known.entry(owner.clone()).or_default();
        share.forget_ended(now);
        let too_many = |what: String| Err(Refused::with(ReasonCode::QUOTA_EXCEEDED, what));
        if share.connections >= CONNECTIONS {
            return too_many(format!(
                "the client has {CONNECTIONS} subscriptions and requests over HTTP at this node, and may have no more"
            ));
        }
        if let Some(session) = session {
            if share.sessions.len() >= SESSIONS && !share.sessions.contains_key(session) {
                return too_many(format!(
                    "this node keeps {SESSIONS} sessions of the client, and no more: use one of their names, or wait"
                ));
            }
            share.sessions.entry(session.clone()).or_default().connections += 1;
        }
        share.connections += 1;
        Ok(())
    }

    /// The connection has ended. Its session is kept until `until`.
    fn give_back(&self, owner: &Owner, session: Option<&ClientId>, until: Moment, now: Moment) {
        let mut known = self.0.lock();
        let Some(share) = known.get_mut(owner) else { return };
        share.connections = share.connections.saturating_sub(1);
        if let Some(session) = session.and_then(|session| share.sessions.get_mut(session)) {
            session.connections = session.connections.saturating_sub(1);
            session.until = session.until.max(until);
        }
        share.forget_ended(now);
        if share.connections == 0 && share.sessions.is_empty() {
            known.remove(owner);
        }
    }
}

/// The place of one connection in its client's share. It is given back when this is dropped.
pub(super) struct Place {
    messages: Messages,
    owner: Owner,
    session: Option<ClientId>,
    /// How long the session is kept after the connection; zero until the session exists.
    pub(super) kept_for: Duration,
}

impl Messages {
    /// A place for one more connection of `by`. `session`: the client ID of its session, if that is kept.
    pub(super) fn place(&self, by: &Admitted, session: Option<ClientId>) -> Result<Place, Refused> {
        let owner = (by.broker, by.client.clone());
        self.0.shares.take(&owner, session.as_ref(), self.0.clock.now())?;
        Ok(Place { messages: self.clone(), owner, session, kept_for: Duration::ZERO })
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let inner = &self.messages.0;
        let now = inner.clock.now();
        inner.shares.give_back(&self.owner, self.session.as_ref(), now + self.kept_for, now);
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
        let (shares, owner) = (Shares::default(), owner(0));
        let name = |n: usize| ClientId::from(n.to_string());
        for n in 0..SESSIONS {
            shares.take(&owner, Some(&name(n)), at(0)).unwrap();
            shares.give_back(&owner, Some(&name(n)), at(60), at(0));
        }
        let more = name(SESSIONS);
        assert!(shares.take(&owner, Some(&more), at(59)).is_err());
        shares.take(&owner, Some(&name(0)), at(59)).unwrap();
        shares.take(&owner, None, at(59)).unwrap();
        // All but the one that is connected have ended.
        shares.take(&owner, Some(&more), at(60)).unwrap();
        assert_eq!(shares.0.lock()[&owner].sessions.len(), 2);
    }

    #[test]
    fn a_session_that_was_refused_does_not_count() {
        let (shares, owner, name) = (Shares::default(), owner(0), ClientId::from("s"));
        shares.take(&owner, Some(&name), at(5)).unwrap();
        shares.give_back(&owner, Some(&name), at(5), at(5));
        assert!(shares.0.lock().is_empty());
    }

    #[test]
    fn only_so_many_clients_are_remembered() {
        let (shares, name) = (Shares::default(), ClientId::from("s"));
        shares.take(&owner(0), None, at(0)).unwrap();
        for n in 1..=MAX_CLIENTS {
            shares.take(&owner(n), Some(&name), at(0)).unwrap();
            shares.give_back(&owner(n), Some(&name), at(n as u64), at(0));
        }
        let known = shares.0.lock();
        assert_eq!(known.len(), MAX_CLIENTS);
        assert!(known.contains_key(&owner(0)), "it is connected");
        assert!(!known.contains_key(&owner(1)), "its session ends first");
    }
}
