//! Who leads which group, as far as this node hears. One small *node heartbeat* a node takes the place of a heartbeat a
//! group.
//!
//! A node that leads groups sends a node heartbeat to each node that has a replica of them; the node heartbeat names
//! the groups. A follower trusts its leader while node heartbeats name it. When they stop, it stands for election,
//! after the times of its group. Terms, votes and logs remain with openraft, so what is decided here can cost time and
//! never correctness.

mod flapping;
mod hints;
mod succession;
mod times;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rookery_base::clock::Moment;
use rookery_base::ids::{GroupId, NodeId};
use rookery_base::limits::{META_ELECTION_MAX, META_NODE_HEARTBEAT, ROUND_TRIP_MOST, SHARD_NODE_HEARTBEAT};

use self::flapping::Gaps;
use self::hints::Hint;
pub(crate) use self::times::Times;

/// Between two heartbeats of a group whose members all take node heartbeats. The answers tell openraft's leader that it
/// still leads, and whether a follower's log lacks entries.
const HEARTBEAT: Duration = Duration::from_secs(2);
/// The same while the node is calm, and a majority has answered all that the group's leader sent.
pub(crate) const IDLE_HEARTBEAT: Duration = Duration::from_secs(8);
/// A leader whose calls no majority has answered for this long leads no more: the node is heard, its replica hangs.
const HANGS: Duration = Duration::from_secs(7);
/// A node heartbeat that is sent or answered later than this is a sign of distance, lost packets or a busy machine.
const PROMPT: Duration = Duration::from_millis(100);
/// A peer that has not answered a node heartbeat for this long, besides the round trip, is handed no leadership.
const SILENT: Duration = Duration::from_secs(1);
/// A node is calm when all its node heartbeats were sent and answered promptly for this long.
const CALM_AFTER: Duration = Duration::from_secs(10);
/// A calm node waits this many times as long between two node heartbeats. Its node heartbeats are not delayed, so
/// followers need fewer.
const CALM_FACTOR: u32 = 2;

const _: () = assert!(3 * HEARTBEAT.as_millis() < HANGS.as_millis());
const _: () = assert!(
    META_NODE_HEARTBEAT.as_millis() * CALM_FACTOR as u128 + 2 * PROMPT.as_millis() < META_ELECTION_MAX.as_millis()
);

/// Who leads, and since which term.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Leader {
    pub(crate) node: NodeId,
    pub(crate) term: u64,
}

/// What openraft says of the replica here.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Standing {
    pub(crate) term: u64,
    pub(crate) leads: bool,
    /// The voters; two sets while they change, and each needs a majority.
    pub(crate) voters: Vec<BTreeSet<NodeId>>,
    pub(crate) members: BTreeSet<NodeId>,
    /// How long ago a majority answered the replica's own calls.
    pub(crate) answered: Option<Duration>,
}

impl Standing {
    fn votes(&self, me: NodeId) -> bool {
        self.voters.iter().any(|voters| voters.contains(&me))
    }

    /// Whether nobody else has a vote.
    fn alone(&self, me: NodeId) -> bool {
        !self.voters.is_empty() && self.voters.iter().all(|voters| voters.len() == 1 && voters.contains(&me))
    }
}

/// What a node heartbeat says of a group that its sender leads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Claim {
    pub(crate) group: GroupId,
    pub(crate) term: u64,
    /// False if no majority answers the leader: the others are to elect another one.
    pub(crate) holds: bool,
}

/// What is to be done now.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Due {
    pub(crate) node_heartbeats: BTreeMap<NodeId, Vec<Claim>>,
    /// Groups whose replica here sends a heartbeat to all members.
    pub(crate) heartbeats: Vec<GroupId>,
    /// Groups whose replica here stands for election.
    pub(crate) elections: Vec<GroupId>,
    /// Groups in which no successor has taken over, each with the term that the replica here stops leading.
    pub(crate) step_downs: Vec<(GroupId, u64)>,
    /// When to look again, at the latest.
    pub(crate) next: Moment,
}

