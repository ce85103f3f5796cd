//! Connections that wait for their turn at a gate (R21).

use std::mem;
use std::time::Duration;

use rookery_base::clock::Moment;
use rookery_base::ids::{BrokerId, Epoch};

use super::Clients;
use super::connection::{Phase, Queued};
use crate::core::gates::GateId;
use crate::core::keys::{ConnKey, FOR_END, FOR_TURN};
use crate::core::view::Admitted;
use crate::mqtt::codec::PacketType;

/// After this wait, the client may have given up unnoticed and be served elsewhere. Its claim must not displace that
/// connection (R5).
pub const MAY_HAVE_LEFT: Duration = Duration::from_secs(5);
/// This many SUBSCRIBEs, UNSUBSCRIBEs and broadcasts, within this many seconds of CONNACK, are a part of connecting.
const FIRST_REQUESTS: u8 = 8;
const FIRST_SECONDS: u64 = 5;
/// The QoS in the first byte of a PUBLISH.
const QOS_BITS: u8 = 0b0110;

/// The subscriptions that a client makes right after CONNACK. They do not wait for a turn again: a client that gave up
/// on them would waste the work of its CONNECT.
#[derive(Clone, Copy, Debug, Default)]
pub struct FirstRequests {
    until_second: u32,
    left: u8,
}

impl FirstRequests {
    /// For a client that gets its CONNACK now.
    pub fn new(now: Moment) -> Self {
        Self { until_second: u32::try_from(now.0.as_secs() + FIRST_SECONDS).unwrap_or(0), left: FIRST_REQUESTS }
    }

    /// Whether a request that comes now is one of them.
    pub fn cover(self, now: Moment) -> bool {
        self.left > 0 && now.0.as_secs() <= self.until_second.into()
    }

    /// The same, and counts the request.
    pub fn take(&mut self, now: Moment) -> bool {
        let is_covered = self.cover(now);
        self.left -= u8::from(is_covered);
        is_covered
    }
}

impl Clients {
    /// The token is valid, but the CONNECT has to wait. The worker watches whether the client hangs up.
    pub fn queue(&mut self, now: Moment, key: ConnKey, admitted: Admitted) {
        let Some(conn) = self.conn_mut(key) else { return };
        conn.phase = match mem::replace(&mut conn.phase, Phase::Closing) {
            Phase::Authenticating(connect) => {
                Phase::Queued(Box::new(Queued { connect, admitted, since: now, epoch: None }))
            }
            other => other,
        };
        conn.end_check();
        conn.listens = true;
        self.mark_dirty(key);
    }

    /// The client has waited for its turn elsewhere, and may give up at any moment.
    pub fn listen(&mut self, key: ConnKey) {
        if let Some(conn) = self.conn_mut(key) {
            conn.listens = true;
        }
        self.mark_dirty(key);
    }

    /// Undoes [`Clients::queue`]. After a long wait, also returns the epoch that this node knew when the wait began.
    pub fn dequeue(&mut self, now: Moment, key: ConnKey) -> Option<(Admitted, Option<Epoch>)> {
        let conn = self.conn_mut(key).filter(|conn| matches!(conn.phase, Phase::Queued(_)))?;
        let Phase::Queued(queued) = mem::replace(&mut conn.phase, Phase::Closing) else { return None };
        let Queued { connect, admitted, since, epoch } = *queued;
        conn.phase = Phase::Authenticating(connect);
        Some((admitted, epoch.filter(|_| now.since(since) >= MAY_HAVE_LEFT)))
    }

    /// Notes the epochs for CONNECTs that have begun to wait since the last call.
    pub fn note_epochs(&mut self, known_epoch: impl Fn(BrokerId, &str) -> Epoch) {
        self.table.for_each_busy(|conn| {
            if let Phase::Queued(queued) = &mut conn.phase {
                queued.epoch.get_or_insert_with(|| known_epoch(queued.admitted.broker, &queued.admitted.client));
            }
        });
    }

    /// Whether the connection still waits for its turn at the gate.
    pub fn awaits_turn(&self, gate: GateId, key: ConnKey) -> bool {
        self.conn(key).is_some_and(|conn| match conn.phase {
            Phase::Queued(_) => true,
            Phase::Active(_) => conn.blocked_on == Some(if gate == GateId::Disconnects { FOR_END } else { FOR_TURN }),
            _ => false,
        })
    }

    /// Whether the packet that waits for the connection's turn is a PUBLISH with QoS 0.
    pub fn waits_with_qos_0(&self, key: ConnKey) -> bool {
        let is_qos_0 = |first: &u8| PacketType::of(*first) == Some(PacketType::Publish) && first & QOS_BITS == 0;
        self.conn(key)
            .is_some_and(|conn| conn.blocked_on == Some(FOR_TURN) && conn.unread().first().is_some_and(is_qos_0))
    }

    /// Whether the connection's socket is gone, and its end waits for its turn.
    pub fn is_lost(&self, key: ConnKey) -> bool {
        self.conn(key).is_some_and(|conn| conn.blocked_on == Some(FOR_END))
    }

    /// The turn of a served client has come.
    pub fn end_wait_for_turn(&mut self, key: ConnKey) {
        if let Some(conn) = self.conn_mut(key) {
            conn.blocked_on = None;
        }
    }
}
