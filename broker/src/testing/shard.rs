//! Stands in for the drivers between one worker and one shard. The shard's state machine and its dispatchers are the real
//! ones. Every command is committed at once, and the messages are stored in a map.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rookery_base::clock::{Moment, UnixMillis};
use rookery_base::consensus::Replicated;
use rookery_base::ids::{BrokerId, Epoch, Incarnation, LogIndex, Nonce, QueueId, Sequence, WillName, WorkerId};
use rookery_base::level::Level;
use rookery_shard::dispatch::Dispatchers;
use rookery_shard::worker_api::{
    ClaimEvent, ClaimRequest, FeedEvent, FeedOrder, FiringWill, Holder, Home, InterestChange, Keep, Leave, Need,
    QueueReport, QueueReports, ReportedMessages, SavedSession, SessionGrant, Stretch, SubscriptionChanges,
};
use rookery_shard::{
    Append, AppendHead, BackupEntry, BrokerFill, ClaimKey, Command, Cursor, Demand, Effect as ShardEffect, Import,
    Machine, News, Numbered, Observer, Outcome, Proposal, QueueLimits, QueueSize, Queued, QueuedFilters, Refusal,
    ShardState, ShardView, StoredMessage, Trim, Will,
};
use rookery_storage::messages::{Key, Message, Positions};
use rookery_storage::retained::Time;

use super::{BROKER, OneShard, SHARD};
use crate::core::{Batch, Effect, Settings};
use crate::migrate::{BadSession, import_parts};

/// The number of the worker's link to the shard's leader.
const LINK: u64 = 1;

/// A shard with a single replica.
pub struct Shard {
    /// The limits of each queue.
    pub limits: QueueLimits,
    /// How full the broker's queues are said to be.
    pub fill: BrokerFill,
    machine: Machine<Leader>,
    index: LogIndex,
    node: Node,
}

/// What the shard tells the worker.
pub(super) enum Event {
    Claim(ClaimEvent),
    Feed(FeedEvent),
    Will { token: u64, broker: BrokerId, will: FiringWill },
}

/// What a shard's leader has beside the replicated state.
#[derive(Default)]
struct Leader {
    messages: BTreeMap<Key, Message>,
    dispatchers: Dispatchers,
    view: ShardView,
    effects: Vec<ShardEffect>,
    dropped: Vec<(BrokerId, QueueReports)>,
}

/// What is lost with the worker's node.
#[derive(Default)]
struct Node {
    incarnation: Incarnation,
    last_proposal: Sequence,
    next_item: u64,
    claims: BTreeMap<Nonce, ClaimKey>,
    readers: BTreeMap<Nonce, Reading>,
    /// The filters that the worker was told.
    filters: Option<QueuedFilters>,
    /// The wills that the worker was given, by the epochs of their connections. These also serve as tokens.
    wills: BTreeMap<Epoch, ClaimKey>,
    /// The wills that the worker gets again after the next tick.
    refused_wills: BTreeSet<Epoch>,
    events: VecDeque<Event>,
}

/// A connection that reads its session's queue.
struct Reading {
    queue: QueueId,
    wants: Positions,
    credit: i64,
}

impl Observer for Leader {
    fn applied(&mut self, _: LogIndex, view: ShardView, effects: Vec<ShardEffect>) {
        self.view = view;
        self.effects.extend(effects);
    }

    fn queued(&mut self, queued: &Queued, _: &ShardState) {
        for (body, places) in queued.by_body() {
            let body = Bytes::copy_from_slice(body);
            for &(key, tag) in places {
                self.messages.insert(key, Message { tag, body: body.clone() });
                self.dispatchers.touch(key.queue);
            }
        }
    }

    fn changed(&mut self, news: News) {
        self.dispatchers.changed(news.shared);
        self.dropped.extend(news.dropped);
    }

    fn finished(&mut self, _: u64) {}
}

impl Leader {
    /// Up to `most` consecutive messages.
    fn read(&self, from: Key, most: u64) -> Vec<Message> {
        (0..most).map_while(|offset| self.messages.get(&from.plus(offset)).cloned()).collect()
    }
}

impl Shard {
    pub(super) fn new(incarnation: Incarnation) -> Self {
        let settings = Settings::default();
        let most = QueueSize { messages: settings.queue_messages as u64, bytes: settings.queue_bytes as u64 };
        let mut shard = Self {
            limits: QueueLimits { most, ..QueueLimits::default() },
            fill: BrokerFill::Room,
            machine: Machine::new(Leader::default(), 7),
            index: LogIndex::default(),
            node: Node { incarnation, ..Node::default() },
        };
        shard.commit(&Command::Level { to: Level::LATEST }.encode());
        shard
    }

