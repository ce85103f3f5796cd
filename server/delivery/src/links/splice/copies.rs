//! The retained messages of a pair of connections: their copies, and their conflicts. PURE.

use rookery_base::clock::UnixMillis;
use rookery_broker::mqtt::codec::{Packet, Publish, RetainHandling, Suback, Version};
use rookery_broker::mqtt::session::internal::Route;
use rookery_metadata::Side;
use rookery_shard::worker_api::cut;

use super::{History, Outputs, Splice, Terms};
use crate::links::conflicts::{Delays, value_of};
use crate::links::lookups::Lookups;
use crate::links::restarts::{Finding, Step, UPTIME_ID, UPTIME_TOPIC};
use crate::links::retained::{Load, Order};
use crate::links::topics::Topics;

/// With the bridge bit, the link cannot tell a server's stored messages from new ones.
pub(super) fn copies(topics: &Topics, server: &Terms) -> bool {
    topics.copies_retained || server.has_bridge_bit
}

impl History {
    pub(super) fn order(&self, topics: &Topics, server: &Terms) -> Order {
        if !(self.has_lost_session && topics.is_two_way && copies(topics, server)) {
            Order::OwnFirst
        } else if server.version == Version::V311 && !server.had_session {
            Order::ServerAtOnce
        } else {
            Order::ServerFirst
        }
    }

    /// Whether the next connection asks the server for its retained messages before it has sent the own ones.
    pub(super) fn asks_server_first(&self, topics: &Topics, server: &Terms) -> bool {
        match self.order(topics, server) {
            Order::OwnFirst => false,
            Order::ServerFirst => !self.trial.is_running(),
            Order::ServerAtOnce => true,
        }
    }

    /// Whether the next connection looks for retained messages that the server has lost. Rookery keeps them in a crash.
    /// At a server with neither feature, a lookup could double a new message.
    pub(super) fn looks_up(&self, topics: &Topics, server: &Terms) -> bool {
        let is_possible = server.has_bridge_bit || server.has_subscription_ids;
        let is_needed = topics.is_two_way && copies(topics, server) && server.retains && !server.is_rookery;
        is_possible && is_needed && !self.trial.is_running()
    }

    /// The filters whose retained messages the caller reads at the own broker before the next [`Splice::begin`].
    pub fn filters_to_read(&self, topics: &Topics, server: &Terms) -> Vec<String> {
        let notes = (topics.is_two_way && !self.knows_writes).then(|| format!("{}+", topics.notes));
        let needs_values =
            !self.knows_writes || self.asks_server_first(topics, server) || self.looks_up(topics, server);
        notes.into_iter().chain(topics.two_way_filters().filter(|_| needs_values).map(str::to_owned)).collect()
    }

    /// The own broker has this retained message, which was published `at` that time.
    pub fn on_retained(&mut self, topics: &Topics, terms: [&Terms; 2], at: UnixMillis, mut message: Publish) {
        if message.topic.starts_with(&topics.notes) {
            return self.conflicts.recall_note(&message.payload);
        }
        let [own, server] = terms;
        let Some(remote) = topics.name_there(Side::Local, &message.topic) else { return };
        let route = Route::take(&mut message);
        let source = server.url_names.iter().chain([&server.name]).find(|name| route.comes_from(name));
        let from = match source {
            Some(_) if !route.had_other_topic(&remote) => Side::Remote,
            None if route.allows(&own.name, &server.name) => Side::Local,
            _ => return,
        };
        if from == Side::Remote && self.looks_up(topics, server) && topics.twin(&message.topic).is_some() {
            self.lookups.expect(&remote, &message.topic, &message.payload);
        }
        if !self.knows_writes {
            self.conflicts.recall(from, &message.topic, &remote, &message.payload);
            if let Some(source) = source {
                self.restarts.recall(source, at);
            }
        }
        if from == Side::Local && self.asks_server_first(topics, server) {
            // With a clean session, nothing shows that the server has gone back to older retained messages.
            self.own_values.add(&remote, &message.payload, at < self.carried_until && !topics.has_clean_session);
        }
    }
}

