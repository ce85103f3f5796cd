//! Performs the steps of a program as clients and an operator would, and tells the [`Ledger`] what they see.

use std::collections::BTreeSet;
use std::num::{NonZeroU16, NonZeroU32};

use rookery_base::limits::WhenFull;
use rookery_base::topics::{NamedQueue, ShareStrategy, TopicRules, Variables};
use rookery_shard::{BrokerFill, BrokerTerms, Command};

use super::ledger::{EXPIRY, Excuses, LOWERED_AGE, Ledger, Sent};
use super::program::{CLIENTS, Kind, Post, Setup, Step, TOPICS, Terms};
use super::store::Store;
use crate::core::tests::jobs::{delivery_of, jobs_queue};
use crate::core::tests::limits_of_queues::{link_connect, over_link};
use crate::core::tests::*;
use crate::mqtt::codec::Will;

const V5: Version = Version::V5;
/// The client that takes whatever is left at the end.
const LAST_WORKER: usize = CLIENTS;

#[derive(Default)]
struct Client {
    conn: Option<ConnKey>,
    terms: Terms,
    /// Its session's subscriptions. Without a session, those of its connection.
    subscriptions: BTreeMap<Kind, QoS>,
    has_session: bool,
    has_ended_now: bool,
    /// The message number of its will.
    will: Option<usize>,
    /// The deliveries that it has not answered.
    unanswered: Vec<Delivered>,
    /// The last message that it has got from its session's queue for the first time.
    last_queued: Option<usize>,
    /// The retained messages that it is owed only because it has subscribed since.
    retained: BTreeSet<usize>,
}

#[derive(Clone, Copy, Debug)]
struct Delivered {
    number: usize,
    id: PacketId,
    qos: QoS,
    /// The options that the queue had when it came.
    retries_on_error: bool,
    may_time_out: bool,
}

pub struct Cluster {
    world: World,
    setup: Setup,
    queue: NamedQueue,
    store: Store,
    ledger: Ledger,
    clients: [Client; CLIENTS + 1],
    /// The ordinary publisher, the link, and the subscriber of `$dropped/#`.
    publishers: [ConnKey; 2],
    auditor: ConnKey,
    /// What the named queue has kept for replays.
    log: BTreeSet<usize>,
    /// The last acknowledged retained message of each topic.
    retained: BTreeMap<u8, usize>,
    /// The jobs that a client has acknowledged since the last failure.
    done: BTreeSet<usize>,
    /// Whether something has happened after which the counts of deliveries, the order of jobs, or the log may differ.
    may_miscount: bool,
    may_reorder: bool,
    may_lack_log: bool,
}

fn number_of(message: &Publish) -> usize {
    String::from_utf8_lossy(&message.payload).trim().parse().expect("a numbered message")
}

fn payload(number: usize, post: Post) -> bytes::Bytes {
    format!("{number:width$}", width = if post.is_large { 2000 } else { 0 }).into()
}

fn name(client: usize) -> String {
    format!("client-{client}")
}

impl Cluster {
    pub fn new(setup: Setup) -> Self {
        let mut world = World::new();
        world.configure(|settings| {
            settings.shared_strategy =
                if setup.hashes_topics { ShareStrategy::HashTopic } else { ShareStrategy::Local };
            let filters = vec!["s/#".into(), "j/#".into()];
            settings.hook = setup.has_hook.then(|| Arc::new(HookTopics { filters, ..HookTopics::default() }));
        });
        let queue = jobs_queue(setup.partitions, setup.options);
        world.set_queue(&queue);
        let store = Store::default();
        store.attach(&mut world);
        let (publishers, auditor) = Self::join_staff(&mut world);
        let mut cluster = Self {
            world,
            setup,
            queue,
            store,
            ledger: Ledger::default(),
            clients: Default::default(),
            publishers,
            auditor,
            log: BTreeSet::new(),
            retained: BTreeMap::new(),
            done: BTreeSet::new(),
            may_miscount: false,
            may_reorder: setup.options.handles_failures(),
            may_lack_log: false,
        };
        for (client, (terms, qos)) in setup.clients.into_iter().enumerate() {
            cluster.perform(Step::Connect(client, terms));
            for kind in Kind::ALL {
                cluster.perform(Step::Subscribe(client, kind, qos));
            }
        }
        cluster
    }

