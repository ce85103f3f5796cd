//! Delivers messages to chosen connections and sessions, through workers.

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures_util::future::join_all;
use rookery_base::consensus::BoxFuture;
use rookery_base::ids::{BrokerId, ClientId, SessionName};
use rookery_base::shrink::Shrink;
use rookery_broker::budgets::{Charge, Hold, KEPT_BYTES};
use rookery_broker::core::{Addressees, PAUSED};
use rookery_broker::mqtt::codec::ReasonCode;
use rookery_broker::{Mail, Mailbox};
use rookery_webpubsub::profile::{Scope, Selection};
use tokio::sync::oneshot;

use super::Hubs;
use super::members::{Member, Membership};
use super::orders::{Report, STOPPING};
use super::properties::{only_for, qos_of};
use super::session::BATCH_BYTES;

/// If a filter chooses at most so many connections of a node, each MQTT session gets a copy that names its addressee.
const PRIVATE: usize = 32;

/// Clients with their highest QoS, for each worker.
#[derive(Default)]
struct ByWorker(Vec<(Arc<Mailbox>, Clients)>);

type Clients = Vec<(ClientId, u8)>;

impl ByWorker {
    fn add(&mut self, worker: &Arc<Mailbox>, client: (ClientId, u8)) {
        match self.0.iter_mut().find(|(known, _)| Arc::ptr_eq(known, worker)) {
            Some((_, all)) => all.push(client),
            None => self.0.push((worker.clone(), vec![client])),
        }
    }
}

/// Resolves once the clients or their sessions have `packets`.
async fn post(worker: &Mailbox, broker: BrokerId, to: &Addressees, packets: &[Bytes]) -> Report {
    let post = |packet: Bytes| {
        let (tell, told) = oneshot::channel();
        worker.post(Mail::Address { broker, to: to.clone(), packet, answer: Box::new(|reason| _ = tell.send(reason)) });
        told
    };
    let report = |answer| match answer {
        Ok(ReasonCode::SUCCESS) => Report::of(true),
        Ok(ReasonCode::QUOTA_EXCEEDED) => Report::failed("the queues of the hub, or a node's disk, are full"),
        Ok(reason) if reason == PAUSED.reason => Report::failed(PAUSED.what),
        Ok(_) => Report::failed("the sessions of some clients cannot store the message now"),
        Err(_) => Report::failed(STOPPING),
    };
    join_all(packets.iter().cloned().map(post)).await.into_iter().map(report).collect()
}

impl Hubs {
    /// Delivers `packet` to those of this node's `members` that do not get it through a stored session.
    pub(super) async fn send_to(
        &self,
        broker: BrokerId,
        members: &[Arc<Member>],
        which: &Selection,
        packet: &Bytes,
    ) -> Report {
        let (mut workers, mut sent) = (ByWorker::default(), Vec::new());
        let is_private = match which.scope {
            Scope::Connection(_) => true,
            // The message names its user already.
            Scope::User(_) => false,
            Scope::Hub | Scope::Group(_) => which.filter.is_some() && members.len() <= PRIVATE,
        };
        let send = |worker: Arc<Mailbox>, to, packet| async move {
            post(&worker, broker, &Addressees::Clients(to), &[packet]).await
        };
        for member in members {
            let of_group = if let Scope::Group(group) = &which.scope {
                member.profile.lock().groups.get(group).copied()
            } else {
                None
            };
            let to = (member.id.clone(), of_group.unwrap_or(member.qos).min(qos_of(packet)));
            if member.claim.is_some() && to.1 > 0 {
                continue;
            }
            let addressee = is_private.then(|| member.profile.lock().addressee().map(str::to_owned)).flatten();
            match addressee.and_then(|addressee| only_for(packet, addressee)) {
                Some(packet) => sent.push(send(member.worker.clone(), vec![to], packet)),
                None => workers.add(&member.worker, to),
            }
        }
        sent.extend(workers.0.into_iter().map(|(worker, to)| send(worker, to, packet.clone())));
        join_all(sent).await.into_iter().collect()
    }

    /// Delivers `packet` to stored sessions, which are sorted by shard. Any worker can do that.
    pub(super) async fn send_to_sessions(&self, broker: BrokerId, sessions: Vec<SessionName>, packet: Bytes) -> Report {
        let Some(worker) = self.parts.local.node().worker(broker, &ClientId::default()) else {
            return Report::failed(STOPPING);
        };
        post(&worker, broker, &Addressees::Sessions(sessions), &[packet]).await
    }
}

/// The messages that a task addresses to its own client. To keep the order, only one batch is in flight.
pub(super) struct OwnMessages {
    waiting: VecDeque<Bytes>,
    bytes: usize,
    /// Those bytes, and the ones in flight.
    hold: Hold,
    sending: Option<BoxFuture<'static, Report>>,
}

impl OwnMessages {
    pub fn new(charge: &Charge) -> Self {
        Self { waiting: VecDeque::new(), bytes: 0, hold: charge.hold(), sending: None }
    }

    pub fn push(&mut self, packet: Bytes) {
        self.hold.force(self.hold.bytes() + packet.len());
        self.bytes += packet.len();
        self.waiting.push_back(packet);
    }

    pub fn has_room(&self) -> bool {
        self.hold.bytes() <= KEPT_BYTES || self.bytes < BATCH_BYTES && self.hold.charge().has_plenty(0)
    }

    /// Sends all messages. Returns early with the reason if some have failed.
    pub fn poll_send(&mut self, cx: &mut Context<'_>, member: &Membership) -> Poll<Option<String>> {
        loop {
            if let Some(sending) = &mut self.sending {
                let failure = ready!(sending.as_mut().poll(cx)).failure;
                self.sending = None;
                self.hold.force(self.bytes);
                if failure.is_some() {
                    return Poll::Ready(failure);
                }
            }
            let Some(qos) = self.waiting.front().map(|packet| qos_of(packet)) else { return Poll::Ready(None) };
            let count = self.waiting.iter().take_while(|packet| qos_of(packet) == qos).count();
            let packets = Vec::from_iter(self.waiting.drain(..count));
            self.waiting.shrink();
            self.bytes -= packets.iter().map(Bytes::len).sum::<usize>();
            let to = match member.claim.filter(|_| qos > 0) {
                Some(claim) => Addressees::Sessions(vec![claim.session]),
                None => Addressees::Clients(vec![(member.id.clone(), qos)]),
            };
            let member = member.shared.clone();
            self.sending = Some(Box::pin(async move { post(&member.worker, member.broker, &to, &packets).await }));
        }
    }
}

#[cfg(test)]
mod tests {
    use rookery_broker::budgets::{Budgets, FREE_BYTES, Payer};

    use super::*;

    #[test]
    fn own_messages_count_and_wait_while_the_hub_is_short_of_memory() {
        let budgets = Budgets::new(0, 1 << 20);
        let charge = || budgets.of(Payer::Broker(BrokerId(1)));
        let mut own = OwnMessages::new(&charge());
        own.push(vec![0; 20_000].into());
        assert_eq!((budgets.stats().clients, own.has_room()), (20_000 - FREE_BYTES, true));
        let mut others = charge().hold();
        others.force(400_000);
        assert!(!own.has_room());
        assert!(OwnMessages::new(&charge()).has_room(), "a few bytes always pass");
    }
}