impl Splice<'_> {
    /// With MQTT 3.1.1, each SUBSCRIBE brings the retained messages. A session has its subscriptions until they are due.
    pub(super) fn subscribes_to_copy(&self, side: Side) -> bool {
        let terms = &self.terms[side as usize];
        terms.version == Version::V311 && terms.had_session
    }

    pub(super) fn tick_conflicts(&mut self, lags: bool) {
        let mut is_stalled = self.history.trial.is_running();
        for flow in &mut self.flows {
            let counted = std::mem::replace(&mut flow.count_at_tick, flow.count);
            is_stalled |= flow.sent.values().any(|it| it.number <= counted);
        }
        let dequeued = self.history.dequeued[Side::Remote as usize];
        let is_receiving = std::mem::replace(&mut self.dequeued_at_tick, dequeued) != dequeued;
        self.history.conflicts.tick(Delays { is_stalled, lags, is_receiving });
    }

    pub(super) fn tick_copy(&mut self, lags: bool, out: &mut Outputs<'_>) {
        // A copy before the repairs would decide the conflicts otherwise.
        let is_sending = self.flows.iter().any(|flow| !flow.sent.is_empty()) || self.history.conflicts.are_open();
        let was_receiving = self.copy.is_receiving();
        let has_missing = self.lookups.as_ref().is_some_and(Lookups::has_missing);
        let asked = self.copy.tick(Load { is_subscribing: !self.are_settled(), is_sending, lags, has_missing });
        if self.copy.is_looking_up() {
            self.look_up(out);
            self.restore_missing(out);
        }
        if was_receiving && !self.copy.is_receiving() {
            self.own_values = None;
        } else if let Some(own_values) = &mut self.own_values {
            own_values.is_asked = self.copy.is_receiving();
        }
        for side in Side::BOTH {
            // Rookery applies No Local to stored messages too.
            let wants_own = side == Side::Local && self.copy.is_restoring();
            let had_no_local = std::mem::replace(&mut self.subscriptions[side as usize].no_local, !wants_own);
            if asked == Some(side)
                && (self.terms[side as usize].version == Version::V5 || self.subscribes_to_copy(side))
            {
                self.subscribe(side, RetainHandling::Always, out);
            } else if !wants_own && !had_no_local {
                self.subscribe(side, RetainHandling::Never, out);
            }
        }
        if self.copy.is_done() {
            self.copied = <_>::default();
            if self.lookups.take().is_some() {
                self.history.restarts.on_checked();
            }
            if let Some(end) = self.history.open_lookups.get(&UPTIME_ID.saturating_add(1)) {
                self.write(Side::Remote, &Packet::Unsubscribe(end.clone()), out);
            }
            self.has_copied = true;
            self.history.copy_failures = 0;
            self.history.has_lost_session = false;
        }
    }

    pub(super) fn look_up(&mut self, out: &mut Outputs<'_>) {
        for (packet_id, topic) in self.lookups.as_mut().map(Lookups::next_batch).unwrap_or_default() {
            for packet in self.subscriptions[Side::Remote as usize].look_up(packet_id, topic) {
                self.write(Side::Remote, &packet, out);
                if let Packet::Unsubscribe(end) = packet {
                    self.history.open_lookups.insert(end.packet_id, end);
                }
            }
        }
    }

    /// Ends the subscriptions of lookups that the last connection may have left in the session.
    pub(super) fn end_open_lookups(&mut self, out: &mut Outputs<'_>) {
        let rules = self.topics.sources(Side::Remote);
        self.history.open_lookups.retain(|_, end| rules.iter().all(|rule| !end.filters.contains(&rule.filter)));
        for end in self.history.open_lookups.values() {
            self.write(Side::Remote, &Packet::Unsubscribe(end.clone()), out);
        }
    }

    /// The server has a retained message that the link cannot read. An older value must not replace it.
    pub(super) fn note_unreadable(&mut self, topic: &str) {
        self.copy.note_present(topic);
        if let Some(lookups) = &mut self.lookups {
            lookups.on_written(topic);
        }
    }

    /// Once no lookup is left, restores the missing messages if the server has restarted.
    fn restore_missing(&mut self, out: &mut Outputs<'_>) {
        let Some(lookups) = self.lookups.as_mut().filter(|it| !it.are_pending()) else { return };
        lookups.forget(&self.history.missed_deletions);
        if self.copy.will_restore() || !lookups.has_missing() {
            lookups.take_missing();
            return;
        }
        let finding = match self.history.restarts.tick() {
            Step::Ask => return self.ask_for_uptime(out),
            Step::Wait => return,
            Step::Done(finding) => finding,
        };
        let missing = lookups.take_missing();
        let why = match finding {
            Finding::Restarted => {
                for (topic, it) in missing {
                    self.history.conflicts.restore(&it.local_topic, &topic, it.value);
                }
                return;
            }
            Finding::KeptRunning => {
                for topic in missing.keys() {
                    self.history.missed_deletions.note(topic, b"");
                }
                "that broker has not restarted; the messages were deleted, or the bridge may not read them".to_owned()
            }
            Finding::Unknown => format!("without {UPTIME_TOPIC}, the bridge cannot tell a restart from a deletion"),
        };
        if let Some(first) = missing.keys().next() {
            self.history.refusal = Some(format!(
                "{} retained message(s), such as {:?}, are missing on the other broker and were not sent back: {why}",
                missing.len(),
                cut(first)
            ));
        }
    }

    fn uptime_lookup(&self) -> Vec<Packet> {
        self.subscriptions[Side::Remote as usize].look_up(UPTIME_ID, UPTIME_TOPIC.to_owned())
    }

    /// The subscription lasts until the copy ends.
    fn ask_for_uptime(&self, out: &mut Outputs<'_>) {
        if let Some(subscribe) = self.uptime_lookup().first() {
            self.write(Side::Remote, subscribe, out);
        }
    }

    pub(super) fn on_uptime_answer(&mut self, answer: &Suback) {
        self.history.restarts.on_answer();
        // A server that forbids the topic might close each further connection at the UNSUBSCRIBE.
        let is_granted = answer.reasons.first().is_some_and(|reason| !reason.is_error());
        if is_granted && let Some(Packet::Unsubscribe(end)) = self.uptime_lookup().pop() {
            self.history.open_lookups.insert(end.packet_id, end);
        }
    }

    /// The server has sent a retained message that has been at the own broker. If it was deleted since, the deletion is repeated.
    pub(super) fn note_returned(&mut self, message: &Publish, route: &Route) {
        let Some(lookups) = &mut self.lookups else { return };
        if lookups.on_returned(&message.topic, &message.payload) {
            self.history.missed_deletions.note(&message.topic, &message.payload);
        }
        if self.history.deletions.contains(&message.topic)
            && route.comes_from(&self.terms[Side::Local as usize].name)
            && let Some(local) = self.topics.name_there(Side::Remote, &message.topic)
            && route.had_topic(&local)
            && self.topics.twin(&local).as_ref() == Some(&message.topic)
        {
            self.history.conflicts.restore(&local, &message.topic, value_of(b""));
        }
    }

    /// Whether a message of the own broker goes back to the other one, which has lost it.
    pub(super) fn is_restored(&mut self, message: &Publish, route: &Route) -> bool {
        message.retain
            && route.comes_from(&self.terms[Side::Remote as usize].name)
            && self.topics.twin(&message.topic).is_some_and(|twin| {
                !route.had_other_topic(&twin)
                    && !self.history.missed_deletions.contains(&twin)
                    && self.copy.restores(&twin)
            })
    }

    /// A retained message passes. It has the topic `source_topic` at `from`, and is adapted to the other side.
    pub(super) fn note_retained(&mut self, from: Side, source_topic: &str, message: &Publish) {
        let Publish { topic, payload, .. } = message;
        let remote_topic = if from == Side::Remote { source_topic } else { topic };
        self.history.deletions.note(remote_topic, payload);
        if !payload.is_empty() {
            self.history.missed_deletions.note(remote_topic, payload);
        }
        if let Some(lookups) = &mut self.lookups {
            lookups.on_written(remote_topic);
        }
        if from == Side::Remote {
            self.history.conflicts.note(from, topic, source_topic, payload);
            return;
        }
        self.history.conflicts.note(from, source_topic, topic, payload);
        if let Some(own_values) = &mut self.own_values {
            // Once the server has sent its stored message, any further one is new.
            own_values.add(topic, payload, self.copy.is_present(topic));
        }
    }
}
