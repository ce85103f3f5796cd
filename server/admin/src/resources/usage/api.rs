//! Usage in gRPC, REST and JSON.

use rookery_proto::admin;

use super::actions::{current, days};
use crate::api::Catalog;
use crate::api::grpc::grpc;
use crate::api::rest::fields::{Field, Kind, query};
use crate::api::rest::{ROOT, routes};
use crate::api::view::{Id, view};

view!(admin::BrokerUsage as "BrokerUsage", |it| {
    account: Id,
    /// Empty, like `broker`, in the daily totals of the account's deleted brokers.
    namespace,
    broker,
    /// A day in UTC. Empty in the current figures.
    day,
    /// For a day, this and the next five figures are peaks.
    connections,
    /// Persistent sessions, connected or offline.
    sessions,
    queued_messages, queued_bytes, retained_messages, retained_bytes,
    /// From clients. In the current figures, each node counts from its start.
    received_messages,
    received_bytes, sent_messages, sent_bytes,
});

view!(admin::CurrentUsageReply, |it| {
    brokers,
    /// The names of nodes that did not answer. What they know is missing.
    absent,
    /// False if the figures lack a node or a shard.
    complete,
});

const NAMESPACE: Field = query("namespace", Kind::Text, "Only the brokers of this namespace.");
const BROKER: Field = query("broker", Kind::Text, "Only this broker of the namespace.");

pub fn register(catalog: &mut Catalog) {
    grpc!(catalog, admin::usage_server::{Usage, UsageServer} {
        current(CurrentUsageRequest) -> CurrentUsageReply;
        days(UsageDaysRequest) -> UsageDaysReply { days };
    });
    routes! { catalog, admin:
        /// Returns what each broker uses now, in the whole cluster.
        GET ROOT "/usage", readUsage: current(CurrentUsageRequest { namespace: NAMESPACE, broker: BROKER });
        /// Lists daily totals by namespace, broker and day. A response has at most 10,000.
        GET ROOT "/usage/days", listUsageDays: days(UsageDaysRequest {
            namespace: NAMESPACE, broker: BROKER,
            from: query("from", Kind::Text, "The first day, such as `2027-01-01`."),
            to: query("to", Kind::Text, "The last day."),
        });
    }
}