struct Group {
    times: Times,
    standing: Standing,
    /// Since when it has led, in this term.
    led_since: Moment,
    held: bool,
    /// Whether it has sent a heartbeat since it leads.
    has_sent: bool,
    /// Since when a heartbeat, proposal or read has waited for the answer of a majority.
    unanswered: Option<Moment>,
    /// The last proposal or read.
    used: Moment,
    /// The term in which the leadership was handed to another node, and when.
    handed_over: Option<(u64, Moment)>,
    /// Whose entries were accepted last.
    follows: Option<Leader>,
    /// When that one was last heard. None if it gave up.
    heard: Option<Moment>,
    /// Since when the replica waits for a leader.
    waits: Moment,
    /// It stood for election and has heard of no leader since.
    stood: bool,
    /// It let another candidate go first, and has heard of no leader since.
    yielded: bool,
    /// Set if the process of the leader seems to have ended.
    hint: Option<Hint>,
    /// Spreads the elections of several nodes.
    draw: u64,
    /// When all other voters were silent together.
    gaps: Gaps,
}

#[derive(Default)]
struct Peer {
    /// When its last answer came in.
    answered: Option<Moment>,
    /// When the first node heartbeat since that answer was sent.
    asked: Option<Moment>,
    gaps: Gaps,
}

/// The leaders of all groups that have a replica here.
pub(crate) struct Pulse {
    me: NodeId,
    groups: BTreeMap<GroupId, Group>,
    peers: BTreeMap<NodeId, Peer>,
    /// When the next node heartbeats are due: to the followers of a group with short times, and to all.
    node_heartbeat: Moment,
    node_heartbeat_all: Moment,
    /// When groups send their next heartbeats, together and with a node heartbeat: those in use, and all.
    heartbeat: Moment,
    heartbeat_all: Moment,
    /// When the next turn is due.
    next: Moment,
    /// From when on the node is calm, unless something happens until then.
    calm_from: Moment,
    /// The longest round trip to another member.
    far: Duration,
    /// The end of this node's last stall.
    stalled: Moment,
}

impl Pulse {
    pub(crate) fn new(me: NodeId) -> Self {
        let (groups, peers, node_heartbeat, node_heartbeat_all, heartbeat, heartbeat_all, next, calm_from, far) =
            Default::default();
        Self {
            me,
            groups,
            peers,
            node_heartbeat,
            node_heartbeat_all,
            heartbeat,
            heartbeat_all,
            next,
            calm_from,
            far,
            stalled: next,
        }
    }

    pub(crate) fn add(&mut self, group: GroupId, times: Times, now: Moment, draw: u64) {
        let known = Group {
            times,
            standing: Standing::default(),
            led_since: now,
            held: false,
            has_sent: false,
            unanswered: None,
            used: now,
            handed_over: None,
            follows: None,
            heard: None,
            waits: now,
            stood: false,
            yielded: false,
            hint: None,
            draw,
            gaps: Gaps::default(),
        };
        self.groups.insert(group, known);
    }

    pub(crate) fn remove(&mut self, group: GroupId) {
        self.groups.remove(&group);
    }

    /// Takes note of what openraft says.
    pub(crate) fn see(&mut self, group: GroupId, standing: Standing, now: Moment) {
        let Some(group) = self.groups.get_mut(&group) else { return };
        let before = &group.standing;
        if standing.leads && !(before.leads && before.term == standing.term) {
            (group.led_since, group.has_sent, group.held) = (now, false, true);
            (group.unanswered, group.hint, self.calm_from) = (None, None, now + CALM_AFTER);
        }
        let answered = |sent: Moment| standing.answered.is_some_and(|ago| ago <= now.since(sent));
        if group.unanswered.is_some_and(answered) {
            group.unanswered = Some(group.used).filter(|used| !answered(*used));
        }
        if before.leads && !standing.leads {
            group.waits = now;
        }
        group.standing = standing;
    }

    /// The replica here was given a proposal or a read. If it hangs on that, heartbeats must show it soon.
    pub(crate) fn used(&mut self, group: GroupId, now: Moment) {
        let Some(group) = self.groups.get_mut(&group) else { return };
        group.unanswered.get_or_insert(now);
        group.used = now;
    }

    /// Takes note of the longest round trip to another member.
    pub(crate) fn measured(&mut self, far: Duration) {
        self.far = far.min(ROUND_TRIP_MOST);
    }

