//! Passes connections and publishes on to the nodes of their broker's home. It takes the same mail as a worker.
//! It also holds the new connections of a broker that a move has paused.

mod connection;
mod held;
mod tunnels;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use rookery_base::limits::USUAL_PACKET_BYTES;
use rookery_broker::core::{PAUSED, Passed, ProgramPublish};
use rookery_broker::mqtt::codec::ReasonCode;
use rookery_broker::mqtt::session::Ending;
use rookery_broker::transport::Incoming;
use rookery_broker::{Mail, Mailbox, Published};
use tokio::sync::oneshot;
use tokio::task::JoinSet;

use self::held::HeldConnections;
use self::tunnels::{Tunnels, Unopened};
use super::Parts;
use super::wire::{Cargo, Opening};

const DRAINED: Ending = Ending::with(ReasonCode::USE_ANOTHER_SERVER, "this node is drained");

/// Messages of one program, in their order.
type Publishes = Vec<(ProgramPublish, Published)>;

/// A node's proxy.
#[derive(Default)]
pub struct Proxy {
    pub mailbox: Arc<Mailbox>,
    connections: AtomicUsize,
}

struct Running {
    tunnels: Arc<Tunnels>,
    held: Arc<HeldConnections>,
    /// Those of connections return their number.
    tasks: JoinSet<Option<u64>>,
    /// Ends the connections, by their numbers.
    ends: BTreeMap<u64, oneshot::Sender<Ending>>,
    last: u64,
}

impl Proxy {
    /// How many connections it passes on or holds now.
    pub fn connections(&self) -> usize {
        self.connections.load(Ordering::Relaxed)
    }

    /// Runs until [`Mail::Stop`] has come and the connections are closed.
    pub async fn run(self: Arc<Self>, parts: Arc<Parts>) {
        let mut mail = Vec::new();
        let tunnels = Arc::new(Tunnels::new(parts));
        let mut it = Running { tunnels, held: Arc::default(), tasks: JoinSet::new(), ends: BTreeMap::new(), last: 0 };
        loop {
            tokio::select! {
                () = self.mailbox.collect(&mut mail) => if let Some(reason) = it.take(mail.drain(..)) {
                    it.end(usize::MAX, Ending::with(reason, "the node stops serving"));
                    return drop(it.tasks.join_all().await);
                },
                Some(ended) = it.tasks.join_next() => if let Ok(Some(number)) = ended {
                    it.ends.remove(&number);
                },
            }
            self.connections.store(it.ends.len(), Ordering::Relaxed);
        }
    }
}

impl Running {
    /// Returns the reason code if the proxy must stop.
    fn take(&mut self, mail: impl Iterator<Item = Mail>) -> Option<ReasonCode> {
        let (mut programs, mut stop) = (BTreeMap::<_, Publishes>::new(), None);
        for mail in mail {
            match mail {
                Mail::AdoptPassed { incoming, passed } => self.adopt(incoming, passed),
                Mail::AdoptLocal { stream, from, transport, admitted } => {
                    let passed = Passed { admitted: *admitted, from, transport, is_local: true, read: Bytes::new() };
                    self.adopt(Incoming::Local(stream), Box::new(passed));
                }
                Mail::Publish { publish, answer } => {
                    let program = (publish.broker, publish.client.clone(), publish.jti.clone());
                    programs.entry(program).or_default().push((publish, answer));
                }
                Mail::Redirect { most, answer } => {
                    self.end(most, DRAINED);
                    answer(self.tasks.len());
                }
                Mail::Stop { reason } => stop = Some(reason),
                _ => {}
            }
        }
        for publishes in programs.into_values() {
            self.tasks.spawn_on(publish(self.tunnels.clone(), publishes), &self.tunnels.parts.threads);
        }
        stop
    }

    fn adopt(&mut self, incoming: Incoming, passed: Box<Passed>) {
        self.last += 1;
        let (number, tunnels, (end, ended)) = (self.last, self.tunnels.clone(), oneshot::channel());
        self.ends.insert(number, end);
        let held = self.held.clone();
        let serve = async move {
            connection::serve(&tunnels, &held, incoming, passed, ended).await;
            Some(number)
        };
        self.tasks.spawn_on(serve, &self.tunnels.parts.threads);
    }

    fn end(&mut self, most: usize, ending: Ending) {
        std::iter::from_fn(|| self.ends.pop_first()).take(most).for_each(|(_, end)| _ = end.send(ending));
    }
}

/// An answer that is dropped tells the program that its message may have been published.
async fn publish(tunnels: Arc<Tunnels>, mut rest: Publishes) -> Option<u64> {
    let Some(_held) = tunnels.parts.hold(rest.first()?.0.broker, rest.iter().map(|(it, _)| &it.packet)) else {
        rest.into_iter().for_each(|(_, answer)| answer(ReasonCode::QUOTA_EXCEEDED));
        return None;
    };
    loop {
        let ProgramPublish { broker, client, jti, .. } = rest.first()?.0.clone();
        if tunnels.parts.metadata.view().is_paused(broker) {
            rest.into_iter().for_each(|(_, answer)| answer(PAUSED.reason));
            return None;
        }
        let sums = rest.iter().scan(0, |sum, (it, _)| Some(std::mem::replace(sum, *sum + it.packet.len())));
        let count = sums.take_while(|before| *before < USUAL_PACKET_BYTES).count();
        let cargo = Cargo::Publishes(rest[..count].iter().map(|(it, _)| it.packet.clone()).collect());
        let (jti, as_of) = (jti.unwrap_or_default(), tunnels.parts.metadata.view().applied());
        let stream = match tunnels.open(Opening { broker, client, jti, as_of, cargo }).await {
            Ok(stream) => stream,
            Err(Unopened::NoAnswer) => return None,
            Err(Unopened::Refused) => {
                rest.into_iter().for_each(|(_, answer)| answer(ReasonCode::SERVER_BUSY));
                return None;
            }
        };
        let mut codes = Vec::new();
        while let Ok(more) = stream.read().await {
            codes.extend(more);
        }
        for (at, (_, answer)) in rest.drain(..count).enumerate() {
            answer(ReasonCode::from_u8(*codes.get(at)?)?);
        }
    }
}