    fn join_staff(world: &mut World) -> ([ConnKey; 2], ConnKey) {
        let auditor = world.subscribed("auditor", "$dropped/#", QoS::AtMostOnce);
        let mut link = link_connect();
        link.clean_start = true;
        ([world.join(Connect::new(V5, "publisher")), world.join(link)], auditor)
    }

    fn seconds(&self) -> u64 {
        self.world.now.0.as_secs()
    }

    pub fn perform(&mut self, step: Step) {
        self.ledger.accepted_now.clear();
        self.clients.iter_mut().for_each(|client| client.has_ended_now = false);
        match step {
            Step::Connect(client, terms) => self.connect(client, terms),
            Step::Disconnect(client) => {
                self.clients[client].will = None;
                self.end_connection(client, Some(disconnect(ReasonCode::NORMAL_DISCONNECTION)));
            }
            Step::Vanish(client) => self.end_connection(client, None),
            Step::Subscribe(client, kind, qos) => self.subscribe(client, kind, Some(qos)),
            Step::Unsubscribe(client, kind) => self.subscribe(client, kind, None),
            Step::Publish(post, count) => (0..count).for_each(|_| self.publish(post)),
            Step::Answer { client, which, is_error } => self.answer(client, which, is_error),
            Step::AnswerAll(client) => self.answer_all(client),
            Step::Wait { seconds } => (0..seconds).for_each(|_| self.wait(1)),
            Step::Replay => self.replay(),
            Step::UpdateQueue(options) => {
                self.queue = NamedQueue { options, updates: self.queue.updates + 1, ..self.queue.clone() };
                self.may_reorder = true;
                let effects = self.world.set_queue(&self.queue);
                self.settle(effects);
            }
            Step::SendDeadLettersBack => self.send_dead_letters_back(),
            Step::TightenQueues(when_full) => {
                self.ledger.choices.has_tight_queues = true;
                self.limit_queues(2, when_full);
            }
            Step::LoosenQueues => self.limit_queues(10_000, WhenFull::DropNewest),
            Step::FillBroker(fill) => {
                self.world.shard.fill = fill;
                self.ledger.choices.is_full = fill != BrokerFill::Room;
                self.may_lack_log |= fill != BrokerFill::Room;
            }
            Step::LowerAge => {
                self.ledger.choices.has_lowered_age = true;
                self.world.shard.limits.age = LOWERED_AGE;
                let terms = BrokerTerms { age: NonZeroU32::new(LOWERED_AGE), ..BrokerTerms::default() };
                self.world.shard.apply(&Command::Terms(B, terms));
                let effects = self.world.configure(|settings| settings.queue_age = LOWERED_AGE);
                self.settle(effects);
            }
            Step::SetClock(seconds) => self.world.view.clock_error = seconds * 1000,
            Step::FailOver => self.fail(World::fail_over),
            Step::Restore => {
                // Without a persistent member, a shared subscription ends with its connections, and so do its messages.
                if !self.has_persistent_member() {
                    let Ledger { owed, messages, .. } = &mut self.ledger;
                    owed.retain(|(number, _)| messages[*number].post.kind != Kind::Group);
                }
                self.fail(World::restore);
            }
        }
        self.world.shard.state().assert_invariants();
    }

    fn limit_queues(&mut self, messages: u64, when_full: WhenFull) {
        let limits = &mut self.world.shard.limits;
        limits.most.messages = messages;
        limits.when_full = when_full;
        let limits = *limits;
        self.world.shard.apply(&Command::QueueLimits(B, limits));
        self.settle(Vec::new());
    }

    fn wait(&mut self, seconds: u64) {
        let effects = self.world.pass(Duration::from_secs(seconds));
        self.settle(effects);
    }

    fn send(&mut self, conn: ConnKey, packet: &Packet) {
        let effects = self.world.send(conn, packet);
        self.settle(effects);
    }