    /// What is due. `draw` is a random number.
    pub(crate) fn turn(&mut self, now: Moment, draw: u64) -> Due {
        self.note_stall(now);
        let calm = self.is_calm(now);
        let factor = if calm { CALM_FACTOR } else { 1 };
        let node_heartbeats = has_come(&mut self.node_heartbeat, META_NODE_HEARTBEAT * factor, now);
        let all = has_come(&mut self.node_heartbeat_all, SHARD_NODE_HEARTBEAT * factor, now);
        let heartbeats = has_come(&mut self.heartbeat, HEARTBEAT, now);
        let all_heartbeats = has_come(&mut self.heartbeat_all, IDLE_HEARTBEAT, now);
        let mut due = Due { next: self.node_heartbeat_all, ..Due::default() };
        let mut hurried = BTreeSet::new();
        for (id, group) in &mut self.groups {
            if group.standing.leads {
                let holds = group.holds(self.me, &self.peers, now);
                let others: Vec<NodeId> = group.standing.members.iter().copied().filter(|id| *id != self.me).collect();
                let idle = calm && group.unanswered.is_none();
                let its_turn = if idle { all_heartbeats } else { heartbeats };
                // Whoever comes back from a pause learns by a heartbeat whether it still leads.
                let again = holds && !group.held;
                group.held = holds;
                if !others.is_empty() && (again || its_turn || !group.has_sent) {
                    group.has_sent = true;
                    group.unanswered.get_or_insert(now);
                    due.heartbeats.push(*id);
                }
                if group.handed_over_at().is_some_and(|at| now.since(at) >= group.times.succession(self.far)) {
                    due.step_downs.push((*id, group.standing.term));
                }
                let claim = Claim { group: *id, term: group.standing.term, holds };
                others.iter().for_each(|peer| due.node_heartbeats.entry(*peer).or_default().push(claim));
                if group.times.node_heartbeat() == META_NODE_HEARTBEAT {
                    due.next = due.next.min(self.node_heartbeat);
                    hurried.extend(others.into_iter().filter(|_| node_heartbeats));
                }
            } else if group.standing.votes(self.me) {
                if now >= group.stands_at(self.me, self.far) {
                    due.elections.push(*id);
                    (group.waits, group.heard, group.stood, group.yielded) = (now, None, true, false);
                    group.draw = draw.rotate_left(id.0);
                }
                due.next = due.next.min(group.stands_at(self.me, self.far));
            }
        }
        due.node_heartbeats.retain(|peer, _| all || hurried.contains(peer));
        due.node_heartbeats.keys().for_each(|peer| _ = self.peers.entry(*peer).or_default().asked.get_or_insert(now));
        self.next = due.next;
        due
    }

    /// Whether this node has lately run in time, and the followers of its groups have answered each node heartbeat
    /// promptly.
    fn is_calm(&mut self, now: Moment) -> bool {
        let follows =
            |id| self.groups.values().any(|group| group.standing.leads && group.standing.members.contains(id));
        let stalled = now.since(self.next) > PROMPT;
        if stalled || self.peers.iter().any(|(id, peer)| peer.is_late(now) && follows(id)) {
            self.calm_from = now + CALM_AFTER;
        }
        now >= self.calm_from
    }

    /// An entry or a heartbeat of `leader` came in.
    pub(crate) fn heard(&mut self, group: GroupId, leader: Leader, now: Moment) {
        let group = self.groups.get_mut(&group).filter(|group| group.follows == Some(leader));
        group.into_iter().filter(|group| !group.doubts(leader, now)).for_each(|group| group.hear(now));
    }

    /// The replica here accepted it.
    pub(crate) fn follow(&mut self, group: GroupId, leader: Leader, now: Moment) {
        let Some(group) = self.groups.get_mut(&group).filter(|group| !group.doubts(leader, now)) else { return };
        group.follows = Some(leader);
        group.hear(now);
    }

    /// The replica here voted for another one. It does not stand for election itself until that one has had time to win.
    pub(crate) fn voted(&mut self, group: GroupId, now: Moment) {
        let Some(group) = self.groups.get_mut(&group) else { return };
        (group.waits, group.heard) = (now, None);
        group.stop_hurrying();
    }

    /// The local replica has granted a pre-vote, and restarts its election timeout to let the candidate ask for votes.
    /// It waits only once, because the candidate may be able to send but not to receive.
    pub(crate) fn yields(&mut self, group: GroupId, now: Moment) {
        let group = self.groups.get_mut(&group).filter(|group| !group.yielded);
        group.into_iter().for_each(|group| (group.waits, group.heard, group.yielded) = (now, None, true));
    }

    /// Takes in a node heartbeat. Returns the groups whose local replica does not follow the sender in the claimed
    /// term. The sender then sends a Raft heartbeat for each of these groups, which settles who leads.
    pub(crate) fn on_node_heartbeat(&mut self, from: NodeId, claims: &[Claim], now: Moment) -> Vec<GroupId> {
        let mut strangers = Vec::new();
        for claim in claims {
            let Some(group) = self.groups.get_mut(&claim.group) else { continue };
            let follows = group.follows == Some(Leader { node: from, term: claim.term });
            if !follows || group.standing.leads || group.standing.term > claim.term {
                strangers.push(claim.group);
            } else if claim.holds {
                group.hear(now);
            } else {
                group.heard = None;
            }
        }
        strangers
    }

