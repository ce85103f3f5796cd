//! The steps of messages, for administrators who ask where a message went.

use std::sync::Arc;
use std::time::Duration;

use rookery_base::clock::UnixMillis;
use rookery_base::ids::{BrokerId, ClientId, NodeId};
use rookery_base::text::prefix;
use rookery_base::topics::matches;

/// A trace ends when nobody has asked for its steps for this long.
pub const TRACE_ABANDONED: Duration = Duration::from_secs(15);
/// Traces of one broker at one time. A further one ends the oldest.
pub const TRACES_OF_BROKER: usize = 4;
/// Bytes of a text in a step; longer ones are cut.
pub const TRACED_TEXT: usize = 256;

/// Which messages are traced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TraceWanted {
    /// Identifies the trace. The first question with this number begins it. Each question gets the steps since the
    /// last one.
    pub trace: u64,
    /// The broker.
    pub broker: BrokerId,
    /// Only what this client publishes or gets.
    pub client: Option<ClientId>,
    /// Only messages whose topics match this filter.
    pub filter: Option<Arc<str>>,
}

/// One step of a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TracedStep {
    /// When.
    pub at: UnixMillis,
    /// The node.
    pub node: NodeId,
    /// Identifies a message with QoS 1 or 2 on all nodes; empty for QoS 0.
    pub message: String,
    /// The publisher, or the client that gets the message in this step.
    pub client: String,
    /// The topic; empty if the node does not know it any more.
    pub topic: String,
    /// What happened, as one word.
    pub step: String,
    /// More about it, for people.
    pub detail: String,
}

impl TraceWanted {
    /// Whether a step of this client and topic belongs to the trace.
    pub fn wants(&self, client: &str, topic: &str) -> bool {
        self.client.as_ref().is_none_or(|wanted| **wanted == *client)
            && self.filter.as_ref().is_none_or(|filter| matches(filter, topic))
    }
}

/// The text, cut to [`TRACED_TEXT`] bytes.
pub fn cut(text: &str) -> String {
    if text.len() <= TRACED_TEXT {
        return text.to_owned();
    }
    format!("{}…", prefix(text, TRACED_TEXT))
}

/// Whether a subscriber could take a message now, for people.
pub fn readiness(is_connected: bool, qos: u8, waiting: u64) -> String {
    let state = match (is_connected, qos) {
        (true, _) => "connected",
        (false, 0) => "offline, so it would miss the message",
        (false, _) => "offline; the message would be queued",
    };
    format!("QoS {qos}, {state}, {waiting} messages queued")
}