    /// The replicated state.
    pub fn state(&self) -> &ShardState {
        self.machine.state()
    }

    /// Commits a command, as the leader's chores or an administrator would.
    pub fn apply(&mut self, command: &Command) -> Outcome {
        self.commit(&command.encode())
    }

    /// The messages in a queue.
    pub fn messages(&mut self, queue: QueueId) -> Vec<StoredMessage> {
        let (state, leader) = self.machine.parts();
        let positions = state.queue(queue).into_iter().flat_map(|it| it.waiting().ranges()).cloned().flatten();
        let stored = |position| {
            let Message { tag, body } = leader.messages[&Key { queue, position }].clone();
            StoredMessage { position, tag, body }
        };
        positions.map(stored).collect()
    }

    /// The shard of a new cluster, restored from a backup of this one. Its worker's node is `incarnation`.
    pub(super) fn restored(&mut self, incarnation: Incarnation) -> Self {
        let mut entries = Vec::new();
        let mut next = Some(Cursor::START);
        while let Some(from) = next {
            let part = self.state().copy(from);
            entries.extend(part.entries);
            next = part.next;
        }
        let mut from = Key::default();
        while let Some(span) = self.state().next_span(from) {
            let queue = span.from.queue;
            entries.push(BackupEntry::Messages { key: span.owner, queue, messages: self.messages(queue) });
            from = Key { queue, position: u64::MAX };
        }
        let entries = self.state().with_attempts(entries);
        let mut new = Self { limits: self.limits, fill: self.fill, ..Self::new(incarnation) };
        let home = Home { incarnation: Incarnation::default(), worker: WorkerId(0) };
        new.apply(&Command::Restore { home, entries });
        new
    }

    /// Gives `client` a session without subscriptions, from a `state` that 0.1.0 saved `away` before `now`.
    ///
    /// # Errors
    /// The state is damaged.
    pub fn import(&mut self, client: &str, state: Bytes, now: UnixMillis, away: Duration) -> Result<(), BadSession> {
        let key = ClaimKey { broker: BROKER, client: client.into() };
        let nonce = Nonce(u64::MAX);
        let heard = self.leader().view.epoch;
        let claim =
            Proposal::Claim { key: key.clone(), nonce, clean_start: true, session_expiry: u32::MAX, heard, will: None };
        let Outcome::GrantedSession { epoch, session } = self.propose(claim) else { panic!("{client} is connected") };
        let home = Home { incarnation: self.node.incarnation, worker: WorkerId(0) };
        let leave = Leave { keep: Some(Keep { expiry: Some(u32::MAX), home: Some(home) }), fire_will: false };
        self.propose(Proposal::Release { key, nonce, epoch, leave });

        let saved = SavedSession {
            broker: BROKER,
            client: client.into(),
            session: session.id,
            worker: home.worker,
            subscriptions: Vec::new(),
            state,
        };
        for import in Import::all(home.incarnation, home.incarnation, import_parts(&saved, now, away)?) {
            self.commit(&Command::Import(import).encode());
        }
        Ok(())
    }

    /// Ends the worker's incarnation. Returns that of the node that takes its place.
    pub(super) fn fail_over(&mut self) -> Incarnation {
        let ended = self.node.incarnation;
        self.node = Node { incarnation: ended, ..Node::default() };
        self.node.incarnation.node.0 += 1;
        self.leader().dispatchers.end_link(LINK);
        self.commit(&Command::Expire { incarnation: ended }.encode());
        self.node.incarnation
    }

    /// Ends expired sessions and unused shared queues, removes expired messages, and fires the wills that are due.
    pub(super) fn tick(&mut self, now: Moment, wall: UnixMillis) {
        let refused = mem::take(&mut self.node.refused_wills);
        self.node.wills.retain(|epoch, _| !refused.contains(epoch));
        self.leader().dispatchers.tick();
        let timers_set = self.leader().view.timers_set;
        self.commit(
            &Command::TickAfter { by: self.node.incarnation, millis: now.0.as_millis() as u64, timers_set }.encode(),
        );

        let (state, leader) = self.machine.parts();
        let mut trims = Vec::new();
        for (queue, oldest) in state.due_queues(wall) {
            let messages = leader.read(Key { queue, position: oldest.start }, oldest.end - oldest.start);
            let mut trim = Trim::new(queue, oldest.start);
            trim.look_at(&messages, state.lifetime(queue), wall);
            trims.push(trim);
        }
        let mut commands = vec![Command::Trim(trims)];
        for share in state.shared_queues().keys().filter(|share| !leader.dispatchers.has_members(share)) {
            commands.push(Command::EndShared(share.clone()));
        }
        for command in commands {
            self.commit(&command.encode());
        }
    }

