//! Carries out orders on stored sessions: first in their shards, and then in the tasks that serve them.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::join_all;
use rookery_base::consensus::BoxFuture;
use rookery_base::ids::{BrokerId, ClientId, GroupId, NodeId, SessionId, SessionName};
use rookery_broker::mqtt::codec::QoS;
use rookery_edge::pauses::{STILL_PAUSED, after_pause, was_paused};
use rookery_shard::{NoteAction, NoteOutcome, SessionChange, ShardLimits, Subscribing, UNREAD};
use rookery_webpubsub::names::topic_of;
use rookery_webpubsub::profile::{Scope, Selection};
use serde::{Deserialize, Serialize};

use super::members::{Command, Member};
use super::notes::{about_notes, unavailable};
use super::orders::{Order, Report, STOPPING, command, permit};
use super::search::{Found, Search, Wanted, confirmed};
use super::{Hubs, fields, properties};

/// Sessions that one command changes. With several groups, it changes that many times fewer.
const CHANGES: usize = 1024;

/// A change of stored sessions. Append-only: nodes of different versions read it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Change {
    Close(String),
    Join(Vec<String>),
    Leave(Option<Vec<String>>),
    /// The orders of concurrent calls may overtake each other, so the permissions are read from the note.
    Permit,
    /// Only the shard makes this change.
    Overflow,
}

fn filters(groups: &[String]) -> Vec<Arc<str>> {
    groups.iter().map(|group| topic_of(group).into()).collect()
}

/// The search for the stored sessions that a REST call is about.
fn search_for(order: &Order) -> Option<Search> {
    let (which, wants) = match order {
        Order::Send(which, packet) if properties::qos_of(packet) > 0 => (which.clone(), Wanted::Queues),
        Order::Close(which, _) | Order::Join(which, _) | Order::Leave(which, _) => (which.clone(), Wanted::Nothing),
        Order::List { scope, after, most } => {
            (Selection::of(scope.clone()), Wanted::Names { after: after.clone(), most: *most })
        }
        Order::Permit { connection, .. } => (Selection::of(Scope::Connection(connection.clone())), Wanted::Notes),
        _ => return None,
    };
    Some(Search { which, wants })
}

impl Hubs {
    /// Carries out the order of a REST call, on connections and on stored sessions. A change runs to the end even if the
    /// HTTP client disconnects. Otherwise a shard could commit the change without the connection being told.
    pub(super) async fn execute_whole(self: &Arc<Self>, broker: BrokerId, order: Order) -> Report {
        if matches!(order, Order::Send(..) | Order::List { .. }) {
            return self.execute(broker, order).await;
        }
        let (hubs, holder) = (self.clone(), self.state().holder(broker));
        let turn = self.orders.changes.take(holder, 1).await;
        let work = self.parts.threads.spawn(async move { (hubs.execute(broker, order).await, turn).0 });
        work.await.unwrap_or_else(|_| Report::failed(STOPPING))
    }

    /// Sessions get new IDs in a move, so an order that overlaps its pause may miss some.
    async fn execute(&self, broker: BrokerId, order: Order) -> Report {
        if let Ok(before) = after_pause(self.parts.state.clone(), broker).await {
            let report = self.search_and_execute(broker, order).await;
            if !was_paused(&before, &self.state(), broker) {
                return report;
            }
        }
        Report::failed(STILL_PAUSED.what)
    }

    async fn search_and_execute(&self, broker: BrokerId, order: Order) -> Report {
        let Some(search) = search_for(&order) else {
            return self.everywhere(broker, order).await;
        };
        let mut report = self.everywhere(broker, Order::WithSearch(Box::new(order.clone()), search.clone())).await;
        let found = match report.is_enough_for(&order) {
            true => Ok(confirmed(&report.shards).into_iter().map(|(shard, found)| (shard, found.to_vec())).collect()),
            false => self.finish_search(broker, &search, &report.shards).await,
        };
        match found {
            Ok(found) if found.values().all(Vec::is_empty) => {}
            Ok(found) => report.add(Box::pin(self.execute_on(broker, order, found)).await),
            Err(why) => report.add(Report::failed(&why.what)),
        }
        report
    }

