//! Which member of a shared subscription gets a message (MQTT 5.0 §4.8.2).

use std::cmp::Reverse;

use serde::{Deserialize, Serialize};

/// How a broker chooses the member of a shared subscription that gets a message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum ShareStrategy {
    /// A member that can take the message now, and of those the least busy one. Among equals, members on the
    /// publisher's node come first, in turns.
    #[default]
    Local,
    /// All members in turns. Members behind another worker, or on another node, count as one.
    RoundRobin,
    /// All messages of a publisher go to the same member, unless this member cannot take them.
    HashClient,
    /// All messages on a topic go to the same member, unless this member cannot take them.
    HashTopic,
}

impl ShareStrategy {
    /// The strategy's number in messages between nodes.
    pub const fn code(self) -> u8 {
        match self {
            Self::Local => 0,
            Self::RoundRobin => 1,
            Self::HashClient => 2,
            Self::HashTopic => 3,
        }
    }

    /// The strategy with this number. An unknown one counts as [`ShareStrategy::Local`], so that some member gets the
    /// message.
    pub const fn from_code(code: u8) -> Self {
        match code {
            1 => Self::RoundRobin,
            2 => Self::HashClient,
            3 => Self::HashTopic,
            _ => Self::Local,
        }
    }
}

/// How far a candidate is from the worker that chooses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Locality {
    /// A member at this worker.
    Worker,
    /// Another worker of this node that has members.
    Node,
    /// Another node that has members.
    Cluster,
}

/// What would happen to a message that a candidate gets now.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Readiness {
    /// It would be sent at once: a member has room for it, or there is credit towards the other worker or node.
    Open,
    /// It would wait in a queue that has room.
    Waiting,
    /// Its broker has used up its share of the queue. The publisher would have to pause.
    Crowded,
    /// It would wait for its client to reconnect.
    Offline,
    /// It would be dropped.
    WouldDrop,
}

/// A member, or another worker or node with members, that could get a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Candidate<T> {
    /// The caller's name for it.
    pub who: T,
    /// How far away it is.
    pub locality: Locality,
    /// What would happen to the message.
    pub readiness: Readiness,
    /// Number of messages it has not finished, as far as the choosing worker knows.
    pub load: u32,
    /// Hashes of its node, worker (0 for another node) and client (0 unless it is a member), made with [`mix`]. They
    /// are the same on every node, so all workers that choose by hash agree.
    pub names: [u64; 3],
}

/// The broker's strategy and its input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Choice {
    /// The strategy.
    pub strategy: ShareStrategy,
    /// The hash of the publisher or the topic.
    pub key: u64,
}

/// The criteria for a choice, the most important first. The lowest rank wins.
type Rank = (u8, u32, u32);

/// The best of `candidates`, which the caller gives in the order of their turns.
///
/// Candidates within `scope` come first. A worker that chooses on behalf of its node takes one outside only if the node
/// has no member left. With [`ShareStrategy::Local`] and `relays` it does so, too, if no member on its node can take
/// the message at once.
///
/// `turn` is a counter. By it, round robin alternates between the worker's own `members` and the `others`.
pub fn choose<T: Copy>(
    choice: Choice,
    (scope, relays): (Locality, bool),
    (members, others, turn): (usize, usize, usize),
    candidates: impl Iterator<Item = Candidate<T>>,
) -> Option<T> {
    let own_turn = turn.checked_rem(members + others).is_none_or(|turn| turn < members);
    let rank = |candidate: &Candidate<T>, outside: bool| match choice.strategy {
        ShareStrategy::Local => least_busy(candidate, outside),
        ShareStrategy::RoundRobin => (in_turn(candidate.locality, candidate.readiness, own_turn), 0, 0),
        ShareStrategy::HashClient | ShareStrategy::HashTopic => match candidate.readiness {
            Readiness::WouldDrop => (2, 0, 0),
            Readiness::Offline => (1, 0, 0),
            _ => (0, 0, 0),
        },
    };
    let hashed = matches!(choice.strategy, ShareStrategy::HashClient | ShareStrategy::HashTopic);
    let relays = relays && choice.strategy == ShareStrategy::Local;
    let mut best: Option<(bool, Rank, Reverse<[u64; 3]>, T)> = None;
    for candidate in candidates {
        let score = if hashed {
            candidate.names.map(|name| if name == 0 { 0 } else { mix(name ^ choice.key) })
        } else {
            [0; 3]
        };
        let outside = candidate.locality > scope;
        let barred = outside && !(relays && candidate.readiness == Readiness::Open);
        let order = (barred, rank(&candidate, outside), Reverse(score));
        if best.as_ref().is_none_or(|(outside, rank, score, _)| order < (*outside, *rank, *score)) {
            best = Some((order.0, order.1, order.2, candidate.who));
        }
        if !hashed && (order.0, order.1) == (false, (0, 0, 0)) {
            break;
        }
    }
    best.map(|(.., who)| who)
}