    /// Answers for the hook and the store, and reads all connections until nothing more happens.
    fn settle(&mut self, mut effects: Vec<Effect>) {
        loop {
            let unperformed = self.world.settle(std::mem::take(&mut effects));
            if !unperformed.is_empty() {
                effects = unperformed.into_iter().flat_map(|effect| self.answer_effect(effect)).collect();
                continue;
            }
            let mut replies = Vec::new();
            self.read_publishers(&mut replies);
            let ended = Vec::from_iter((0..=CLIENTS).filter(|client| self.world_ends(*client)));
            for client in ended {
                self.read_client(client, &mut Vec::new());
                effects.extend(self.close(client));
            }
            self.read_drops();
            (0..=CLIENTS).for_each(|client| self.read_client(client, &mut replies));
            for (conn, packet) in &replies {
                effects.extend(self.world.packet(*conn, V5, packet));
            }
            if replies.is_empty() && effects.is_empty() {
                return;
            }
        }
    }

    fn answer_effect(&mut self, effect: Effect) -> Vec<Effect> {
        let Effect::AskHook(asked) = effect else { return self.store.perform(&mut self.world, effect) };
        self.world.step(Input::Hooked(asked.iter().map(|message| (message.token, Verdict::Publish(None))).collect()))
    }

    fn world_ends(&self, client: usize) -> bool {
        self.clients[client].conn.is_some_and(|conn| self.world.core.closing(conn))
    }

    fn read_publishers(&mut self, replies: &mut Vec<(ConnKey, Packet)>) {
        for (which, conn) in self.publishers.into_iter().enumerate() {
            for packet in self.world.sent(conn, V5) {
                let (Packet::Puback(ack) | Packet::Pubrec(ack)) = &packet else { continue };
                if !ack.reason.is_error() {
                    self.accept(usize::from(ack.packet_id.get()) - 1);
                    if matches!(packet, Packet::Pubrec(_)) {
                        replies.push((conn, Packet::Pubrel(Ack::new(ack.packet_id, ReasonCode::SUCCESS))));
                    }
                }
            }
            // The broker refuses a link's message by disconnecting the link.
            if self.world.core.closing(conn) {
                assert!(which == 1 && self.ledger.choices.has_tight_queues, "a publisher was disconnected");
                self.world.step(Input::Closed { conn }).into_iter().for_each(|it| _ = self.world.perform(vec![it]));
                self.publishers[which] = self.world.join(link_connect());
            }
        }
    }

    /// The message is acknowledged to its publisher, so those who are subscribed now are owed it.
    fn accept(&mut self, number: usize) {
        let post = self.ledger.messages[number].post;
        self.ledger.accepted_now.insert(number);
        if post.is_retained
            && let Some(replaced) = self.retained.insert(post.topic, number)
        {
            (0..CLIENTS).for_each(|at| self.cancel_retained(at, |number| number == replaced));
        }
        let queues =
            |client: &Client| client.has_session && client.subscriptions.get(&post.kind) > Some(&QoS::AtMostOnce);
        match post.kind {
            Kind::Sessions => {
                let may_read = |client: &Client| !client.terms.is_denied_last_topic || post.topic < TOPICS - 1;
                let owed = (0..CLIENTS).filter(|at| queues(&self.clients[*at]) && may_read(&self.clients[*at]));
                self.ledger.owed.extend(owed.map(|client| (number, Some(client))));
            }
            Kind::Group => self.ledger.owed.extend(self.clients.iter().any(queues).then_some((number, None))),
            Kind::Jobs => {
                self.ledger.owed.insert((number, None));
                self.log.insert(number);
            }
        }
        self.note_qos_2();
    }

    /// Notes who may take over QoS 2 messages now.
    fn note_qos_2(&mut self) {
        for (at, client) in self.clients.iter().enumerate().filter(|(_, client)| client.conn.is_some()) {
            for message in self.ledger.messages.iter_mut().filter(|it| it.post.qos == QoS::ExactlyOnce) {
                let Post { kind, is_large, .. } = message.post;
                let cannot_get = client.terms.has_small_packets && is_large;
                if client.subscriptions.get(&kind) == Some(&QoS::ExactlyOnce) && !cannot_get {
                    message.may_be_with.insert(at);
                }
            }
        }
        self.ledger.choices.had_empty_group |= !self.has_persistent_member() && !self.ledger.messages.is_empty();
    }

    fn has_persistent_member(&self) -> bool {
        self.clients.iter().any(|it| it.has_session && it.subscriptions.get(&Kind::Group) > Some(&QoS::AtMostOnce))
    }

