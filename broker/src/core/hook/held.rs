//! Owns the messages that wait for a hook's answer, or for credit afterwards. PURE.

use std::collections::{BTreeMap, VecDeque};
use std::mem;
use std::time::Duration;

use bytes::Bytes;
use rookery_base::clock::Moment;
use rookery_base::ids::{BrokerId, ClientId, IngestId};
use rookery_base::limits::PUBLISH_TIMEOUT;
use rookery_base::topics::ShareStrategy;
use rookery_shard::worker_api::{ClientKey, FiringWill, Owner};
use rookery_storage::retained::Time;

use super::HookMessage;
use crate::core::routes::Blocked;
use crate::core::{ConnKey, Effect};
use crate::mqtt::codec::{QoS, ReasonCode};

/// Messages of one broker that may wait at one worker. Further ones are refused with 0x97.
pub const MOST_MESSAGES: usize = 10_000;
/// Bytes of these messages.
pub const MOST_BYTES: usize = 16 << 20;
/// How long a will waits for the hook. Meanwhile its client cannot connect again.
const WILL_WAITS: Duration = Duration::from_secs(5);

/// Who published a message, and how the publisher learns what became of it.
#[derive(Clone, Copy, Debug)]
pub enum Author {
    /// The client of this connection. `ack`: the number of its acknowledgement; `None` at QoS 0.
    Client { conn: ConnKey, ack: Option<u64> },
    /// A program, by the ticket of `Input::Publish`.
    Program { ticket: u64 },
}

/// A message that waits.
#[derive(Debug)]
pub struct Held {
    pub broker: BrokerId,
    pub client: ClientId,
    /// The identity that has chosen the client ID.
    pub owner: Option<Owner>,
    /// An MQTT 5 PUBLISH.
    pub packet: Bytes,
    pub author: Author,
    /// How members of shared subscriptions are chosen.
    pub strategy: ShareStrategy,
    /// When it arrived.
    pub since: Moment,
    /// See [`Core::time_on_arrival`](crate::core::Core).
    pub time: Option<Time>,
    /// The ingest whose log gets it, and the user name of its publisher.
    pub ingest: Option<(IngestId, Box<str>)>,
    /// See [`Message::will_qos`](crate::mqtt::session::Message::will_qos).
    pub will_qos: QoS,
}

#[derive(Debug, Default)]
struct Ready {
    messages: VecDeque<Held>,
    /// What the first one waits for.
    blocked: Option<Blocked>,
}

/// What the hook was asked about.
#[derive(Debug)]
pub enum Asked {
    /// A message.
    Message(Held),
    /// A will. `token` identifies it in the answer to the shard's driver.
    Will { token: u64, broker: BrokerId, will: FiringWill, owner: Option<Owner>, since: Moment },
}

impl Asked {
    /// The broker.
    pub fn broker(&self) -> BrokerId {
        match self {
            Self::Message(held) => held.broker,
            Self::Will { broker, .. } => *broker,
        }
    }

    /// Who published it.
    pub fn client(&self) -> &ClientId {
        match self {
            Self::Message(held) => &held.client,
            Self::Will { will, .. } => &will.client,
        }
    }

    /// The encoded PUBLISH.
    pub fn packet(&self) -> &Bytes {
        match self {
            Self::Message(held) => &held.packet,
            Self::Will { will, .. } => &will.message,
        }
    }
}

#[derive(Debug, Default)]
struct Used {
    messages: usize,
    bytes: usize,
}

/// A program's message on its way to other workers and nodes.
#[derive(Debug)]
struct Awaiting {
    broker: BrokerId,
    reason: ReasonCode,
    qos: QoS,
    /// When the program is told that the outcome is unknown.
    until: Moment,
    waiting: u16,
    /// How many live nodes have yet to confirm that they keep it (P9).
    needed: u16,
}

/// All messages that wait at this worker.
#[derive(Debug, Default)]
pub struct HeldMessages {
    last: u64,
    /// They wait for the hook.
    asked: BTreeMap<u64, Asked>,
    /// Questions for the hook that are not sent yet.
    questions: Vec<HookMessage>,
    /// They may be published once there is credit.
    ready: BTreeMap<BrokerId, Ready>,
    used: BTreeMap<BrokerId, Used>,
    /// How many of a client's messages wait.
    of_clients: BTreeMap<ClientKey, usize>,
    /// Claims that end once their clients' messages wait no longer, by their numbers in `HeldClaims`.
    claims: Vec<(ClientKey, u32)>,
    programs: BTreeMap<u64, Awaiting>,
    /// Answers to programs, to be sent with the current step.
    settled: Vec<Effect>,
}

impl HeldMessages {
    /// Whether the broker may have another message of this size here.
    pub fn has_room(&self, broker: BrokerId, bytes: usize) -> bool {
        let used = self.used.get(&broker);
        used.is_none_or(|used| used.messages < MOST_MESSAGES && used.bytes + bytes <= MOST_BYTES)
    }