/// Ranks candidates that can take the message at once by load, and the rest by distance.
fn least_busy<T>(candidate: &Candidate<T>, outside: bool) -> Rank {
    let &Candidate { locality, readiness, load, .. } = candidate;
    match readiness {
        Readiness::Open => (u8::from(outside), load, u32::from(locality == Locality::Cluster)),
        _ => (1 + readiness as u8, locality as u32, load),
    }
}

fn in_turn(locality: Locality, readiness: Readiness, own_turn: bool) -> u8 {
    let others = u8::from((locality == Locality::Worker) != own_turn);
    match readiness {
        Readiness::Open => others,
        Readiness::Waiting => 2 + others,
        Readiness::Crowded => 4,
        Readiness::Offline => 5,
        Readiness::WouldDrop => 6,
    }
}

/// Spreads `x` over all 64 bits, the same way on every node. There is no secret in it: do not use it for hash tables
/// whose keys are chosen by clients.
pub const fn mix(x: u64) -> u64 {
    let x = x.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    x ^ (x >> 31)
}

/// The rank of `candidate` for `key`. If the same rank is always chosen, only the keys of a candidate move when it comes
/// or goes (rendezvous hashing). Nodes of all versions must get the same ranks.
pub fn rendezvous(candidate: u64, key: u64) -> u64 {
    mix(mix(candidate) ^ key)
}