    /// Takes the orders of readers and consumers out of `effects`. They need no commit and get no answer.
    pub(super) fn take_orders(&mut self, effects: &mut Vec<Effect>) {
        effects.retain(|effect| {
            match effect {
                Effect::Feed { nonce, reader, order: FeedOrder::Open { wants, credit }, .. } => {
                    self.node
                        .readers
                        .insert(*nonce, Reading { queue: reader.queue, wants: wants.clone(), credit: *credit });
                }
                Effect::Feed { nonce, order: FeedOrder::Credit(more), .. } => {
                    self.node.readers.get_mut(nonce).expect("credit for an open feed").credit += i64::from(*more);
                }
                Effect::Feed { nonce, order: FeedOrder::Close, .. } => _ = self.node.readers.remove(nonce),
                Effect::Consume { consumer, order, .. } => {
                    self.leader().dispatchers.on_order((LINK, *consumer), (**order).clone())
                }
                _ => return true,
            }
            false
        });
    }

    /// Performs an effect. Returns it if it is not for the shard.
    pub(super) fn perform(&mut self, wall: UnixMillis, effect: Effect) -> Option<Effect> {
        match effect {
            Effect::Claim(request) => self.claim(request),
            Effect::Abandon { broker, client, nonce } => {
                self.propose(Proposal::Abandon { key: ClaimKey { broker, client }, nonce });
            }
            Effect::Release { broker, client, epoch, nonce, leave, .. } => {
                self.propose(Proposal::Release { key: ClaimKey { broker, client }, nonce, epoch, leave });
            }
            Effect::Persist(changes) => self.persist(changes),
            Effect::Recall { broker, client, nonce } => self.recall(&ClaimKey { broker, client }, nonce),
            Effect::Progress { nonce, epoch, progress } => {
                let key = self.node.claims[&nonce].clone();
                let stored = self.propose(Proposal::Progress { key, nonce, epoch, progress }) == Outcome::Done;
                self.tell(ClaimEvent::Progressed { nonce, stored });
            }
            Effect::Send { to: Holder::Shard(SHARD), batch } => self.append(wall, &batch),
            Effect::ReadDropped { broker, reports, .. } => self.read_dropped(broker, reports),
            Effect::TimeWill { token, time } => {
                let key = self.node.wills.remove(&Epoch(token))?;
                self.propose(Proposal::WillTimed { key, epoch: Epoch(token), time: time.0 });
            }
            Effect::WillPublished { token } => {
                let key = self.node.wills.remove(&Epoch(token))?;
                self.propose(Proposal::WillPublished { key, epoch: Epoch(token) });
            }
            Effect::WillRefused { token } => _ = self.node.refused_wills.insert(Epoch(token)),
            other => return Some(other),
        }
        None
    }

    /// The next event for the worker. `None` if the shard has nothing more to do.
    pub(super) fn next_event(&mut self, wall: UnixMillis) -> Option<Event> {
        self.leader().dispatchers.set_time(wall);
        if self.node.events.is_empty() {
            self.feed_readers();
            self.dispatch();
        }
        self.node.events.pop_front()
    }

    fn leader(&mut self) -> &mut Leader {
        self.machine.parts().1
    }

    fn tell(&mut self, event: ClaimEvent) {
        self.node.events.push_back(Event::Claim(event));
    }

    fn propose(&mut self, what: Proposal) -> Outcome {
        self.node.last_proposal = self.node.last_proposal.next();
        let numbered = Numbered { incarnation: self.node.incarnation, number: self.node.last_proposal, what };
        self.commit(&Command::Numbered(numbered).encode())
    }

    fn commit(&mut self, command: &[u8]) -> Outcome {
        self.index.0 += 1;
        let outcome = self.machine.apply(self.index, command).expect("the shard knows the command");
        self.machine.applied(self.index);
        self.announce_filters();
        self.fire_wills();
        for effect in mem::take(&mut self.leader().effects) {
            match effect {
                ShardEffect::Revoke { key: ClaimKey { broker, client }, holder, epoch } => {
                    self.tell(ClaimEvent::Revoked { broker, client, nonce: holder.nonce, epoch });
                }
                ShardEffect::Grant { key, to, epoch, session } => self.grant(key, to.nonce, epoch, session),
                ShardEffect::Refuse { key, to, why } => self.refuse(key, to.nonce, why),
            }
        }
        for (broker, reports) in mem::take(&mut self.leader().dropped) {
            self.report(broker, reports);
        }
        Outcome::decode(&outcome).expect("the shard's own encoding")
    }