    fn read_drops(&mut self) {
        for packet in self.world.sent(self.auditor, V5) {
            let Packet::Publish(report) = packet else { panic!("{packet:?}") };
            let reason = report.topic.split('/').nth(1).expect("a reason");
            let named = report.properties.user_properties.iter().find(|(name, _)| name == "rookery-subscriber");
            let subscriber = named.and_then(|(_, named)| (0..=CLIENTS).find(|client| name(*client) == *named));
            let with_excuses = subscriber.map(|at| {
                let Client { conn, terms, has_ended_now, .. } = self.clients[at];
                let Terms { has_small_packets, is_denied_last_topic, .. } = terms;
                let is_connected = conn.is_some();
                (at, Excuses { is_connected, has_small_packets, is_denied_last_topic, has_ended: has_ended_now })
            });
            self.ledger.on_drop(number_of(&report), reason, with_excuses, self.world.now.0.as_secs());
        }
    }

    fn read_client(&mut self, at: usize, replies: &mut Vec<(ConnKey, Packet)>) {
        let Some(conn) = self.clients[at].conn else { return };
        for packet in self.world.sent_in_full(conn, V5) {
            match packet {
                Packet::Publish(message) => self.on_delivery(at, &message),
                Packet::Pubrel(ack) => {
                    replies.push((conn, Packet::Pubcomp(Ack::new(ack.packet_id, ReasonCode::SUCCESS))))
                }
                Packet::Connack(answer) => assert!(!answer.reason.is_error(), "{answer:?}"),
                Packet::Suback(answer) => assert!(!answer.reasons[0].is_error(), "{answer:?}"),
                Packet::Disconnect(end) => {
                    let why = end.properties.reason_string.unwrap_or_default();
                    assert!(why.contains("ack_timeout_s"), "client {at} was disconnected: {why}");
                }
                _ => {}
            }
        }
    }

    fn on_delivery(&mut self, at: usize, message: &Publish) {
        let number = number_of(message);
        let debt = self.ledger.debt(number, at);
        let Sent { post, deliveries, may_be_with, .. } = &mut self.ledger.messages[number];
        let (post, is_plain_job) = (*post, post.kind == Kind::Jobs && may_be_with.is_empty());
        *deliveries += 1;
        assert!(
            !self.clients[at].terms.is_denied_last_topic || post.topic < TOPICS - 1,
            "client {at} may not read {number}"
        );
        if is_plain_job {
            assert!(
                self.may_miscount || delivery_of(message) == *deliveries,
                "delivery {deliveries} of {number}: {message:?}"
            );
            self.check_job(at, number, post);
        }
        if post.kind == Kind::Sessions
            && self.ledger.owed.contains(&debt)
            && !message.dup
            && !message.retain
            && !post.by_link
            && !self.is_will(number)
        {
            let last = self.clients[at].last_queued.replace(number);
            assert!(last < Some(number), "client {at} got {number} after {last:?}");
        }
        let Some(id) = message.packet_id else {
            self.ledger.owed.remove(&debt);
            return;
        };
        let options = if post.kind == Kind::Jobs && is_plain_job { self.queue.options } else { Default::default() };
        let (retries_on_error, may_time_out) = (options.retries_on_error, self.may_reorder);
        self.clients[at].unanswered.push(Delivered { number, id, qos: message.qos, retries_on_error, may_time_out });
    }

    fn is_will(&self, number: usize) -> bool {
        self.ledger.messages[number].at == 0
    }

    /// A job has come to the client `at`.
    fn check_job(&self, at: usize, number: usize, post: Post) {
        assert!(self.may_reorder || !self.done.contains(&number), "job {number} came again after its acknowledgement");
        let is_of_topic = |other: usize| {
            let Sent { post: its, may_be_with, .. } = &self.ledger.messages[other];
            (its.kind, its.topic) == (post.kind, post.topic) && may_be_with.is_empty()
        };
        for (_, other) in self.clients.iter().enumerate().filter(|(other, _)| *other != at) {
            for held in other.unanswered.iter().filter(|held| !held.may_time_out) {
                assert_ne!(held.number, number, "two clients have the job");
                assert!(
                    !self.setup.hashes_topics || !is_of_topic(held.number),
                    "two clients have jobs of the topic of {number}"
                );
            }
        }
        if self.setup.hashes_topics && !self.may_reorder && !self.may_decline() {
            for &(earlier, _) in self.ledger.owed.range(..(number, None)).filter(|(earlier, _)| is_of_topic(*earlier)) {
                let is_held = self.clients[at].unanswered.iter().any(|held| held.number == earlier);
                assert!(is_held || self.ledger.messages[earlier].post.by_link, "job {number} has overtaken {earlier}");
            }
        }
    }

