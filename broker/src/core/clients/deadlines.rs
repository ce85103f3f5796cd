//! Time limits of connections.

use std::time::Duration;

use rookery_base::clock::{Moment, UnixMillis};
use rookery_base::limits::{CHECK_DEADLINE, CLAIM_TIMEOUT, CLAIM_TIMEOUT_IN_STORM, CONNECT_DEADLINE, PUBLISH_TIMEOUT};

use super::Clients;
use super::connection::{Conn, Phase};
use crate::core::keys::ConnKey;
use crate::mqtt::codec::ReasonCode;
use crate::mqtt::session::{Ending, Settings};

/// The driver answers a claim within its time limit. A connection waits a little longer, in case the answer is late.
const CLAIM_GRACE: Duration = Duration::from_secs(2);
/// After this wait for a claim or a session, the worker watches whether the client is still there. Not earlier, because a
/// script may send its CONNECT, shut down its half of the socket, and wait for the answer.
const LISTEN_AFTER: Duration = Duration::from_secs(1);
/// The same while its credential is checked, so that no hash is computed and no login server is asked for a client that
/// has given up.
const LISTEN_IN_CHECK_AFTER: Duration = Duration::from_millis(250);
const _: () = assert!(LISTEN_AFTER.as_secs() < CLAIM_TIMEOUT.as_secs());
/// How long a client without a keep-alive may be unreachable, if its tenant's settings do not limit the keep-alive.
const UNREACHABLE: Duration = Duration::from_secs(3600 * 3 / 2);
/// How much longer than its keep-alive a client may seem silent while the log of its ingest is full, which may be for days.
const LOG_GRACE: Duration = Duration::from_mins(5);

/// Ends a connection whose credential has expired.
pub const EXPIRED: Ending = Ending::with(ReasonCode::NOT_AUTHORIZED, "the credential has expired");
/// Ends a connection that has waited too long for an acknowledgement (R9).
pub const UNACCEPTED: Ending = Ending::with(ReasonCode::SERVER_BUSY, "another node did not accept a publish in time");

/// How a dead client is found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Watch {
    /// By its keep-alive. The socket is not probed, because a client may sleep between two pings and not answer probes.
    KeepAlive,
    /// By probes of the socket, after the client has been unreachable for this long.
    Socket(Duration),
}

impl Watch {
    /// Chooses how to detect that a client is dead.
    pub fn of(has_keep_alive: bool, settings: &Settings) -> Self {
        if has_keep_alive {
            return Self::KeepAlive;
        }
        let most = Duration::from_secs(settings.keep_alive_maximum.into());
        Self::Socket(if most.is_zero() { UNREACHABLE } else { most * 3 / 2 })
    }
}

impl Clients {
    /// The connections that must end now, and why. `serving`: clients may publish on this node.
    /// Also begins to listen to those that have waited long for their CONNACK.
    pub fn overdue(&mut self, now: Moment, wall: UnixMillis, serving: bool) -> Vec<(ConnKey, Ending)> {
        let (mut ending, mut woken) = (Vec::new(), Vec::new());
        match serving {
            true => self.table.unmark_due(now, wall),
            false => self.table.unmark_all(),
        }
        self.table.for_each_busy(|conn| {
            let waits_long = match &conn.phase {
                Phase::Authenticating(_) => now.since(conn.opened) >= LISTEN_IN_CHECK_AFTER,
                Phase::Claiming(claiming) => now.since(claiming.since) >= LISTEN_AFTER,
                Phase::Resuming(_) => now.since(conn.opened) >= LISTEN_AFTER,
                _ => false,
            };
            if waits_long && !std::mem::replace(&mut conn.listens, true) {
                woken.push(conn.key);
            }
            ending.extend(overdue(conn, now, wall, serving).map(|why| (conn.key, why)));
        });
        woken.into_iter().for_each(|key| self.mark_dirty(key));
        ending
    }

    /// Whether the socket is read to notice if a waiting client gives up.
    pub fn listens(&self, key: ConnKey) -> bool {
        self.conn(key).is_some_and(Conn::listens)
    }

    /// How a dead client is found; `None` until the client is served.
    pub fn watch(&self, key: ConnKey) -> Option<Watch> {
        let client = self.served(key)?;
        Some(Watch::of(client.session().has_keep_alive(), client.settings()))
    }
}

/// Refuses a CONNECT that has waited too long for its turn.
pub const TOO_MANY_AT_ONCE: Ending = Ending::with(ReasonCode::SERVER_BUSY, "too many clients are connecting at once");

/// How long a CONNECT may wait for its turn, and then for its claim. If the client has sent more, the end of its socket
/// cannot be seen, so it may have given up long ago.
pub(super) fn longest_wait(conn: &Conn) -> Duration {
    if conn.unread().is_empty() { CLAIM_TIMEOUT_IN_STORM } else { CLAIM_TIMEOUT }
}

/// A new reason here must also keep the connection from being marked as idle, or be a time in its mark.
fn overdue(conn: &Conn, now: Moment, wall: UnixMillis, serving: bool) -> Option<Ending> {
    let client = match &conn.phase {
        Phase::Authenticating(_) => {
            let late = now.since(conn.opened) >= CONNECT_DEADLINE + CHECK_DEADLINE;
            return late
                .then_some(Ending::with(ReasonCode::SERVER_UNAVAILABLE, "the credential was not checked in time"));
        }
        Phase::Greeting(_) => {
            let late = now.since(conn.opened) >= CONNECT_DEADLINE;
            return late.then_some(Ending::with(ReasonCode::MAXIMUM_CONNECT_TIME, "no CONNECT arrived in time"));
        }
        Phase::Queued(queued) => {
            let late = now.since(queued.since) >= longest_wait(conn);
            return late.then_some(TOO_MANY_AT_ONCE);
        }
        Phase::Claiming(claiming) => {
            let late = now.since(claiming.since) >= longest_wait(conn) + CLAIM_GRACE;
            return late.then_some(Ending::with(ReasonCode::SERVER_UNAVAILABLE, "the cluster did not respond in time"));
        }
        Phase::Resuming(resuming) => {
            let late = now.since(resuming.since) >= CLAIM_TIMEOUT + CLAIM_GRACE;
            return late
                .then_some(Ending::with(ReasonCode::SERVER_UNAVAILABLE, "the session could not be resumed in time"));
        }
        Phase::Closing | Phase::Releasing(_) => return None,
        Phase::Active(client) => client,
    };
    if client.admitted().expires.is_some_and(|at| at <= wall) {
        return Some(EXPIRED);
    }
    // While nothing is read from a client, its pings may be waiting in the socket.
    if conn.wants_read(serving) && client.session().silent_too_long(now) {
        return Some(Ending::with(ReasonCode::KEEP_ALIVE_TIMEOUT, "keep alive timeout"));
    }
    if client.awaits_log && client.session().silent_too_long(Moment(now.0.saturating_sub(LOG_GRACE))) {
        return Some(Ending::with(ReasonCode::SERVER_BUSY, "the log of the ingest is full"));
    }
    // Nothing is read from clients until this node knows the subscriptions of all live nodes (R11). That may never
    // happen if one of them cannot be reached.
    if !serving && now.since(conn.opened) >= PUBLISH_TIMEOUT {
        return Some(Ending::with(ReasonCode::SERVER_BUSY, "this node cannot reach all other nodes"));
    }
    let unanswered = client.session().unanswered_since().is_some_and(|since| now.since(since) >= PUBLISH_TIMEOUT);
    unanswered.then_some(UNACCEPTED)
}
