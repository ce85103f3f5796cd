//! The object that describes a push subscription.

use super::{Kind, Member, member};
use crate::api::reply::PushView;
use crate::api::time::rfc3339;

pub const PUSH: &[Member<PushView>] = &[
    member("name", Kind::Text, "", |p| p.push.name.as_str().into()),
    member("filter", Kind::Text, "", |p| p.push.filter.as_str().into()),
    member("url", Kind::Text, "", |p| p.push.target.url.as_str().into()),
    member("dead_letter_topic", Kind::Optional, "Null: messages are sent until the URL takes them.", |p| {
        p.push.target.dead_letter_topic.clone().into()
    }),
    member("attempts", Kind::Number, "How often a request may fail before its messages are dead letters.", |p| {
        p.push.target.attempts.into()
    }),
    member("state", Kind::Text, "`running`, `retrying`, `paused`, `starting` or `unknown`.", |p| p.state.into()),
    member("node", Kind::Text, "The name of the node that runs it; empty: none.", |p| p.node.as_str().into()),
    member("backlog", Kind::Number, "Messages that are not delivered yet.", |p| p.progress.backlog.into()),
    member("lag_ms", Kind::Number, "How long ago the node took the oldest of them from the queue.", |p| {
        p.lag_ms().into()
    }),
    member("failures", Kind::Number, "Failed requests since the URL last took messages.", |p| {
        p.progress.failures.into()
    }),
    member("last_delivery_on", Kind::Optional, "Null: none since the node has run it.", |p| {
        p.progress.delivered_on.map(rfc3339).into()
    }),
    member("last_error", Kind::Optional, "Null: none since the node has run it.", |p| {
        p.progress.error.as_ref().map(|(_, error)| error.as_str()).into()
    }),
    member("last_error_on", Kind::Optional, "", |p| p.progress.error.as_ref().map(|(on, _)| rfc3339(*on)).into()),
    member("client_id", Kind::Text, "The client ID of its session.", |p| p.push.client_id().to_string().into()),
    member("created_on", Kind::Time, "", |p| rfc3339(p.push.created_on).into()),
    member("modified_on", Kind::Time, "", |p| rfc3339(p.push.modified_on).into()),
];