    /// `peer` answered a node heartbeat; `strangers` are the groups in which it does not follow this node.
    /// Returns the groups that send a heartbeat.
    pub(crate) fn answered(&mut self, peer: NodeId, strangers: Vec<GroupId>, now: Moment) -> Vec<GroupId> {
        let known = self.peers.entry(peer).or_default();
        if known.is_late(now) || !strangers.is_empty() {
            self.calm_from = now + CALM_AFTER;
        }
        // A calm node skips every second node heartbeat. The skipped one counts as answered, or a short stall would end
        // its lead.
        let left_out = if now >= self.calm_from { META_NODE_HEARTBEAT * (CALM_FACTOR - 1) } else { Duration::ZERO };
        (known.answered, known.asked) = (Some(now + left_out), None);
        let leads = |id: &GroupId| self.groups.get(id).is_some_and(|group| group.standing.leads);
        strangers.into_iter().filter(leads).collect()
    }

    /// Whether the replica here would have another leader than it has.
    pub(crate) fn admits(&self, group: GroupId, now: Moment) -> bool {
        let Some(group) = self.groups.get(&group) else { return true };
        if group.standing.leads {
            return !group.holds(self.me, &self.peers, now);
        }
        group.heard.is_none_or(|heard| now.since(heard) >= group.times.election_max)
    }

    /// Whether a majority answers this node, if it leads the group.
    pub(crate) fn holds(&self, group: GroupId, now: Moment) -> bool {
        let group = self.groups.get(&group);
        group.is_none_or(|group| !group.standing.leads || group.holds(self.me, &self.peers, now))
    }

    /// Whether `peer` has left no node heartbeat of this node unanswered for long.
    pub(crate) fn answers(&self, peer: NodeId, now: Moment) -> bool {
        self.peers.get(&peer).and_then(|peer| peer.asked).is_none_or(|asked| now.since(asked) < SILENT + self.far)
            && !self.flaps(peer, now)
    }
}

/// Whether the time `at` is reached. If so, sets `at` to the next multiple of `every`.
fn has_come(at: &mut Moment, every: Duration, now: Moment) -> bool {
    let come = now >= *at;
    if come {
        *at = now.next(every).lazily();
    }
    come
}

impl Peer {
    fn is_late(&self, now: Moment) -> bool {
        self.asked.is_some_and(|asked| now.since(asked) > PROMPT)
    }
}

impl Group {
    fn hear(&mut self, now: Moment) {
        (self.heard, self.waits, self.stood, self.yielded) = (Some(now), now, false, false);
        self.hint = None;
    }

    /// When it stands for election, if it hears of no leader until then.
    fn stands_at(&self, me: NodeId, far: Duration) -> Moment {
        let Times { election_min, election_max, .. } = self.times;
        if self.standing.alone(me) {
            return if self.stood { self.waits + election_min } else { self.waits };
        }
        if let Some(at) = self.stands_on_hint_at(far) {
            return at;
        }
        let trust = if self.heard.is_some() { election_max } else { Duration::ZERO };
        let spread = u64::try_from(election_max.saturating_sub(election_min).as_millis()).unwrap_or(u64::MAX).max(1);
        // An election takes two round trips: nobody stands again, or after somebody else, before it can be over.
        let election = if self.stood || self.yielded { 2 * far } else { Duration::ZERO };
        self.waits + trust + election + election_min + Duration::from_millis(self.draw % spread)
    }

    /// Whether it leads, a majority answers this node, and the replica itself.
    fn holds(&self, me: NodeId, peers: &BTreeMap<NodeId, Peer>, now: Moment) -> bool {
        if self.handed_over_at().is_some() {
            return false;
        }
        let (led, within) = (now.since(self.led_since), self.times.alone());
        if self.standing.alone(me) || led < within {
            return true;
        }
        let answers = |id: &&NodeId| {
            **id == me || peers.get(id).and_then(|peer| peer.answered).is_some_and(|at| now.since(at) < within)
        };
        self.standing.voters.iter().all(|voters| voters.iter().filter(answers).count() > voters.len() / 2)
            && self.unanswered.is_none_or(|sent| now.since(sent) < HANGS)
    }
}

#[cfg(test)]
mod tests;
