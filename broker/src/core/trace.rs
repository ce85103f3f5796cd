//! Records the steps of messages while an administrator traces them. While nobody does, a step costs one comparison.

use std::collections::BTreeMap;

use rookery_base::clock::Moment;
use rookery_base::ids::BrokerId;
use rookery_shard::worker_api::{
    ClientsFound, Holder, TRACE_ABANDONED, TRACED_TEXT, TRACES_OF_BROKER, TraceWanted, TracedStep, cut, readiness,
};

use super::keys::TenantIndex;
use super::tenants::Matches;
use super::{ConnKey, Core};
use crate::mqtt::codec::{PacketId, QoS};
use crate::mqtt::session::Message;

/// Steps of one trace that are kept until they are asked for, as far as the broker has memory for them.
const STEPS: usize = 1000;
/// Members of one shared subscription that are shown.
const MEMBERS: usize = 20;

#[derive(Debug)]
struct Trace {
    wanted: TraceWanted,
    steps: Vec<TracedStep>,
    /// What the steps count in the broker's memory.
    bytes: usize,
    missed: u64,
    asked: Moment,
}

/// The traces of this worker by broker, the oldest first. No list is empty.
#[derive(Debug, Default)]
pub(super) struct Traces(BTreeMap<BrokerId, Vec<Trace>>);

impl Traces {
    /// Whether any message is traced.
    #[inline]
    pub fn are_on(&self) -> bool {
        !self.0.is_empty()
    }
}

impl Core {
    /// Begins or continues a trace, and returns its steps since the last call.
    pub fn trace(&mut self, now: Moment, wanted: &TraceWanted) -> ClientsFound {
        self.end_abandoned_traces(now);
        let all = self.traces.0.entry(wanted.broker).or_default();
        if let Some(trace) = all.iter_mut().find(|trace| trace.wanted.trace == wanted.trace) {
            trace.asked = now;
            self.tenants.book(wanted.broker, std::mem::take(&mut trace.bytes), 0);
            let (steps, missed) = (std::mem::take(&mut trace.steps), std::mem::take(&mut trace.missed));
            return ClientsFound { steps, missed, ..ClientsFound::default() };
        }
        if all.len() >= TRACES_OF_BROKER {
            self.tenants.book(wanted.broker, all.remove(0).bytes, 0);
        }
        all.push(Trace { wanted: wanted.clone(), steps: Vec::new(), bytes: 0, missed: 0, asked: now });
        ClientsFound::default()
    }

    /// Ends the traces for which nobody asks any more.
    pub(super) fn end_abandoned_traces(&mut self, now: Moment) {
        self.traces.0.retain(|broker, all| {
            let abandoned = all.extract_if(.., |trace| now.since(trace.asked) >= TRACE_ABANDONED);
            self.tenants.book(*broker, abandoned.map(|trace| trace.bytes).sum(), 0);
            !all.is_empty()
        });
    }

    /// Records a step, if it belongs to a trace. Callers check [`Traces::are_on`] first.
    #[cold]
    pub(super) fn note_step(
        &mut self,
        tenant: TenantIndex,
        client: &str,
        (topic, dedup_key): (&str, u64),
        step: &'static str,
        detail: &str,
    ) {
        let broker = self.tenants[tenant].broker();
        let Some(all) = self.traces.0.get_mut(&broker) else { return };
        let bytes = size_of::<TracedStep>()
            + [client, topic, detail].map(|text| text.len().min(TRACED_TEXT)).iter().sum::<usize>();
        for trace in all.iter_mut().filter(|trace| trace.wanted.wants(client, topic)) {
            if trace.steps.len() >= STEPS || !self.tenants.may_keep(broker, None, bytes) {
                trace.missed += 1;
                continue;
            }
            self.tenants.book(broker, 0, bytes);
            trace.bytes += bytes;
            trace.steps.push(TracedStep {
                at: self.calendar.at(self.clock),
                node: self.incarnation.node,
                message: if dedup_key == 0 { String::new() } else { format!("{dedup_key:x}") },
                client: cut(client),
                topic: cut(topic),
                step: step.to_owned(),
                detail: cut(detail),
            });
        }
    }