    fn enter(&mut self, broker: BrokerId, client: &ClientId, packet: &Bytes) {
        let used = self.used.entry(broker).or_default();
        used.messages += 1;
        used.bytes += packet.len();
        *self.of_clients.entry((broker, client.clone())).or_default() += 1;
    }

    fn leave(&mut self, broker: BrokerId, client: &ClientId, packet: &Bytes) {
        if let Some(used) = self.used.get_mut(&broker) {
            used.messages -= 1;
            used.bytes -= packet.len();
            if used.messages == 0 {
                self.used.remove(&broker);
            }
        }
        let owner = (broker, client.clone());
        if let Some(count) = self.of_clients.get_mut(&owner) {
            *count -= 1;
            if *count == 0 {
                self.of_clients.remove(&owner);
            }
        }
    }

    /// Whether any message of this client waits.
    pub fn has_of(&self, owner: &ClientKey) -> bool {
        !self.of_clients.is_empty() && self.of_clients.contains_key(owner)
    }

    /// The claim `number` is held until no message of its client waits here.
    pub fn hold_claim(&mut self, owner: ClientKey, number: u32) {
        self.claims.push((owner, number));
    }

    /// Takes the claims whose clients have no messages here any more.
    pub fn take_free_claims(&mut self) -> Vec<u32> {
        let Self { claims, of_clients, .. } = self;
        claims.extract_if(.., |(owner, _)| !of_clients.contains_key(owner)).map(|(_, number)| number).collect()
    }

    /// Removes the client's messages that `takes_back` chooses by connection and acknowledgement.
    pub fn withdraw(&mut self, owner: &ClientKey, mut takes_back: impl FnMut(ConnKey, u64) -> bool) {
        if !self.has_of(owner) {
            return;
        }
        let mut taken = |held: &Held| match held.author {
            Author::Client { conn, ack: Some(ack) } if (held.broker, &held.client) == (owner.0, &owner.1) => {
                takes_back(conn, ack)
            }
            _ => false,
        };
        let mut gone: Vec<Bytes> = Vec::new();
        self.asked.retain(|_, asked| match asked {
            Asked::Message(held) if taken(held) => {
                gone.push(held.packet.clone());
                false
            }
            _ => true,
        });
        if let Some(ready) = self.ready.get_mut(&owner.0) {
            ready.messages.retain(|held| {
                let taken = taken(held);
                gone.extend(taken.then(|| held.packet.clone()));
                !taken
            });
            if ready.messages.is_empty() {
                self.ready.remove(&owner.0);
            }
        }
        gone.iter().for_each(|packet| self.leave(owner.0, &owner.1, packet));
    }

    /// Keeps a message until the hook has answered `question`.
    pub fn ask(&mut self, asked: Asked, question: HookMessage) {
        self.last += 1;
        self.enter(asked.broker(), asked.client(), asked.packet());
        self.questions.push(HookMessage { token: self.last, ..question });
        self.asked.insert(self.last, asked);
    }

    /// Whether there are questions for the hook.
    pub fn has_questions(&self) -> bool {
        !self.questions.is_empty()
    }

    /// Takes the questions for the hook.
    pub fn take_questions(&mut self) -> Vec<HookMessage> {
        mem::take(&mut self.questions)
    }

    /// The hook has answered for this message.
    pub fn answered(&mut self, token: u64) -> Option<Asked> {
        let asked = self.asked.remove(&token)?;
        self.leave(asked.broker(), asked.client(), asked.packet());
        Some(asked)
    }

    /// Keeps a message that may be published.
    pub fn keep_ready(&mut self, held: Held) {
        self.enter(held.broker, &held.client, &held.packet);
        self.ready.entry(held.broker).or_default().messages.push_back(held);
    }

    /// The brokers with messages that may be published.
    pub fn ready(&self) -> Vec<BrokerId> {
        self.ready.keys().copied().collect()
    }

    /// Whether any message may be published.
    pub fn is_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    /// What the broker's next message waits for.
    pub fn blocked(&self, broker: BrokerId) -> Option<Blocked> {
        self.ready.get(&broker)?.blocked
    }

    /// The next message of the broker that may be published.
    pub fn next_ready(&mut self, broker: BrokerId) -> Option<Held> {
        let ready = self.ready.get_mut(&broker)?;
        let next = ready.messages.pop_front();
        if ready.messages.is_empty() {
            self.ready.remove(&broker);
        }
        next.inspect(|held| self.leave(held.broker, &held.client, &held.packet))
    }

    /// The message has to wait, before all others of its broker.
    pub fn put_back(&mut self, held: Held, on: Blocked) {
        self.enter(held.broker, &held.client, &held.packet);
        let ready = self.ready.entry(held.broker).or_default();
        ready.blocked = Some(on);
        ready.messages.push_front(held);
    }

