//! SUBACKs and UNSUBACKs that wait for other workers and nodes, for the session's shard, or for counts of subscribers.

use std::sync::Arc;

use super::client::{Client, PENDING_ANSWERS};
use super::reads::Reads;
use crate::mqtt::codec::{PacketId, ReasonCode, Subscribe};
use crate::mqtt::session::Ending;
use crate::rare::Empty;

/// What is under way for a client's SUBSCRIBEs and UNSUBSCRIBEs. Most clients subscribe only once, so it is freed when all is done.
#[derive(Debug, Default)]
pub(super) struct Subscribing {
    /// SUBACKs and UNSUBACKs that wait.
    pub answers: Vec<Answer>,
    /// Changes of subscriptions that the shard has yet to store.
    pub persisting: Option<Persisting>,
    /// A SUBSCRIBE that waits for the other nodes' counts.
    pub counting: Option<Box<Counting>>,
    /// Subscriptions whose retained messages the client has yet to get.
    pub reads: Reads,
}

impl Empty for Subscribing {
    const EMPTY: &'static Self = &Self { answers: Vec::new(), persisting: None, counting: None, reads: Reads::NONE };
}

impl Subscribing {
    pub fn is_done(&self) -> bool {
        self.answers.is_empty() && self.persisting.is_none() && self.counting.is_none() && self.reads.is_empty()
    }
}

/// The answer to a SUBSCRIBE or UNSUBSCRIBE.
#[derive(Debug)]
pub struct Answer {
    /// The packet identifier of the SUBSCRIBE or UNSUBSCRIBE.
    pub packet_id: PacketId,
    /// Whether it answers an UNSUBSCRIBE.
    pub unsubscribe: bool,
    /// A reason code for each filter. Those that still wait may change.
    pub reasons: Vec<ReasonCode>,
    /// Filters whose retained messages follow the SUBACK, with their positions in the packet.
    pub reads: Vec<(usize, Arc<str>)>,
    /// [`Client::retained_seen`] when the packet came.
    pub seen: usize,
    /// How many answers are missing: of barriers, and of the shard.
    pub waiting: usize,
}

/// A SUBSCRIBE that waits for the other nodes' counts of subscribers. The connection is not read from meanwhile.
#[derive(Debug)]
pub struct Counting {
    /// The packet.
    pub subscribe: Subscribe,
    /// Filters for which the client was just counted as a subscriber, and this node's number of subscribers including
    /// the client.
    pub counted: Vec<(Arc<str>, u32)>,
}

/// Changes of a session's subscriptions on their way to its shard.
#[derive(Debug)]
pub struct Persisting {
    /// Identifies these changes in the shard's answer.
    pub token: u64,
    /// The packet whose answer waits for the shard.
    pub packet_id: PacketId,
    /// The filters, each with the options that it had before a SUBSCRIBE.
    pub filters: Vec<(Arc<str>, Option<u64>)>,
}

impl Answer {
    /// Whether the client was granted the subscription at this position.
    pub fn grants(&self, slot: usize) -> bool {
        self.reasons.get(slot).is_some_and(|reason| !reason.is_error())
    }
}

impl Client {
    /// Whether no SUBSCRIBE or UNSUBSCRIBE with this identifier waits for its answer.
    ///
    /// # Errors
    /// The identifier is in use (MQTT-2.2.1-3): the client could not tell the answers apart.
    pub fn check_unused(&self, packet_id: PacketId) -> Result<(), Ending> {
        match self.subscribing.answers.iter().any(|answer| answer.packet_id == packet_id) {
            true => Err(Ending::with(ReasonCode::PROTOCOL_ERROR, "a packet identifier that is in use")),
            false => Ok(()),
        }
    }

    /// Keeps an answer until it may be sent.
    pub fn keep_answer(&mut self, answer: Answer) {
        self.subscribing.made().answers.push(answer);
    }

    /// Whether so many answers wait that nothing is read from the client.
    pub fn has_full_answers(&self) -> bool {
        self.subscribing.answers.len() >= PENDING_ANSWERS
    }

    /// A barrier or the shard has answered for `packet_id`; `note` may change the reason codes. Returns the answer if
    /// this was the last thing that it waited for.
    pub fn advance_answer(&mut self, packet_id: PacketId, note: impl FnOnce(&mut Answer)) -> Option<Answer> {
        let answers = &mut self.subscribing.existing()?.answers;
        let at = answers.iter().position(|answer| answer.packet_id == packet_id)?;
        let answer = &mut answers[at];
        answer.waiting -= 1;
        note(answer);
        let due = (answer.waiting == 0).then(|| answers.swap_remove(at));
        self.subscribing.free_if(Subscribing::is_done);
        due
    }

    /// Changes of subscriptions were sent to the shard. Nothing is read from the client until the shard has answered.
    pub fn begin_persisting(&mut self, persisting: Persisting) {
        self.subscribing.made().persisting = Some(persisting);
    }

    /// The shard has answered for the changes `token`. `None` if they are not the last ones.
    pub fn persisted(&mut self, token: u64) -> Option<Persisting> {
        self.subscribing.existing()?.persisting.take_if(|persisting| persisting.token == token)
    }

    /// Other nodes were asked for their counts. Nothing is read from the client until they have answered.
    pub fn begin_counting(&mut self, counting: Counting) {
        self.subscribing.made().counting = Some(Box::new(counting));
    }

    /// Ends the wait for the other nodes' counts, and returns the SUBSCRIBE.
    pub fn take_counting(&mut self) -> Option<Counting> {
        self.subscribing.existing()?.counting.take().map(|counting| *counting)
    }

    /// Whether the number of subscribers is limited, and the client is not counted for this filter.
    pub fn is_uncounted(&self, filter: &str) -> bool {
        self.admitted.settings.subscribers_per_filter != 0 && !self.counted.contains(filter)
    }

    /// Notes that the client is counted as a subscriber of the filter.
    pub fn count_for(&mut self, filter: Arc<str>) {
        self.counted.made().insert(filter);
    }

    /// Notes that the client is not counted any more; `None` if it was not.
    pub fn uncount_for(&mut self, filter: &str) -> Option<Arc<str>> {
        self.counted.existing()?.take(filter)
    }

    /// The filters for which the client is counted.
    pub fn counted_for(&self) -> impl Iterator<Item = &Arc<str>> {
        self.counted.iter()
    }
}