    /// Records what happens to a message on its way to the client of `key`.
    #[cold]
    pub(super) fn note_delivery(
        &mut self,
        tenant: TenantIndex,
        key: ConnKey,
        message: (&str, u64),
        step: &'static str,
        detail: &str,
    ) {
        if let Some(client) = self.clients.client(key).map(|client| client.id().clone()) {
            self.note_step(tenant, &client, message, step, detail);
        }
    }

    /// Records that a client has acknowledged a message.
    #[cold]
    pub(super) fn note_acknowledged(&mut self, key: ConnKey, packet_id: PacketId) {
        let Some(client) = self.clients.served(key) else { return };
        let (tenant, id) = (client.tenant(), client.id().clone());
        let Some((topic, dedup_key)) = client.session().unacknowledged_publish(packet_id) else { return };
        self.note_step(tenant, &id, (&topic, dedup_key), "acknowledged", "");
    }

    /// Records that a message was published.
    #[cold]
    pub(super) fn note_published(
        &mut self,
        tenant: TenantIndex,
        client: &str,
        message: &Message<'_>,
        matches: &Matches,
    ) {
        let mut subscribers = Vec::new();
        if !matches.receivers.is_empty() {
            subscribers.push(format!("{} here", matches.receivers.len()));
        }
        if !matches.named.is_empty() || (!matches.shards.is_empty() && message.qos != QoS::AtMostOnce) {
            subscribers.push("persistent sessions or queues".to_owned());
        } else if !matches.shards.is_empty() {
            subscribers.push("persistent sessions (QoS 0 is not queued)".to_owned());
        }
        for route in &matches.routes {
            match self.routes.holder(*route) {
                Holder::Worker(worker) => subscribers.push(format!("clients at worker {worker} of this node")),
                Holder::Peer(node) => subscribers.push(format!("clients at node {node}")),
                Holder::Store
                | Holder::Shard(_)
                | Holder::FullQueues(_)
                | Holder::SlowQueues(_)
                | Holder::Fanout(..) => {}
            }
        }
        if !matches.groups.is_empty() {
            subscribers.push(format!("{} shared subscriptions", matches.groups.len()));
        }
        if subscribers.is_empty() {
            subscribers.push("none".to_owned());
        }
        let detail = format!("QoS {}; subscribers: {}", message.qos as u8, subscribers.join(", "));
        self.note_step(tenant, client, (message.topic, message.dedup_key.value()), "published", &detail);
    }

    /// Who would get a message with this topic from this worker now.
    pub fn receivers(&mut self, broker: BrokerId, topic: &str) -> ClientsFound {
        let Some(tenant) = self.tenants.find(broker) else { return ClientsFound::default() };
        let found = self.tenants[tenant].matches(topic);
        let (mut steps, mut missed) = (Vec::new(), 0);
        let mut note = |client: &str, step: &str, detail: String| {
            if steps.len() >= STEPS {
                missed += 1;
                return;
            }
            steps.push(TracedStep {
                at: self.calendar.at(self.clock),
                node: self.incarnation.node,
                message: String::new(),
                client: cut(client),
                topic: cut(topic),
                step: step.to_owned(),
                detail,
            });
        };
        for receiver in found.receivers.iter().take(STEPS) {
            let Some(client) = self.clients.client(receiver.conn) else { continue };
            note(client.id(), "subscribed", self.readiness(receiver.conn, receiver.qos));
        }
        for group in found.groups.iter().take(STEPS).filter_map(|group| self.tenants[tenant].group_at(*group)) {
            for (key, member) in group.members(true).take(MEMBERS) {
                let Some(client) = self.clients.client(key) else { continue };
                let ready = self.readiness(key, member.options.qos);
                note(
                    client.id(),
                    "shares",
                    format!("{}: one of its members gets the message; {ready}", cut(&group.filter)),
                );
            }
        }
        missed += found.receivers.len().saturating_sub(STEPS) as u64;
        ClientsFound { steps, missed, ..ClientsFound::default() }
    }

    /// Whether a client could take a message now, for people.
    fn readiness(&self, key: ConnKey, qos: QoS) -> String {
        let connected = self.clients.served(key).is_some();
        let waiting = self.clients.client(key).map_or(0, |client| client.session().queued());
        readiness(connected, qos as u8, waiting as u64)
    }
}