    /// Takes all messages.
    pub fn take_all(&mut self) -> Vec<Asked> {
        self.questions.clear();
        self.used.clear();
        self.of_clients.clear();
        let ready = mem::take(&mut self.ready).into_values().flat_map(|ready| ready.messages).map(Asked::Message);
        mem::take(&mut self.asked).into_values().chain(ready).collect()
    }

    /// Takes the broker's messages, but not its wills.
    pub fn take_messages_of(&mut self, broker: BrokerId) -> Vec<Asked> {
        let mut taken = Vec::from_iter(std::iter::from_fn(|| self.next_ready(broker)).map(Asked::Message));
        let own = self.asked.iter().filter(|(_, asked)| matches!(asked, Asked::Message(held) if held.broker == broker));
        let tokens = Vec::from_iter(own.map(|(token, _)| *token));
        taken.extend(tokens.into_iter().filter_map(|token| self.answered(token)));
        taken
    }

    /// Whether a program waits for the outcome of a message to this broker.
    pub fn has_programs(&self, broker: BrokerId) -> bool {
        let is_one = |held: &Held| held.broker == broker && matches!(held.author, Author::Program { .. });
        self.programs.values().any(|program| program.broker == broker)
            || self.asked.values().any(|asked| matches!(asked, Asked::Message(held) if is_one(held)))
            || self.ready.get(&broker).is_some_and(|ready| ready.messages.iter().any(is_one))
    }

    /// Whether nothing waits.
    pub fn is_empty(&self) -> bool {
        self.used.is_empty()
    }

    /// The bytes that wait, by broker.
    pub fn waiting(&self) -> impl Iterator<Item = (BrokerId, usize)> {
        self.used.iter().map(|(broker, used)| (*broker, used.bytes))
    }

    /// Takes the wills about which the hook has not decided in time.
    pub fn take_overdue_wills(&mut self, now: Moment) -> Vec<Asked> {
        let late = |asked: &Asked| matches!(asked, Asked::Will { since, .. } if now.since(*since) >= WILL_WAITS);
        let tokens: Vec<u64> = self.asked.iter().filter(|(_, asked)| late(asked)).map(|(token, _)| *token).collect();
        tokens.into_iter().filter_map(|token| self.answered(token)).collect()
    }

    /// A program's message was sent to `waiting` workers and nodes. Returns the answer if there are none.
    pub fn await_acceptance(
        &mut self,
        now: Moment,
        (broker, ticket): (BrokerId, u64),
        (reason, qos): (ReasonCode, QoS),
        waiting: u16,
        needed: u16,
    ) -> Option<Effect> {
        if waiting == 0 {
            return Some(Effect::Published { ticket, reason });
        }
        self.programs.insert(ticket, Awaiting { broker, reason, qos, until: now + PUBLISH_TIMEOUT, waiting, needed });
        None
    }

    /// A worker or node has accepted a program's message, or its incarnation is over. `confirmed`: another node has it.
    pub fn accepted(&mut self, ticket: u64, confirmed: bool) {
        let Some(program) = self.programs.get_mut(&ticket) else { return };
        program.waiting -= 1;
        program.needed = program.needed.saturating_sub(u16::from(confirmed));
        if program.waiting > 0 {
            return;
        }
        // Too few nodes have a message that is to be retained: the program may repeat it.
        let reason = if program.needed == 0 { program.reason } else { ReasonCode::UNSPECIFIED_ERROR };
        self.programs.remove(&ticket);
        self.settled.push(Effect::Published { ticket, reason });
    }

    /// It is unknown whether a member of a shared subscription got the program's message. Returns whether the program
    /// will be told: at QoS 2 only, since at QoS 1 another member gets the message.
    pub fn doubt(&mut self, ticket: u64) -> bool {
        let program = self.programs.get_mut(&ticket).filter(|program| program.qos == QoS::ExactlyOnce);
        program.map(|program| program.reason = ReasonCode::UNSPECIFIED_ERROR).is_some()
    }

    /// The program's message was handed to another destination, which has yet to accept it.
    pub fn wait_more(&mut self, ticket: u64) {
        if let Some(program) = self.programs.get_mut(&ticket) {
            program.waiting += 1;
        }
    }

    /// Tells programs that have waited too long that the outcome is unknown.
    pub fn end_overdue_programs(&mut self, now: Moment) {
        self.end_programs(|program| program.until <= now);
    }

    /// The same for all programs whose messages to this broker are on their way.
    pub fn end_programs_of(&mut self, broker: BrokerId) {
        self.end_programs(|program| program.broker == broker);
    }

    fn end_programs(&mut self, ends: impl Fn(&Awaiting) -> bool) {
        let Self { programs, settled, .. } = self;
        programs.retain(|&ticket, program| {
            let is_over = ends(program);
            settled.extend(is_over.then_some(Effect::Published { ticket, reason: ReasonCode::UNSPECIFIED_ERROR }));
            !is_over
        });
    }

    /// Takes the answers that are due.
    pub fn take_settled(&mut self) -> impl Iterator<Item = Effect> {
        self.settled.drain(..)
    }
}
