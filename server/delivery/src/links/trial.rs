//! Finds the message that a server rejects without saying so: it closes the connection, or never answers. PURE.
//!
//! A server that is out of order does the same with every message. So a message is rejected only if it fails alone twice,
//! a later message, the *witness*, then passes, and the first one fails alone twice more. Each step takes a connection.
//!
//! If an outage ended just before the witness, the witness would overtake a good message. So it waits until a *probe* has
//! passed and the suspect has failed again. A probe is no witness itself: a server with full queues accepts it too.
//!
//! A witness that overtakes a message of its own topic stays in its queue. If that message then passes, the witness is sent
//! again, so that the topic ends with its newest message.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use rookery_base::topics::name_hash;
use rookery_broker::mqtt::codec::{PacketId, Publish, Version};

/// How often a message must fail alone, before the witness and again after it.
const STRIKES: u8 = 2;
/// After so many messages have passed alone, the link sends at full speed again.
const CAREFUL_MESSAGES: u32 = 32;
/// A step waits so many seconds for a message.
const WAIT_SECONDS: u32 = 3;
/// The same when any message may be the witness. Then the suspect is tried again, because the cause may have been an outage.
const LONG_WAIT_SECONDS: u32 = 30;
/// Most messages that are suspected at once, and most topics whose rejections are remembered.
const MAX_REMEMBERED: usize = 1024;
/// How long the rejections of a topic are remembered, in seconds of connection.
const REMEMBERED_SECONDS: u32 = 300;
/// After so many probes or witnesses have got no connection, the link pauses before them. The server may limit reconnects.
const HURRIED_OUTAGES: u8 = 3;
/// After so many connections have ended at a control character, the link sends none any more.
const CONTROL_FAILURES: u8 = 3;
/// A connection that lasts so many seconds longer has not ended at a control character.
const CONTROL_SECONDS: u32 = 10;

/// What a server may dislike in a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Shape {
    topic: u64,
    bytes: usize,
}

impl Shape {
    pub fn of(message: &Publish) -> Self {
        Self { topic: name_hash(&message.topic), bytes: message.payload.len() }
    }
}

/// Identifies a message on all connections, until its source has the acknowledgement.
pub type Key = (PacketId, Shape);

