//! PURE. A node's latest refusals. Each broker has a list for each kind of reason, so a flood displaces only its own kind.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};

use rookery_base::ids::{BrokerId, NamespaceId};
use rookery_shard::worker_api::{REFUSALS_PER_ANSWER, RefusalsWanted, SeenRefusal};

/// Entries in one list. An entry has at most 1.2 KiB.
const ENTRIES: usize = 32;
/// The maximum number of lists. To make room, the namespace with the most lists drops its least recently used one.
const LISTS: usize = 512;

type Key = (Option<NamespaceId>, Option<BrokerId>, String);

#[derive(Debug, Default)]
pub(super) struct Recent(BTreeMap<Key, VecDeque<SeenRefusal>>);

impl Recent {
    pub(super) fn add(&mut self, namespace: Option<NamespaceId>, mut new: SeenRefusal) {
        let list = self.0.entry((namespace, new.broker, new.kind.clone())).or_default();
        let is_same = |it: &SeenRefusal| {
            (&it.client, it.from.ip(), &it.what, &it.why) == (&new.client, new.from.ip(), &new.what, &new.why)
        };
        if let Some(earlier) = list.iter().position(is_same).and_then(|at| list.remove(at)) {
            (new.first, new.times) = (earlier.first, earlier.times + new.times);
        }
        list.truncate(ENTRIES - 1);
        list.push_front(new);
        if self.0.len() > LISTS {
            self.drop_a_list();
        }
    }

    fn drop_a_list(&mut self) {
        let lists = Vec::from_iter(&self.0);
        let largest = lists.chunk_by(|a, b| a.0.0 == b.0.0).max_by_key(|lists| lists.len()).unwrap_or_default();
        if let Some(key) = largest.iter().min_by_key(|(_, list)| list.front().map(|it| it.last)).map(|it| it.0.clone())
        {
            self.0.remove(&key);
        }
    }

    /// The latest first.
    pub(super) fn list(&self, RefusalsWanted { brokers, client, most }: &RefusalsWanted) -> Vec<SeenRefusal> {
        let is_wanted = |it: &&SeenRefusal| {
            let is_among = |brokers: &Vec<BrokerId>| it.broker.is_some_and(|own| brokers.binary_search(&own).is_ok());
            brokers.as_ref().is_none_or(is_among) && (client.is_empty() || it.client == *client)
        };
        let mut found = Vec::from_iter(self.0.values().flatten().filter(is_wanted));
        found.sort_by_key(|it| Reverse(it.last));
        found.into_iter().take(REFUSALS_PER_ANSWER.min(*most)).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use rookery_base::clock::UnixMillis;

    use super::*;

    fn refusal(broker: Option<u128>, kind: &str, client: &str, at: u16) -> SeenRefusal {
        let (from, first) = (([192, 0, 2, 1], at).into(), UnixMillis(at.into()));
        let [client, kind, what, why, detail, advice] = [client, kind, "", "", "", ""].map(str::to_owned);
        SeenRefusal {
            broker: broker.map(BrokerId),
            client,
            from,
            what,
            kind,
            why,
            detail,
            advice,
            times: 1,
            first,
            last: first,
        }
    }

    fn of(recent: &Recent, broker: u128, client: &str) -> Vec<(u64, u64, u64)> {
        let wanted = RefusalsWanted { brokers: Some(vec![BrokerId(broker)]), client: client.into(), most: 100 };
        recent.list(&wanted).iter().map(|it| (it.times, it.first.0, it.last.0)).collect()
    }

    #[test]
    fn repetitions_are_summed_up_and_a_tenant_sees_only_its_own() {
        let mut recent = Recent::default();
        for (at, broker) in (1..).zip([Some(1), Some(2), None, Some(1)]) {
            recent.add(broker.map(NamespaceId), refusal(broker, "rights", "c", at));
        }
        assert_eq!(of(&recent, 1, ""), [(2, 1, 4)]);
        assert_eq!(recent.list(&RefusalsWanted { most: 9, ..RefusalsWanted::default() }).len(), 3);
    }

    #[test]
    fn a_flood_displaces_neither_other_kinds_nor_other_namespaces() {
        let mut recent = Recent::default();
        recent.add(Some(NamespaceId(1)), refusal(Some(1), "rights", "rare", 1));
        for n in 2..1000 {
            recent.add(Some(NamespaceId(1)), refusal(Some(1), "credential", &n.to_string(), n));
            recent.add(Some(NamespaceId(2)), refusal(Some(n.into()), "rights", "c", n));
        }
        assert_eq!(of(&recent, 1, "rare"), [(1, 1, 1)]);
        assert_eq!((of(&recent, 1, "").len(), recent.0.len()), (ENTRIES + 1, LISTS));
    }
}
