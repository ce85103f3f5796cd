//! Invocations: user events whose answer comes back in an `invokeResponse`. They wait among the other events, within
//! the same bounds.

use rookery_edge::outbound::Response;
use rookery_webpubsub::data::{Checked, metadata_of};
use rookery_webpubsub::frames::{Failure, Reply};

use super::JsonSession;
use crate::session::Step;

/// What waits for the answer to a user event.
pub(super) enum Waiter {
    /// A request with this `ackId`. The client gets the answer as a message.
    Request(Option<u64>),
    /// The invocation with this ID. `None`: the client has cancelled it.
    Invocation(Option<String>),
}

impl JsonSession {
    /// The handler still gets the event, but the client gets no response.
    pub(super) fn cancel_invocation(&mut self, id: &str) {
        for waiter in &mut self.events {
            if let Waiter::Invocation(waiting) = waiter {
                waiting.take_if(|waiting| waiting == id);
            }
        }
    }

    pub(super) fn respond(&self, step: &mut Step<'_>, id: &str, answer: &Result<Response, String>) {
        let outcome = answer.as_ref().map(content).map_err(|why| (Failure::InternalServerError, why.as_str()));
        let metadata = answer.as_ref().ok().and_then(metadata);
        self.reply(step, Reply::InvokeResponse { id, outcome, metadata: metadata.as_deref() });
    }
}

/// The body of a handler's answer, unless it is empty.
pub(super) fn content(answer: &Response) -> Option<Checked<'_>> {
    (!answer.body.is_empty()).then(|| Checked::new(answer.header("content-type"), &answer.body))
}

/// The metadata of a handler's answer, as a JSON object.
pub(super) fn metadata(answer: &Response) -> Option<String> {
    let metadata = metadata_of(answer.headers.iter().map(|(name, value)| (name.as_str(), value.as_str())));
    serde_json::to_string(&metadata).ok().filter(|_| !metadata.is_empty())
}