/// Hash of a text, the same on every node, never 0.
pub fn name_hash(text: &str) -> u64 {
    let bytes = text
        .bytes()
        .fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3));
    mix(bytes) | 1
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn at(who: u32, locality: Locality, readiness: Readiness) -> Candidate<u32> {
        Candidate { who, locality, readiness, load: 0, names: [1, 1, u64::from(who) + 1] }
    }

    fn pick(strategy: ShareStrategy, scope: Locality, turn: usize, candidates: &[Candidate<u32>]) -> Option<u32> {
        let members = candidates.iter().filter(|c| c.locality == Locality::Worker).count();
        let counts = (members, candidates.len() - members, turn);
        choose(Choice { strategy, key: 7 }, (scope, false), counts, candidates.iter().copied())
    }

    #[test]
    fn who_takes_it_now_comes_first_and_the_nearest_of_those_where_it_waits() {
        use Locality::{Cluster, Node, Worker};
        use Readiness::{Crowded, Open, Waiting, WouldDrop};
        let local = |candidates: &[Candidate<u32>]| pick(ShareStrategy::Local, Cluster, 0, candidates);
        assert_eq!(
            local(&[at(1, Cluster, Open), at(2, Node, Open), at(3, Worker, Open)]),
            Some(2),
            "the caller lists it first"
        );
        assert_eq!(local(&[at(1, Cluster, Open), at(2, Node, Open), at(3, Worker, Waiting)]), Some(2));
        assert_eq!(local(&[at(1, Cluster, Open), at(2, Node, Crowded), at(3, Worker, Waiting)]), Some(1));
        assert_eq!(local(&[at(1, Cluster, Waiting), at(2, Node, Waiting), at(3, Worker, Waiting)]), Some(3));
        assert_eq!(local(&[at(1, Cluster, Open), at(2, Node, Crowded), at(3, Worker, WouldDrop)]), Some(1));
        assert_eq!(local(&[at(1, Cluster, Crowded), at(3, Worker, WouldDrop)]), Some(1));
        assert_eq!(local(&[at(1, Cluster, WouldDrop), at(3, Worker, WouldDrop)]), Some(3));
        assert_eq!(local(&[]), None);
    }

    #[test]
    fn of_those_who_take_it_now_it_goes_to_who_has_the_least_to_do() {
        use Locality::{Cluster, Node, Worker};
        let busy = |who, locality, load| Candidate { load, ..at(who, locality, Readiness::Open) };
        let local = |candidates: &[Candidate<u32>]| pick(ShareStrategy::Local, Cluster, 0, candidates);
        assert_eq!(local(&[busy(1, Worker, 2), busy(2, Node, 1), busy(3, Cluster, 1)]), Some(2));
        assert_eq!(local(&[busy(1, Worker, 2), busy(2, Node, 2), busy(3, Cluster, 1)]), Some(3));
        assert_eq!(local(&[busy(1, Cluster, 0), busy(2, Worker, 0)]), Some(2));
    }

    #[test]
    fn a_node_without_a_member_that_takes_it_now_relays_it_once() {
        let all = [at(1, Locality::Cluster, Readiness::Open), at(2, Locality::Worker, Readiness::Waiting)];
        let choice = Choice { strategy: ShareStrategy::Local, key: 0 };
        let pick = |relays| choose(choice, (Locality::Node, relays), (1, 1, 0), all.into_iter());
        assert_eq!((pick(true), pick(false)), (Some(1), Some(2)));
    }

    #[test]
    fn who_chooses_for_its_node_looks_further_only_when_nobody_is_there() {
        use Locality::{Cluster, Node, Worker};
        use Readiness::{Open, WouldDrop};
        for strategy in [ShareStrategy::Local, ShareStrategy::RoundRobin, ShareStrategy::HashClient] {
            for turn in 0..3 {
                let all = [at(1, Cluster, Open), at(2, Node, Open), at(3, Worker, WouldDrop)];
                assert_eq!(pick(strategy, Worker, turn, &all), Some(3), "{strategy:?}");
                assert_eq!(pick(strategy, Node, turn, &all), Some(2), "{strategy:?}");
                assert_eq!(pick(strategy, Worker, turn, &all[..1]), Some(1), "{strategy:?}");
            }
        }
    }

    #[test]
    fn round_robin_gives_each_of_the_places_its_turn() {
        use Readiness::Open;
        let all = [at(1, Locality::Worker, Open), at(2, Locality::Cluster, Open), at(3, Locality::Node, Open)];
        let got: Vec<_> =
            (0..3).filter_map(|turn| pick(ShareStrategy::RoundRobin, Locality::Cluster, turn, &all)).collect();
        assert_eq!(got, [1, 2, 2], "the order among the others is the caller's");
    }

    proptest! {
        #[test]
        fn a_hash_moves_only_what_the_leaver_had(keys in proptest::collection::vec(any::<u64>(), 100), n in 2u32..9) {
            let all: Vec<_> = (0..n).map(|who| at(who, Locality::Worker, Readiness::Open)).collect();
            for key in keys {
                let choice = Choice { strategy: ShareStrategy::HashTopic, key };
                let all_of_it = (Locality::Cluster, false);
                let with = choose(choice, all_of_it, (all.len(), 0, 0), all.iter().copied());
                let without = choose(choice, all_of_it, (all.len() - 1, 0, 0), all[1..].iter().copied());
                prop_assert!(with == without || with == Some(0));
            }
        }
    }
}