/// Whether a receiver may treat the message as malformed for a character in one of its texts (MQTT 5 §1.5.4).
pub fn has_control_character(message: &Publish, version: Version) -> bool {
    let is_control =
        |it: char| it.is_control() || matches!(it, '\u{fdd0}'..='\u{fdef}') || it as u32 & 0xfffe == 0xfffe;
    let has_one = |text: &String| text.contains(is_control);
    let properties = &message.properties;
    let own = properties.user_properties.iter().flat_map(|(name, value)| [name, value]);
    has_one(&message.topic)
        || version == Version::V5 && own.chain(&properties.content_type).chain(&properties.response_topic).any(has_one)
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Step {
    #[default]
    FullSpeed,
    /// One message at a time, in their order.
    OneByOne,
    /// Only a message of the link itself.
    Probe,
    /// Only one message, which is no suspect.
    Witness,
}

/// What the server does with a probe while it works.
#[derive(Clone, Copy, Debug, Default)]
enum Probes {
    #[default]
    Unknown,
    Accepted,
    Rejected,
}

impl Probes {
    /// After so many failed probes, a witness is sent anyway. The link tries one in about four seconds.
    fn patience(self) -> u8 {
        match self {
            Self::Unknown => 10,
            Self::Accepted => u8::MAX,
            Self::Rejected => 0,
        }
    }
}

/// What to do with a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Send,
    /// Neither send nor acknowledge it. A queued message comes again on the next connection.
    Skip,
    /// Only acknowledge it. The server has got it as a witness.
    Delivered,
    Reject(&'static str),
}

#[derive(Clone, Copy, Debug, Default)]
struct Suspect {
    strikes: u8,
    has_witness: bool,
}

/// The rejected messages of one topic.
#[derive(Clone, Copy, Debug)]
struct Rejections {
    count: u8,
    /// The size of the smallest payload.
    bytes: usize,
    seconds_left: u32,
}

/// What a link has learned about its server.
#[derive(Clone, Debug, Default)]
pub struct Trial {
    step: Step,
    suspects: BTreeMap<Key, Suspect>,
    /// The oldest unanswered message when the last connection failed.
    oldest: Option<Key>,
    /// A witness that is still queued, until the server may have got another message of its topic.
    kept_witness: Option<Key>,
    /// How often no witness has come. Each time, more messages qualify.
    fruitless_waits: u8,
    probes: Probes,
    failed_probes: u8,
    /// Whether a probe has passed since the last sign of an outage.
    is_probed: bool,
    /// See [`HURRIED_OUTAGES`].
    hurried_outages: u8,
    topics: BTreeMap<u64, Rejections>,
    control_failures: u8,
    connection: Connection,
}

/// What has happened on the current connection.
#[derive(Clone, Debug, Default)]
struct Connection {
    accepted: u32,
    idle_seconds: u32,
    has_witness: bool,
    /// The topics of the messages that were skipped before the witness.
    overtaken: BTreeSet<u64>,
    /// A witness has come, but so late that the suspect is tried again first.
    has_late_witness: bool,
    /// The number of the first message with a control character that the server may not have read yet, and its age in seconds.
    control: Option<(u64, u32)>,
}

impl Trial {
    /// How many unfinished messages the source may send on the next connection, if the server takes `usual`.
    pub fn window(&self, usual: u16, most: u16) -> u16 {
        match self.step {
            Step::FullSpeed => usual,
            Step::OneByOne | Step::Probe => 1,
            Step::Witness => most,
        }
    }

    pub fn begin_connection(&mut self) {
        self.connection = Connection::default();
    }

    pub fn is_running(&self) -> bool {
        self.step != Step::FullSpeed
    }

    pub fn is_probing(&self) -> bool {
        self.step == Step::Probe
    }

    /// Whether the next connection follows without a pause, in which an outage could end.
    pub fn is_hurried(&self) -> bool {
        matches!(self.step, Step::Probe | Step::Witness) && self.hurried_outages < HURRIED_OUTAGES
    }

    /// The probe is a message that the server must accept anyway.
    pub fn trust_probes(&mut self) {
        self.probes = Probes::Accepted;
    }

    /// The server has answered the probe. The next step needs a new connection.
    pub fn on_probe_answer(&mut self) {
        self.probes = Probes::Accepted;
        self.failed_probes = 0;
        self.is_probed = true;
        self.step = Step::OneByOne;
    }

    fn on_probe_failure(&mut self) {
        self.failed_probes = self.failed_probes.saturating_add(1);
        self.step = Step::OneByOne;
    }

    /// A broker has failed, and no message is to blame. When it is back, the suspects go first.
    pub fn on_outage(&mut self) {
        self.is_probed = false;
        if matches!(self.step, Step::Probe | Step::Witness) {
            self.hurried_outages = self.hurried_outages.saturating_add(1);
            self.step = Step::OneByOne;
        }
    }

    /// `id`: `None` for a message that is sent with QoS 0. `number` counts the messages of the connection.
    pub fn judge(&mut self, id: Option<PacketId>, shape: Shape, has_control: bool, number: u64) -> Verdict {
        if self.step != Step::Witness && self.kept_witness.take_if(|it| (Some(it.0), it.1) == (id, shape)).is_some() {
            return Verdict::Delivered;
        }
        if has_control && self.control_failures >= CONTROL_FAILURES {
            return Verdict::Reject("it has a control character, at which the server closes the connection");
        }
        if self.topics.get(&shape.topic).is_some_and(|it| it.count > 1 && shape.bytes >= it.bytes) {
            return Verdict::Reject("the server has just rejected several messages of this topic that were no larger");
        }
        let is_sent = match (self.step, id) {
            // The failure of this message would count against a suspect.
            (Step::OneByOne, None) => self.connection.accepted > 0 && self.suspects.is_empty(),
            (Step::Probe, Some(_)) => false,
            (Step::Witness, Some(id)) => {
                let is_witness = !self.connection.has_witness && self.may_testify((id, shape));
                self.connection.has_witness |= is_witness;
                self.connection.has_late_witness |= is_witness && self.connection.idle_seconds >= WAIT_SECONDS;
                self.connection.overtaken.extend((!self.connection.has_witness).then_some(shape.topic));
                is_witness && !self.connection.has_late_witness
            }
            (Step::FullSpeed, Some(_)) => {
                self.kept_witness.take_if(|(_, it)| it.topic == shape.topic);
                true
            }
            _ => true,
        };
        if !is_sent {
            return Verdict::Skip;
        }
        if id.is_some() {
            self.connection.idle_seconds = 0;
        }
        if has_control {
            self.connection.control.get_or_insert((number, 0));
        }
        Verdict::Send
    }

    /// A witness overtakes the suspects, so one with another topic is best. It is also more likely to pass.
    fn may_testify(&self, key @ (_, shape): Key) -> bool {
        let mut of_topic = self.suspects.keys().filter(|(_, other)| other.topic == shape.topic);
        match self.fruitless_waits {
            0 => of_topic.next().is_none(),
            1 => of_topic.all(|(_, other)| shape.bytes < other.bytes),
            _ => !self.suspects.contains_key(&key),
        }
    }

    /// The server has accepted a message that may arrive twice. Returns whether that message stays in its queue. Call it
    /// after [`Trial::on_answer`].
    pub fn keeps(&mut self, key @ (_, shape): Key) -> bool {
        let has_overtaken = self.connection.overtaken.contains(&shape.topic);
        if has_overtaken {
            self.kept_witness = Some(key);
        }
        has_overtaken
    }

    /// The source has a new session, whose packet identifiers name other messages.
    pub fn forget_witness(&mut self) {
        self.kept_witness = None;
    }

    /// The server has answered a message. Returns whether the next step needs a new connection.
    pub fn on_answer(&mut self, key @ (_, shape): Key, number: u64) -> bool {
        self.connection.accepted = self.connection.accepted.saturating_add(1);
        if self.connection.control.take_if(|(first, _)| *first <= number).is_some() {
            self.control_failures = 0;
        }
        if self.topics.get(&shape.topic).is_some_and(|it| shape.bytes >= it.bytes) {
            self.topics.remove(&shape.topic);
        }
        self.suspects.remove(&key);
        self.kept_witness.take_if(|(_, it)| it.topic == shape.topic);
        match self.step {
            Step::Witness => {
                self.suspects.values_mut().for_each(|it| *it = Suspect { strikes: 0, has_witness: true });
                self.step = Step::OneByOne;
                true
            }
            Step::OneByOne if self.connection.accepted >= CAREFUL_MESSAGES => {
                self.end();
                true
            }
            Step::OneByOne | Step::Probe | Step::FullSpeed => false,
        }
    }

    /// The server has ended the connection, perhaps because of a message. `oldest` is the first of `unanswered` messages.
    /// Returns whether that message is rejected.
    pub fn on_failure(&mut self, oldest: Option<Key>, unanswered: usize) -> bool {
        if self.connection.control.take().is_some() {
            self.control_failures = self.control_failures.saturating_add(1);
            if self.control_failures == CONTROL_FAILURES {
                self.end();
                return false;
            }
        }
        if self.step == Step::Probe {
            self.on_probe_failure();
            return false;
        }
        let Some(key) = oldest else {
            self.on_outage();
            return false;
        };
        if self.step == Step::FullSpeed {
            if self.oldest.replace(key) == Some(key) {
                self.step = Step::OneByOne;
            }
            return false;
        }
        let step = std::mem::replace(&mut self.step, Step::OneByOne);
        if unanswered > 1 {
            return false;
        }
        if self.suspects.len() >= MAX_REMEMBERED {
            self.suspects.clear();
        }
        let suspect = self.suspects.entry(key).or_default();
        suspect.strikes = suspect.strikes.saturating_add(1);
        if step == Step::Witness {
            self.is_probed = false;
            self.failed_probes = 0;
            return false;
        }
        if suspect.strikes < STRIKES {
            return false;
        }
        let is_probe_hopeless = self.failed_probes >= self.probes.patience();
        if !suspect.has_witness {
            self.step = if self.is_probed || is_probe_hopeless { Step::Witness } else { Step::Probe };
            return false;
        }
        if is_probe_hopeless {
            self.probes = Probes::Rejected;
        }
        self.reject(key);
        true
    }

    fn reject(&mut self, key @ (_, shape): Key) {
        if self.topics.len() >= MAX_REMEMBERED {
            self.topics.pop_first();
        }
        let before = self.topics.get(&shape.topic);
        let count = before.map_or(1, |it| it.count.saturating_add(1));
        let bytes = before.map_or(shape.bytes, |it| it.bytes.min(shape.bytes));
        self.topics.insert(shape.topic, Rejections { count, bytes, seconds_left: REMEMBERED_SECONDS });
        self.suspects.remove(&key);
        if self.suspects.is_empty() {
            self.end();
        }
    }

    fn end(&mut self) {
        self.step = Step::FullSpeed;
        self.suspects.clear();
        self.oldest = None;
        self.fruitless_waits = 0;
        self.failed_probes = 0;
        self.is_probed = false;
        self.hurried_outages = 0;
    }

    /// A second has passed. Returns whether the next step needs a new connection.
    pub fn tick(&mut self, is_sending: bool) -> bool {
        self.topics.retain(|_, it| {
            it.seconds_left -= 1;
            it.seconds_left > 0
        });
        if let Some((_, seconds)) = &mut self.connection.control {
            *seconds += 1;
            if *seconds >= CONTROL_SECONDS && !is_sending {
                self.connection.control = None;
                self.control_failures = 0;
            }
        }
        if is_sending || self.step == Step::FullSpeed {
            return false;
        }
        if self.connection.has_late_witness {
            self.step = Step::OneByOne;
            return true;
        }
        self.connection.idle_seconds += 1;
        let is_last_wait = self.step == Step::Witness && self.fruitless_waits > 1;
        if self.connection.idle_seconds < if is_last_wait { LONG_WAIT_SECONDS } else { WAIT_SECONDS } {
            return false;
        }
        match self.step {
            Step::Witness => {
                self.fruitless_waits = self.fruitless_waits.saturating_add(1);
                self.step = Step::OneByOne;
            }
            Step::Probe => self.on_probe_failure(),
            Step::OneByOne | Step::FullSpeed => self.end(),
        }
        true
    }
}
