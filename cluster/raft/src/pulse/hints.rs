//! Elections that do not wait for a timeout, because the leader's process seems to have ended. A wrong hint costs only
//! pre-votes: the followers that still hear the leader refuse them.

use std::collections::BTreeSet;
use std::time::Duration;

use rookery_base::clock::Moment;
use rookery_base::ids::{GroupId, NodeId};

use super::{Group, Leader, Pulse};

/// After a hint, the voters stand one after the other, this long and a round trip apart.
const TURN: Duration = Duration::from_millis(30);
/// If no leader is elected within this time, the usual timeouts apply again.
const LASTS: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug)]
pub(super) struct Hint {
    leader: Leader,
    at: Moment,
    /// How many voters stand before this one. `None` once it has voted for another.
    place: Option<u32>,
    /// The voters besides the leader.
    candidates: u32,
}

impl Pulse {
    /// The process of `peer` seems to have ended.
    pub(crate) fn lost(&mut self, peer: NodeId, now: Moment) {
        for (id, group) in &mut self.groups {
            let followed = group.follows.filter(|leader| leader.node == peer && leader.term == group.standing.term);
            let Some(leader) = followed.filter(|leader| !group.standing.leads && !group.doubts(*leader, now)) else {
                continue;
            };
            let voters: BTreeSet<_> = group.standing.voters.iter().flatten().filter(|it| **it != peer).collect();
            let candidates = voters.len().max(1) as u32;
            // Each group begins with another voter, so that no node gets all groups.
            let place = voters.iter().position(|it| **it == self.me).map(|at| (at as u32 + id.0) % candidates);
            group.hint = Some(Hint { leader, at: now, place, candidates });
            (group.heard, group.waits, group.stood, group.yielded) = (None, now, false, false);
        }
    }

    /// The replica here has refused a candidate whose log is shorter. After a hint, it need not wait for its turn.
    pub(crate) fn outranks(&mut self, group: GroupId) {
        let hint = self.groups.get_mut(&group).and_then(|group| group.hint.as_mut());
        hint.into_iter().for_each(|hint| hint.place = hint.place.and(Some(0)));
    }
}

impl Group {
    /// Whether entries of `leader` are no sign of life: its process may have sent them before it ended. A node heartbeat
    /// is one, because hints come when the connection for node heartbeats has closed.
    pub(super) fn doubts(&self, leader: Leader, now: Moment) -> bool {
        self.hint.is_some_and(|hint| hint.leader == leader && now.since(hint.at) < LASTS)
    }

    /// The candidate that has got this replica's vote needs time to save its own.
    pub(super) fn stop_hurrying(&mut self) {
        self.hint.iter_mut().for_each(|hint| hint.place = None);
    }

    /// When it stands for election because of a hint.
    pub(super) fn stands_on_hint_at(&self, far: Duration) -> Option<Moment> {
        let hint = self.hint.filter(|hint| self.waits.since(hint.at) < LASTS)?;
        let (place, turn) = (hint.place?, TURN + far);
        // An election takes two round trips and two syncs. A slow disk lengthens the pauses.
        let election = 2 * turn * hint.candidates + self.waits.since(hint.at);
        Some(self.waits + if self.stood || self.yielded { election } else { turn * place })
    }
}