    /// Whether a client may have declined a job, and got a later one of its topic.
    fn may_decline(&self) -> bool {
        self.ledger.messages.iter().any(|message| message.post.is_large && message.post.kind == Kind::Jobs)
    }

    fn connect(&mut self, at: usize, terms: Terms) {
        self.end_connection(at, None);
        if terms.starts_clean || terms.is_temporary || terms.has_small_packets || terms.is_denied_last_topic {
            self.cancel_retained(at, |_| true);
        }
        let mut connect = Connect::new(V5, name(at));
        connect.clean_start = terms.starts_clean || terms.is_temporary;
        connect.properties.session_expiry = (!terms.is_temporary).then_some(1 << 20);
        connect.properties.receive_maximum = NonZeroU16::new(u16::from(terms.has_small_window) * 2);
        connect.properties.maximum_packet_size = NonZeroU32::new(u32::from(terms.has_small_packets) * 1024);
        let client = &mut self.clients[at];
        if connect.clean_start {
            client.subscriptions.clear();
            client.has_ended_now = true;
        }
        if terms.is_denied_last_topic {
            // A member must have the right to all messages of its group or queue.
            client.subscriptions.retain(|kind, _| *kind == Kind::Sessions);
        }
        if terms.has_will {
            let post = Post {
                kind: Kind::Sessions,
                topic: 0,
                qos: QoS::AtLeastOnce,
                is_large: false,
                expires: false,
                by_link: false,
                is_retained: false,
            };
            let number = self.ledger.messages.len();
            self.ledger.messages.push(Sent { post, at: 0, deliveries: 0, may_be_with: BTreeSet::new() });
            let (topic, payload) = (post.kind.topic(0), payload(number, post));
            connect.will =
                Some(Will { qos: post.qos, retain: false, topic, payload, delay: None, properties: <_>::default() });
            client.will = Some(number);
        }
        let denied = Kind::ALL.iter().filter(|_| terms.is_denied_last_topic).map(|kind| kind.topic(TOPICS - 1));
        let rules = TopicRules { publish: vec!["#".into()], subscribe: vec!["#".into()], deny: denied.collect() };
        let admitted = Admitted {
            acl: Arc::new(rules.acl(&Variables::named("", ""))),
            settings: self.world.view.settings.clone(),
            ..World::admitted(&name(at))
        };
        let (conn, claim) = self.world.until_claim(admitted, connect);
        client.conn = Some(conn);
        client.terms = terms;
        client.has_session = !terms.is_temporary;
        client.last_queued = None;
        self.note_qos_2();
        self.settle(vec![Effect::Claim(claim)]);
    }

    fn end_connection(&mut self, at: usize, last_packet: Option<Packet>) {
        let Some(conn) = self.clients[at].conn else { return };
        let mut effects = last_packet.map(|packet| self.world.packet(conn, V5, &packet)).unwrap_or_default();
        effects.extend(self.close(at));
        self.settle(effects);
    }

    fn close(&mut self, at: usize) -> Vec<Effect> {
        // MQTT forbids giving these to another member. They are counted, but the worker has no copy to report.
        let client = &self.clients[at];
        for held in client.unanswered.iter().filter(|held| held.qos == QoS::ExactlyOnce && !client.has_session) {
            if self.ledger.messages[held.number].post.kind == Kind::Group {
                self.ledger.on_drop(held.number, "share_unfinished", None, self.world.now.0.as_secs());
            }
        }
        let Some(conn) = self.forget_connection(at) else { return Vec::new() };
        self.world.step(Input::Closed { conn })
    }

    fn forget_connection(&mut self, at: usize) -> Option<ConnKey> {
        let client = &mut self.clients[at];
        let conn = client.conn.take()?;
        client.unanswered.clear();
        if !client.has_session {
            client.subscriptions.clear();
        }
        if let Some(will) = client.will.take() {
            self.accept(will);
        }
        Some(conn)
    }

