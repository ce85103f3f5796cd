//! Finds stored sessions in their shards.
//!
//! A search goes to all nodes together with its order. Each leader answers for its shards, and each follower names its
//! leader. So the order's own round of calls confirms the leaders, and the read is linearizable without another one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use rookery_base::ids::{BrokerId, ClientId, GroupId, NodeId, SessionId};
use rookery_edge::local::Refused;
use rookery_edge::pauses::between_pauses;
use rookery_shard::{Among, Note, Noted};
use rookery_webpubsub::names::topic_of;
use rookery_webpubsub::profile::{Profile, Scope, Selection};
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use super::Hubs;
use super::notes::{PATIENCE, PAUSES, unavailable};
use super::orders::Order;
use super::select::Candidate;
use super::session::{group_in, qos_in};

/// How long a search waits until a new leader has applied the entries of earlier terms.
const CATCH_UP: Duration = Duration::from_secs(1);

/// For each shard, the last term in which this node has led it and has applied all entries of earlier terms.
#[derive(Default)]
pub(super) struct Terms(Mutex<BTreeMap<GroupId, u64>>);

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Search {
    pub which: Selection,
    pub wants: Wanted,
}

/// What a search returns besides the IDs of sessions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Wanted {
    Nothing,
    /// Nothing, and it leaves out sessions that get the group's messages with QoS 0.
    Queues,
    /// Client IDs and users: at `most` so many of each shard, `after` this client ID.
    Names {
        after: String,
        most: usize,
    },
    Notes,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Found {
    pub id: SessionId,
    /// Has what was [`Wanted`].
    pub note: Option<Box<Note>>,
}

/// What one replica answers.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct ShardAnswer {
    shard: GroupId,
    node: NodeId,
    /// The replica's term, and the leader in it.
    follows: (u64, Option<NodeId>),
    /// The sessions, and the voters of whom a majority must follow the same leader. No voters: the read is confirmed.
    read: Option<(Vec<Found>, Vec<NodeId>)>,
}

/// The sessions of each shard for which `answers` have a linearizable read.
pub(super) fn confirmed(answers: &[ShardAnswer]) -> BTreeMap<GroupId, &[Found]> {
    let follows = BTreeMap::from_iter(answers.iter().map(|it| ((it.shard, it.node), it.follows)));
    let reads = answers.iter().filter_map(|answer| {
        let (found, voters) = answer.read.as_ref()?;
        let agree = voters.iter().filter(|voter| follows.get(&(answer.shard, **voter)) == Some(&answer.follows));
        (voters.is_empty() || 2 * agree.count() > voters.len()).then_some((answer.shard, &found[..]))
    });
    reads.collect()
}

/// A copy of a session, so that its shard does not wait for a filter.
struct Copied {
    found: Found,
    client: ClientId,
    user: Option<Arc<str>>,
    filters: Vec<Arc<str>>,
}

impl Candidate for Copied {
    fn id(&self) -> &str {
        &self.client
    }

    fn is_among(&self, which: &Selection) -> bool {
        let groups = self.filters.iter().filter_map(|filter| Some((group_in(filter)?.into_owned(), 0))).collect();
        which.takes(&self.client, &Profile { user: self.user.as_deref().map(str::to_owned), groups, ..<_>::default() })
    }
}

impl Search {
    fn among(&self) -> Among {
        match &self.which.scope {
            Scope::Hub => Among::All,
            Scope::Group(group) => Among::Filter(topic_of(group).into()),
            Scope::User(user) => Among::Label(user.as_str().into()),
            Scope::Connection(id) => Among::Client(id.as_str().into()),
        }
    }

    fn copy(&self, among: &Among, session: Noted<'_>) -> Option<Copied> {
        let Note { key, label, .. } = session.note;
        let note = match (&self.wants, among) {
            (Wanted::Queues, Among::Filter(filter)) if qos_in(session.options(filter)?) == 0 => return None,
            (Wanted::Nothing | Wanted::Queues, _) => None,
            (Wanted::Names { .. }, _) => Some(Note { key: key.clone(), label: label.clone(), ..Note::default() }),
            (Wanted::Notes, _) => Some(session.note.clone()),
        };
        let filters = self.which.filter.iter().flat_map(|_| session.filters().cloned()).collect();
        let found = Found { id: session.id, note: note.map(Box::new) };
        Some(Copied { found, client: key.client.clone(), user: label.clone(), filters })
    }
}

impl Hubs {
    fn shards_for(&self, broker: BrokerId, search: &Search) -> Vec<GroupId> {
        match (&search.which.scope, self.state()) {
            (Scope::Connection(id), state) => vec![state.group_of_client(broker, id)],
            (_, state) => state.shards_of(state.cell_of(broker)).collect(),
        }
    }

    /// The answers of this node's replicas.
    pub(super) async fn search_here(&self, broker: BrokerId, search: &Search) -> Vec<ShardAnswer> {
        let (mut answers, mut unsure, among) = (Vec::new(), Vec::new(), search.among());
        for shard in self.shards_for(broker, search) {
            let status = self.parts.consensus.status(shard);
            if status.leads && (status.joint || self.terms.0.lock().get(&shard) != Some(&status.term)) {
                unsure.push(timeout(CATCH_UP, self.search_replica(shard, broker, search)));
            } else if status.replica {
                let found = if status.leads { self.read(shard, broker, (search, &among)).await } else { None };
                let (follows, read) = ((status.term, status.leader), found.map(|found| (found, status.voters)));
                answers.push(ShardAnswer { shard, node: self.parts.node, follows, read });
            }
        }
        answers.extend(join_all(unsure).await.into_iter().flatten().flatten());
        answers
    }