    fn announce_filters(&mut self) {
        let filters = self.leader().view.filters.clone().expect("the shard has queues");
        let known = self.node.filters.replace(filters.clone());
        if known.as_ref().is_some_and(|known| known.version == filters.version) {
            return;
        }
        let mut changes = Vec::new();
        for ((broker, filter, demand), is_added) in filters.changes_since(&known.unwrap_or_default()) {
            let holder = match demand {
                Demand::Queue => Holder::Shard(SHARD),
                Demand::Refuse => Holder::FullQueues(SHARD),
                Demand::Pace => Holder::SlowQueues(SHARD),
                Demand::Fanout(queues) => Holder::Fanout(SHARD, queues),
            };
            changes.push(if is_added {
                InterestChange::Add { holder, broker, filter, need: Need::Acceptance }
            } else {
                InterestChange::Remove { holder, broker, filter }
            });
        }
        self.node.events.push_back(Event::Feed(OneShard::filters(changes)));
    }

    fn fire_wills(&mut self) {
        let view = &self.machine.parts().1.view;
        for (id @ (key, epoch), message) in &view.firing {
            if self.node.wills.insert(*epoch, key.clone()).is_none() {
                let will = FiringWill {
                    name: WillName { shard: SHARD, epoch: *epoch },
                    client: key.client.clone(),
                    time: view.will_times.get(id).copied().map(Time),
                    message: message.clone(),
                };
                self.node.events.push_back(Event::Will { token: epoch.0, broker: key.broker, will });
            }
        }
    }

    fn claim(&mut self, request: ClaimRequest) {
        let ClaimRequest { broker, client, nonce, clean_start, session_expiry, will, watched, ownership, .. } = request;
        let key = ClaimKey { broker, client };
        self.node.claims.insert(nonce, key.clone());
        let will = will.map(|will| Will { message: will.message, delay: will.delay });
        let heard = self.leader().view.epoch;
        let claim = match (key.clone(), will, watched) {
            (key, Some(will), connection) if !request.may_add_will => Proposal::ClaimReplacingWill {
                key,
                nonce,
                clean_start,
                session_expiry,
                heard,
                will,
                connection,
                ownership,
            },
            (key, will, connection) => {
                Proposal::OwnedClaim { key, nonce, clean_start, session_expiry, heard, will, connection, ownership }
            }
        };
        match self.propose(claim) {
            Outcome::Granted { epoch, .. } => self.grant(key, nonce, epoch, None),
            Outcome::GrantedSession { epoch, session } | Outcome::GrantedResumed { epoch, session, .. } => {
                self.grant(key, nonce, epoch, Some(session))
            }
            Outcome::Refused(why) => self.refuse(key, nonce, why),
            Outcome::Waiting { .. } => {}
            other => panic!("a claim was answered by {other:?}"),
        }
    }

    fn grant(&mut self, key: ClaimKey, nonce: Nonce, epoch: Epoch, session: Option<SessionGrant>) {
        self.tell(ClaimEvent::Granted { broker: key.broker, client: key.client, nonce, epoch, session });
    }

    fn refuse(&mut self, key: ClaimKey, nonce: Nonce, why: Refusal) {
        self.tell(ClaimEvent::Refused { broker: key.broker, client: key.client, nonce, why: why.into() });
    }

    fn persist(&mut self, changes: SubscriptionChanges) {
        let SubscriptionChanges { broker, client, epoch, nonce, token, changes, shares, owner, rights } = changes;
        let key = ClaimKey { broker, client };
        let mut proposals =
            Vec::from_iter(rights.map(|rights| Proposal::Restrict { key: key.clone(), nonce, epoch, rights }));
        proposals.push(Proposal::Subscribe { key, nonce, epoch, changes });
        for (filter, membership) in shares {
            proposals.push(Proposal::share(ClaimKey { broker, client: filter }, membership, owner));
        }
        let stored = proposals
            .into_iter()
            .all(|proposal| matches!(self.propose(proposal), Outcome::Done | Outcome::Subscribed { .. }));
        self.tell(ClaimEvent::Persisted { nonce, token, stored });
    }