    fn subscribe(&mut self, at: usize, kind: Kind, qos: Option<QoS>) {
        let Some(conn) = self.clients[at].conn else { return };
        if self.clients[at].terms.is_denied_last_topic && kind != Kind::Sessions {
            return;
        }
        if kind == Kind::Sessions {
            match qos {
                Some(QoS::AtLeastOnce | QoS::ExactlyOnce) => self.owe_retained(at),
                Some(QoS::AtMostOnce) | None => self.cancel_retained(at, |_| true),
            }
        }
        let effects = match qos {
            Some(qos) => {
                self.clients[at].subscriptions.insert(kind, qos);
                self.world.subscribe(conn, kind.filter(), qos)
            }
            None => {
                self.clients[at].subscriptions.remove(&kind);
                let unsubscribe =
                    Unsubscribe { packet_id: id(1), filters: vec![kind.filter().into()], user_properties: Vec::new() };
                self.world.packet(conn, V5, &Packet::Unsubscribe(unsubscribe))
            }
        };
        self.note_qos_2();
        self.settle(effects);
    }

    /// A new subscription is owed the retained messages that its client can get.
    fn owe_retained(&mut self, at: usize) {
        let Terms { has_small_packets, is_denied_last_topic, .. } = self.clients[at].terms;
        for (&topic, &number) in &self.retained {
            let Post { expires, is_large, .. } = self.ledger.messages[number].post;
            let may_miss = expires || is_large && has_small_packets || is_denied_last_topic && topic == TOPICS - 1;
            if self.clients[at].has_session && !may_miss && self.ledger.owed.insert((number, Some(at))) {
                self.clients[at].retained.insert(number);
            }
        }
    }

    /// Retained messages are read only when the client has room. Until then, it can lose its claim to them.
    fn cancel_retained(&mut self, at: usize, is_cancelled: impl Fn(usize) -> bool) {
        let (cancelled, kept) =
            std::mem::take(&mut self.clients[at].retained).into_iter().partition(|it| is_cancelled(*it));
        self.clients[at].retained = kept;
        for number in BTreeSet::into_iter(cancelled) {
            self.ledger.owed.remove(&(number, Some(at)));
        }
    }

    fn publish(&mut self, post: Post) {
        let number = self.ledger.messages.len();
        self.ledger.messages.push(Sent { post, at: self.seconds(), deliveries: 0, may_be_with: BTreeSet::new() });
        let message = Publish {
            topic: post.kind.topic(post.topic),
            qos: post.qos,
            retain: post.is_retained,
            packet_id: Some(id(number as u16 + 1)),
            payload: payload(number, post),
            properties: MessageProperties { message_expiry: post.expires.then_some(EXPIRY), ..<_>::default() },
            ..Publish::default()
        };
        let packet = if post.by_link { over_link(message) } else { Packet::Publish(Box::new(message)) };
        self.send(self.publishers[usize::from(post.by_link)], &packet);
    }

    fn answer(&mut self, at: usize, which: usize, is_error: bool) {
        let client = &mut self.clients[at];
        let Some(conn) = client.conn.filter(|_| !client.unanswered.is_empty()) else { return };
        let delivered = client.unanswered.remove(which % client.unanswered.len());
        if !(is_error && delivered.retries_on_error) {
            self.ledger.owed.remove(&self.ledger.debt(delivered.number, at));
            self.done.insert(delivered.number);
        }
        let ack = Ack::new(delivered.id, if is_error { ReasonCode::UNSPECIFIED_ERROR } else { ReasonCode::SUCCESS });
        self.send(conn, &if delivered.qos == QoS::ExactlyOnce { Packet::Pubrec(ack) } else { Packet::Puback(ack) });
    }

    fn answer_all(&mut self, at: usize) {
        while !self.clients[at].unanswered.is_empty() {
            self.answer(at, 0, false);
        }
    }

    fn replay(&mut self) {
        let conn = self.world.join(Connect::new(V5, "replay"));
        let effects = self.world.subscribe(conn, "$replay/jobs/first", QoS::AtMostOnce);
        self.settle(effects);
        let sent = self.world.sent(conn, V5).into_iter();
        let got = BTreeSet::from_iter(
            sent.filter_map(|it| if let Packet::Publish(it) = it { Some(number_of(&it)) } else { None }),
        );
        assert!(got.is_subset(&self.log), "the replay has {got:?} of {:?}", self.log);
        for number in self.log.difference(&got) {
            assert!(self.may_lack_log || self.ledger.messages[*number].post.expires, "the replay lacks {number}");
        }
        let effects = self.world.step(Input::Closed { conn });
        self.settle(effects);
    }