    /// A linearizable read of this node's replica, which need not lead.
    pub(super) async fn search_replica(
        &self,
        shard: GroupId,
        broker: BrokerId,
        search: &Search,
    ) -> Option<ShardAnswer> {
        let status = Some(self.parts.consensus.status(shard)).filter(|status| status.replica)?;
        self.parts.consensus.linearize(shard).await.ok()?;
        self.terms.0.lock().extend(status.leads.then_some((shard, status.term)));
        let read = Some((self.read(shard, broker, (search, &search.among())).await?, Vec::new()));
        Some(ShardAnswer { shard, node: self.parts.node, follows: (status.term, status.leader), read })
    }

    async fn read(&self, shard: GroupId, broker: BrokerId, (search, among): (&Search, &Among)) -> Option<Vec<Found>> {
        let (after, most) =
            if let Wanted::Names { after, most } = &search.wants { (&**after, *most) } else { ("", usize::MAX) };
        let replica = self.parts.replicas.replica(shard)?;
        let copies = || {
            replica
                .read(|it| it.noted(broker, among, after).take(most).filter_map(|it| search.copy(among, it)).collect())
        };
        Some(self.selector.select(broker, &search.which, copies).await?.into_iter().map(|it| it.found).collect())
    }

    /// The sessions of all shards that have any. Asks again where `answers` are not enough.
    pub(super) async fn finish_search(
        &self,
        broker: BrokerId,
        search: &Search,
        answers: &[ShardAnswer],
    ) -> Result<BTreeMap<GroupId, Vec<Found>>, Refused> {
        let known = confirmed(answers);
        let missing = Vec::from_iter(self.shards_for(broker, search).into_iter().filter(|it| !known.contains_key(it)));
        let more = join_all(missing.iter().map(|shard| self.search_shard(*shard, broker, search)));
        let more = timeout(PATIENCE, more).await.map_err(|_| unavailable())?;
        let all =
            known.into_iter().map(|(shard, found)| (shard, found.to_vec())).chain(missing.iter().copied().zip(more));
        Ok(all.filter(|(_, found)| !found.is_empty()).collect())
    }

    /// Asks a shard's replicas until one answers.
    async fn search_shard(&self, shard: GroupId, broker: BrokerId, search: &Search) -> Vec<Found> {
        if let Ok(Some(ShardAnswer { read: Some((found, _)), .. })) =
            timeout(CATCH_UP, self.search_replica(shard, broker, search)).await
        {
            return found;
        }
        let (order, mut nodes) = (&Order::SearchShard(shard, search.clone()), self.state().replicas(shard).to_vec());
        nodes.extend(self.parts.consensus.status(shard).leader.filter(|leader| !nodes.contains(leader)));
        let insist = |node| async move {
            let mut failures = 0;
            loop {
                if let Some((found, _)) = self.at(node, broker, order).await.shards.pop().and_then(|it| it.read) {
                    return found;
                }
                sleep(PAUSES.fail(&mut failures)).await;
            }
        };
        let first = FuturesUnordered::from_iter(nodes.into_iter().map(insist)).next().await;
        if let Some(found) = first { found } else { std::future::pending().await }
    }

    /// A client's stored session, and its note.
    pub(super) async fn find_note(&self, broker: BrokerId, client: &str) -> Result<Option<(SessionId, Note)>, Refused> {
        let search = Search { which: Selection::of(Scope::Connection(client.to_owned())), wants: Wanted::Notes };
        let found = between_pauses(self.parts.state.clone(), broker, |_| self.finish_search(broker, &search, &[]));
        Ok(found.await??.into_values().flatten().find_map(|found| Some((found.id, *found.note?))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A leader finds one session, whose ID is the term.
    fn answer(node: u64, term: u64, leader: u64) -> ShardAnswer {
        let read = (vec![Found { id: SessionId(term), note: None }], [1, 2, 3].map(NodeId).into());
        let follows = (term, Some(NodeId(leader)));
        ShardAnswer { shard: GroupId(1), node: NodeId(node), follows, read: (node == leader).then_some(read) }
    }

    #[test]
    fn a_leader_counts_only_with_a_majority_of_its_voters_in_its_term() {
        let found = |answers: &[_]| confirmed(answers).get(&GroupId(1)).map(|found| found[0].id.0);
        assert_eq!(found(&[answer(1, 5, 1), answer(2, 5, 1)]), Some(5));
        assert_eq!(found(&[answer(1, 5, 1), answer(4, 5, 1)]), None, "a learner");
        assert_eq!(found(&[answer(1, 5, 1), ShardAnswer { shard: GroupId(2), ..answer(2, 5, 1) }]), None);
        assert_eq!(found(&[answer(1, 5, 1), answer(2, 6, 3)]), None, "the new leader is silent");
        assert_eq!(found(&[answer(3, 6, 3), answer(2, 6, 3), answer(1, 5, 1)]), Some(6));
    }
}