    fn recall(&mut self, key: &ClaimKey, nonce: Nonce) {
        let mut subscriptions = Vec::new();
        let event = loop {
            let after = subscriptions.last().map(|(filter, _)| Arc::clone(filter));
            match self.propose(Proposal::Recall { key: key.clone(), nonce, after }) {
                Outcome::Subscriptions { subscriptions: page, more: true } => subscriptions.extend(page),
                Outcome::Resumed(last) => {
                    subscriptions.extend(last.subscriptions);
                    break ClaimEvent::Resumed { nonce, subscriptions, queue: last.queue.into(), is_announced: true };
                }
                _ => break ClaimEvent::Recalled { nonce, subscriptions: None },
            }
        };
        self.tell(event);
    }

    fn append(&mut self, at: UnixMillis, batch: &Batch) {
        let first = self.node.next_item;
        let end = first + batch.runs.iter().map(|run| u64::from(run.count)).sum::<u64>();
        let head =
            AppendHead { incarnation: self.node.incarnation, worker: WorkerId(0), first, at, ..AppendHead::default() };
        let command = Append::join(&head, &Vec::from_iter(&batch.runs), |_| (self.limits, self.fill));
        // One entry takes only so many items.
        while self.node.next_item < end {
            match self.commit(&command) {
                Outcome::Appended { next } if next > self.node.next_item => self.node.next_item = next,
                other => panic!("an append was answered by {other:?}"),
            }
        }
        self.node.events.push_back(Event::Feed(FeedEvent::Appended { shard: SHARD, through: batch.seq }));
    }

    fn report(&mut self, broker: BrokerId, reports: QueueReports) {
        self.node.events.push_back(Event::Feed(FeedEvent::Reports {
            shard: SHARD,
            broker,
            reports,
            unread: Arc::default(),
        }));
    }

    fn read_dropped(&mut self, broker: BrokerId, wanted: Vec<QueueReport>) {
        let mut reports = QueueReports::default();
        for QueueReport { owner, fate, messages } in wanted {
            let ReportedMessages::Stored(queue, positions) = messages else { continue };
            for message in self.leader().read(Key { queue, position: positions.start }, positions.end - positions.start)
            {
                reports.keep(QueueReport {
                    owner: owner.clone(),
                    fate,
                    messages: ReportedMessages::Body(message.body),
                });
            }
        }
        self.report(broker, reports);
    }

    fn feed_readers(&mut self) {
        let (_, leader) = self.machine.parts();
        let mut stretches = Vec::new();
        for (nonce, reading) in &mut self.node.readers {
            while reading.credit > 0
                && let Some(position) = reading.wants.ranges().first().map(|range| range.start)
                && let Some(message) = leader.messages.get(&Key { queue: reading.queue, position })
            {
                reading.wants.remove_before(position + 1);
                reading.credit -= Stretch::cost_of(&message.body) as i64;
                stretches
                    .push((*nonce, Stretch { first: position, messages: vec![(message.tag, message.body.clone())] }));
            }
        }
        if !stretches.is_empty() {
            self.node.events.push_back(Event::Feed(FeedEvent::Messages(stretches)));
        }
    }

    fn dispatch(&mut self) {
        while self.leader().dispatchers.are_due() {
            let (state, leader) = self.machine.parts();
            let mut jobs = Vec::new();
            for share in leader.dispatchers.take_due() {
                if let Some((queue, wanted)) = leader.dispatchers.look_at(&share, state) {
                    let keys = wanted.ranges().iter().cloned().flatten().map(|position| Key { queue, position });
                    let messages = keys.map(|key| (key, leader.messages[&key].clone())).collect();
                    jobs.extend(leader.dispatchers.dispatch(share, state, messages));
                }
            }
            for member in leader.dispatchers.replays.take_due() {
                if let Some((from, most)) = leader.dispatchers.replays.look_at(member, state) {
                    let messages = leader.read(from, most.messages as u64);
                    jobs.extend(leader.dispatchers.replays.dispatch(member, from, messages));
                }
            }
            if !jobs.is_empty() {
                let jobs = jobs.into_iter().map(|((_, consumer), job)| (consumer, job)).collect();
                self.node.events.push_back(Event::Feed(FeedEvent::Jobs(jobs)));
            }
            leader.dispatchers.take_confirmed();
            if let Some(command) = leader.dispatchers.take_settlements(true) {
                self.commit(&command.encode());
                self.leader().dispatchers.settled(true);
            }
        }
    }
}
