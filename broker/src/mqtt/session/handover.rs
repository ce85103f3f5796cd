//! Merges the queues that a session collected at two workers while it moved (R14).

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem;
use std::sync::Arc;

use super::DedupKey;
use super::message::Kept;

/// What tells a recent message from all others. A message that came for a shared subscription is one of its own.
pub(super) type Identity = (u64, Option<Arc<str>>);

pub(super) fn identity(kept: &Kept) -> Identity {
    (kept.message.dedup_key, kept.share.clone())
}

/// Merges two queues of a moved session: that from `there`, its previous worker, and the messages that arrived only
/// `here`. `known` identifies the recent messages of the previous worker, including those already sent to the client.
///
/// A publisher's worker may learn the subscriptions of this worker before those of the previous one. Until it knows
/// both, its messages arrive only here. On each topic, they go before the later messages that arrived at both workers
/// (P7). All other messages that arrived only here go to the end. Positions imply no other order: messages of two
/// workers may interleave.
pub(super) fn merge(there: Vec<Kept>, here: VecDeque<Kept>, known: &BTreeSet<Identity>) -> VecDeque<Kept> {
    let mut only_here: Vec<Option<Kept>> = Vec::new();
    // For each worker and topic: what came only here since the last message that came to both places.
    let mut since_common: BTreeMap<(u64, Box<str>), Vec<usize>> = BTreeMap::new();
    let mut goes_before: BTreeMap<Identity, Vec<usize>> = BTreeMap::new();
    for kept in here {
        let identity = identity(&kept);
        let order = (DedupKey::origin_of(identity.0), kept.message.topic.clone());
        if identity.0 == 0 || !known.contains(&identity) {
            since_common.entry(order).or_default().push(only_here.len());
            only_here.push(Some(kept));
        } else if let Some(earlier) = since_common.get_mut(&order).filter(|earlier| !earlier.is_empty()) {
            goes_before.insert(identity, mem::take(earlier));
        }
    }
    let mut merged = VecDeque::with_capacity(there.len() + only_here.len());
    for kept in there {
        let earlier = goes_before.remove(&identity(&kept)).into_iter().flatten();
        merged.extend(earlier.filter_map(|at| only_here[at].take()));
        merged.push_back(kept);
    }
    merged.extend(only_here.into_iter().flatten());
    merged
}
#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use rookery_base::clock::Moment;

    use super::super::message::Stored;
    use super::*;
    use crate::mqtt::codec::QoS;

    const QOS: QoS = QoS::AtLeastOnce;
    /// A deduplication key of another worker.
    const M: u64 = 1 << 16 | 1;

    fn kept(topic: &str, dedup_key: u64, share: Option<&str>) -> Kept {
        let (properties, payload) = (Bytes::new(), Bytes::new());
        let stored =
            Stored { topic: topic.into(), qos: QOS, retain: false, expiry: None, properties, payload, dedup_key };
        let (ids, share) = (Box::default(), share.map(Arc::from));
        Kept { message: stored.into(), since: Moment::default(), qos: QOS, ids, retain: false, share }
    }

    /// The marks of the merged queue. `there` and `here` are topics with marks; `sent` are marks that were sent from
    /// there before.
    fn merged(sent: &[u64], there: &[(&str, u64)], here: &[(&str, u64)]) -> Vec<u64> {
        let queue = |all: &[(&str, u64)]| {
            all.iter().map(|(topic, dedup_key)| kept(topic, *dedup_key, None)).collect::<Vec<_>>()
        };
        let known = sent
            .iter()
            .chain(there.iter().map(|(_, dedup_key)| dedup_key))
            .map(|dedup_key| (*dedup_key, None))
            .collect();
        merge(queue(there), queue(here).into(), &known).iter().map(|kept| kept.message.dedup_key).collect()
    }

    #[test]
    fn r14_what_came_at_both_places_stands_where_it_did_there() {
        assert_eq!(merged(&[1], &[("t", 3), ("t", 2)], &[("t", 1), ("t", 2), ("t", 3)]), [3, 2]);
        assert_eq!(merged(&[], &[], &[("t", 1), ("t", 2)]), [1, 2]);
        assert_eq!(merged(&[], &[("t", 1)], &[("t", 1), ("t", 2)]), [1, 2]);
    }

    #[test]
    fn p7_what_came_here_alone_stands_before_what_came_later_at_both_places() {
        assert_eq!(
            merged(&[], &[("t", 3), ("t", 4)], &[("t", 1), ("t", 2), ("t", 3), ("t", 4), ("t", 5)]),
            [1, 2, 3, 4, 5]
        );
        // Messages of two workers have no order between them.
        assert_eq!(merged(&[], &[("t", M), ("t", 1)], &[("t", 1), ("t", 2), ("t", M)]), [M, 1, 2]);
        // Messages on two topics have no order between them.
        assert_eq!(merged(&[], &[("t", 3)], &[("u", 1), ("t", 2), ("t", 3)]), [2, 3, 1]);
        assert_eq!(
            merged(&[], &[("t", 7), ("t", 3), ("t", 5)], &[("t", 2), ("t", 3), ("t", 4), ("t", 5)]),
            [7, 2, 3, 4, 5]
        );
    }

    #[test]
    fn what_has_no_mark_or_came_for_another_group_is_no_copy() {
        assert_eq!(merged(&[0], &[("t", 0)], &[("t", 0)]), [0, 0]);
        let there = vec![kept("t", 1, None), kept("t", 1, Some("$share/a/t"))];
        let known = there.iter().map(identity).collect();
        let here = VecDeque::from([kept("t", 1, None), kept("t", 1, Some("$share/b/t"))]);
        let shares: Vec<_> = merge(there, here, &known).iter().map(|kept| kept.share.clone()).collect();
        assert_eq!(shares, [None, Some("$share/a/t".into()), Some("$share/b/t".into())]);
    }
}