    fn dead_letters(&mut self) -> BTreeSet<usize> {
        self.world.dead_letters().iter().map(|payload| payload.trim().parse().expect("a number")).collect()
    }

    fn send_dead_letters_back(&mut self) {
        for number in self.dead_letters() {
            assert!(self.ledger.messages[number].deliveries > 0, "the dead letter {number} was never delivered");
            self.ledger.messages[number].deliveries = 0;
            // A late acknowledgement of its old position finishes nothing.
            self.may_miscount |= self.clients.iter().any(|it| it.unanswered.iter().any(|held| held.number == number));
        }
        let state = self.world.shard.state();
        for dead in Vec::from_iter(state.partitions().keys().filter_map(|key| Some(state.dead_letters_of(key)?.0))) {
            let messages = self.world.shard.messages(dead);
            self.world.shard.apply(&Command::Move(dead, messages));
        }
        self.settle(Vec::new());
    }

    fn fail(&mut self, failure: fn(&mut World) -> Vec<Effect>) {
        self.check_counts();
        // The auditor would miss the drops of wills.
        for at in 0..CLIENTS {
            if self.clients[at].will.is_some() {
                self.end_connection(at, None);
            }
        }
        (0..CLIENTS).for_each(|at| _ = self.forget_connection(at));
        let effects = failure(&mut self.world);
        self.store.attach(&mut self.world);
        (self.publishers, self.auditor) = Self::join_staff(&mut self.world);
        self.ledger.reported.clear();
        self.done.clear();
        self.may_miscount = true;
        self.settle(effects);
    }

    /// Each reported drop is counted too.
    fn check_counts(&self) {
        for (reason, reported) in &self.ledger.reported {
            let counted = self.world.core.stats.dropped.iter().filter(|(why, _)| why.label() == reason);
            assert!(counted.map(|(_, count)| *count).sum::<u64>() >= *reported, "drops as {reason} are not counted");
        }
    }

    /// The connected clients answer everything for as long as the longest delay lasts.
    fn work_off(&mut self) {
        for seconds in [1, 1, 1, 11, 11, 301, 1, 11, 1] {
            while let Some(at) = self.clients.iter().position(|client| !client.unanswered.is_empty()) {
                self.answer_all(at);
            }
            self.wait(seconds);
        }
        (0..=CLIENTS).for_each(|at| self.answer_all(at));
    }

    /// Whatever can move must move: first with the connections as they are, then after all clients have returned.
    pub fn finish(mut self) {
        self.perform(Step::LoosenQueues);
        self.perform(Step::FillBroker(BrokerFill::Room));
        self.perform(Step::Connect(LAST_WORKER, Terms { is_temporary: true, ..Terms::default() }));
        self.perform(Step::Subscribe(LAST_WORKER, Kind::Jobs, QoS::AtLeastOnce));
        self.perform(Step::Subscribe(LAST_WORKER, Kind::Group, QoS::AtLeastOnce));
        self.work_off();
        let dead = self.dead_letters();
        for &(number, client) in self.ledger.owed.iter().filter(|(number, _)| !dead.contains(number)) {
            let mut keepers = client.iter().chain(&self.ledger.messages[number].may_be_with);
            assert!(keepers.next().is_some(), "nobody gets {number}");
            assert!(
                client.is_none_or(|client| self.clients[client].conn.is_none()),
                "client {client:?} does not get {number}"
            );
        }
        for at in 0..CLIENTS {
            self.clients[at].will = self.clients[at].will.filter(|_| self.clients[at].conn.is_some());
            self.perform(Step::Connect(at, Terms::default()));
        }
        self.work_off();
        self.check_counts();
        let dead = self.dead_letters();
        let lost = Vec::from_iter(self.ledger.owed.iter().filter(|(number, _)| !dead.contains(number)));
        assert!(lost.is_empty(), "neither delivered nor dropped: {lost:?}");
        let state = self.world.shard.state();
        let left: u64 =
            state.shared_queues().values().filter_map(|it| state.queue(it.id)).map(|it| it.size().messages).sum();
        assert_eq!(left, 0, "messages stay in shared queues for ever");
    }
}