    async fn execute_on(&self, broker: BrokerId, order: Order, found: BTreeMap<GroupId, Vec<Found>>) -> Report {
        let notes = Vec::from_iter(found.values().flatten().filter_map(|found| found.note.as_deref()));
        let (in_shard, in_task) = match order {
            Order::Send(_, packet) => {
                let names =
                    found.iter().flat_map(|(&shard, all)| all.iter().map(move |it| SessionName { shard, id: it.id }));

                return self.send_to_sessions(broker, names.collect(), packet).await;
            }
            Order::Close(_, reason) => (SessionChange::Close(vec![fields::closed(&reason)]), Change::Close(reason)),
            Order::Join(_, groups) => match self.subscribing(broker, &groups) {
                Some(wanted) => (SessionChange::Subscribe(wanted), Change::Join(groups)),
                None => return Report::default(),
            },
            Order::Leave(_, groups) => {
                (SessionChange::Unsubscribe(groups.as_deref().map(filters)), Change::Leave(groups))
            }
            Order::Permit { permission, group, allow, .. } => {
                let mut profile = notes.first().map(|note| fields::profile_in(note)).unwrap_or_default();
                let trial = permit(&mut profile, permission, group.as_deref(), allow);
                let Some(allow) = allow.filter(|_| trial.failure.is_none()) else { return trial };
                (SessionChange::Edit(fields::grant(permission, group.as_deref(), allow)), Change::Permit)
            }
            _ => {
                let names =
                    notes.iter().map(|note| (note.key.client.to_string(), note.label.as_deref().map(str::to_owned)));
                return Report { found: true, connections: names.collect(), ..Report::default() };
            }
        };
        let groups = if let Change::Join(all) | Change::Leave(Some(all)) = &in_task { all.len().max(1) } else { 1 };
        let mut commands = Vec::new();
        for (shard, all) in &found {
            commands.push(async {
                let mut report = Report::default();
                for some in all.chunks(CHANGES.div_ceil(groups)) {
                    report.add(self.change((*shard, broker), some, &in_shard, &in_task).await);
                }
                report
            });
        }
        join_all(commands).await.into_iter().collect()
    }

    /// The subscriptions for these groups. `None`: the hub was deleted.
    pub(super) fn subscribing(&self, broker: BrokerId, groups: &[String]) -> Option<Subscribing> {
        let state = self.state();
        let (record, shards) = (state.broker(broker)?, state.shards_of_broker(broker));
        let (settings, limits) = ((self.parts.settings)(&state, record), &record.settings.limits);
        let options = if settings.qos() == QoS::AtMostOnce { 0 } else { QoS::AtLeastOnce as u64 | UNREAD };
        let limits = ShardLimits::share(limits.sessions, limits.session_filter_bytes, shards);
        Some(Subscribing { filters: filters(groups), options, most: settings.max_subscriptions, limits })
    }

    /// The shard names the tasks that keep the sessions at the commit. Any later task reads the change from the shard.
    async fn change(
        &self,
        (shard, broker): (GroupId, BrokerId),
        found: &[Found],
        in_shard: &SessionChange,
        in_task: &Change,
    ) -> Report {
        let action = NoteAction::Change(found.iter().map(|found| found.id).collect(), in_shard.clone());
        let outcome = match self.propose_soon(shard, broker, action).await {
            Ok(outcome) => about_notes(outcome),
            Err(why) => return Report::failed(&why.what),
        };
        let Some(NoteOutcome::Changed { sessions, is_over_limit, version }) = outcome else {
            return Report::failed(&unavailable().what);
        };
        let failure = is_over_limit.then(|| "a session has reached a limit of groups or permissions".to_owned());
        let (report, mut kept) =
            (Report { found: !sessions.is_empty(), failure, ..<_>::default() }, BTreeMap::<NodeId, Vec<_>>::new());
        for (id, client, keeper) in sessions {
            if let Some(keeper) = keeper.filter(|keeper| !self.has_ended(keeper.incarnation)) {
                kept.entry(keeper.incarnation.node).or_default().push((client, id));
            }
        }
        let tell =
            |(node, sessions)| async move { self.at(node, broker, &Order::Changed(sessions, in_task.clone())).await };
        let barrier = async {
            let is_known =
                !matches!(in_task, Change::Join(_)) || self.parts.local.node().await_filters(shard, version).await;
            (!is_known).then(|| "not every node has confirmed a new group in time".to_owned())
        };
        let (told, failure) = tokio::join!(join_all(kept.into_iter().map(tell)), barrier);
        told.into_iter().chain([report, Report { failure, ..Report::default() }]).collect()
    }

    /// Tells this node's tasks that their sessions have changed.
    pub(super) async fn tell_tasks(
        &self,
        broker: BrokerId,
        sessions: &[(ClientId, SessionId)],
        change: &Change,
    ) -> Report {
        let member = |(client, id): &(ClientId, SessionId)| {
            self.members.one(broker, client).filter(|it| it.claim.is_some_and(|claim| claim.session.id == *id))
        };
        let members: Vec<_> = sessions.iter().filter_map(member).collect();
        match change {
            Change::Close(reason) => command(members, |reply| Command::Close(reason.clone(), reply)).await,
            Change::Join(groups) => command(members, |reply| Command::Join(groups.clone(), reply)).await,
            Change::Leave(groups) => command(members, |reply| Command::Leave(groups.clone(), reply)).await,
            Change::Overflow => command(members, |_| Command::Overflow).await,
            Change::Permit => {
                join_all(members.into_iter().map(|member| self.reread_permissions(member))).await.into_iter().collect()
            }
        }
    }

    fn reread_permissions(&self, member: Arc<Member>) -> BoxFuture<'_, Report> {
        Box::pin(async move {
            let _turn = member.rereading.lock().await;
            match self.find_note(member.broker, &member.id).await {
                Ok(Some((id, note))) if member.claim.is_some_and(|claim| claim.session.id == id) => {
                    let grants = Box::new(fields::profile_in(&note).grants);
                    command(vec![member.clone()], |reply| Command::Permit(grants.clone(), reply)).await
                }
                Ok(_) => Report::default(),
                Err(why) => Report::failed(&why.what),
            }
        })
    }
}
