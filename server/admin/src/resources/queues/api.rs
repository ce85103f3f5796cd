//! Named queues in gRPC, REST and JSON.

use rookery_base::topics::MAX_PARTITIONS;
use rookery_metadata::{MAX_ACK_TIMEOUT_S, MAX_DELIVERIES, PARTITION_BYTES};
use rookery_proto::admin;

use super::actions::{create, delete, describe, list, purge, update};
use crate::api::Catalog;
use crate::api::grpc::grpc;
use crate::api::rest::fields::{BROKER, Field, Kind, NAMESPACE, body, path, required};
use crate::api::rest::{BROKER_PATH, routes};
use crate::api::view::{OrNull, Time, view};

view!(admin::Queue as "Queue", |it| {
    name,
    filter,
    /// How long messages are kept for replays, seconds. 0: only until a worker has finished them.
    keep_s,
    partitions,
    /// Bytes that may wait in each partition. As many may be kept for replays.
    partition_bytes,
    /// A delivery fails if it is not acknowledged within so many seconds. 0: no timeout.
    ack_timeout_s,
    /// A message becomes a dead letter after so many failed deliveries. 0: no limit.
    max_deliveries,
    /// Whether a delivery fails if its PUBACK has an error code.
    retry_on_error,
    /// What a full partition does. `broker`: what the broker's limit `queue_full` says.
    when_full,
    /// Whether it has no consumers, and keeps messages only for replays.
    replay_only,
    /// `ready`, or `unknown` if no node has reported some partition. Then the numbers are too low, and the lists empty.
    state,
    /// Messages that no worker has finished.
    messages,
    bytes,
    /// The age of the oldest of them.
    oldest_age_ms,
    /// Connected workers.
    workers,
    /// Messages that no worker has now.
    lag,
    /// Messages that were delivered without an acknowledgement, and will be delivered again.
    retrying,
    /// Messages that have reached `max_deliveries`. `messages` does not count them.
    dead_letters,
    dead_letter_bytes,
    /// Messages that it has dropped at a limit.
    dropped,
    first_dropped_on: OrNull,
    last_dropped_on: OrNull,
    /// Replays that are under way.
    replays,
    /// Messages that the slowest replay of each partition has yet to get.
    replay_lag,
    /// Messages that are kept for replays.
    kept_messages,
    kept_bytes,
    /// For each partition, the position of the oldest message that a replay can get.
    first_positions,
    /// For each partition, the position of the next message.
    next_positions,
    /// For each partition, the messages that no worker has finished.
    partition_messages,
    /// For each partition, the name of the node that hands out its messages.
    nodes,
    created_on: Time,
});

const NAME: Field = path("queue", Kind::Name, "The name of a queue.");
const KEEP: Field = body(
    "keep_s",
    Kind::Number { min: 0, max: u32::MAX as u64 },
    "How long messages are kept for replays, seconds. 0 or absent: only until a consumer has acknowledged them.",
);
const PARTITIONS: Field = body(
    "partitions",
    Kind::Number { min: 1, max: MAX_PARTITIONS as u64 },
    "Over how many partitions its topics are spread; 1 if it is not given.",
);
const BYTES: Field = body(
    "partition_bytes",
    Kind::Number { min: *PARTITION_BYTES.start(), max: *PARTITION_BYTES.end() },
    "Bytes that may wait in each partition; 1 GiB if it is not given. As many may be kept for replays.",
);
const ACK_TIMEOUT: Field = body(
    "ack_timeout_s",
    Kind::Number { min: 0, max: MAX_ACK_TIMEOUT_S as u64 },
    "A delivery fails if the consumer does not acknowledge it within so many seconds. 0: no timeout.",
);
const DELIVERIES: Field = body(
    "max_deliveries",
    Kind::Number { min: 0, max: MAX_DELIVERIES as u64 },
    "A message becomes a dead letter after so many failed deliveries. 0: no limit.",
);
const RETRY: Field = body("retry_on_error", Kind::Flag, "A delivery fails if its PUBACK has an error code.");
const WHEN_FULL: Field = body(
    "when_full",
    Kind::Word(&["broker", "drop_newest", "drop_oldest", "refuse"]),
    "What a full partition does. `broker`: what the broker's limit `queue_full` says.",
);
const REPLAY_ONLY: Field = body(
    "replay_only",
    Kind::Flag,
    "The queue has no consumers, and keeps messages only for replays. It needs a retention period.",
);

pub fn register(catalog: &mut Catalog) {
    grpc!(catalog, admin::queues_server::{Queues, QueuesServer} {
        create(CreateQueueRequest) -> Queue;
        list(ListQueuesRequest) -> ListQueuesResponse { queues };
        describe(QueueRequest) -> Queue;
        update(UpdateQueueRequest) -> Queue;
        purge(QueueRequest) -> Queue;
        delete(QueueRequest) -> DeleteQueueResponse {};
    });
    routes! { catalog, admin:
        /// Lists the queues of a broker by name.
        GET BROKER_PATH "/queues", listQueues: list(ListQueuesRequest { namespace: NAMESPACE, broker: BROKER });
        /// Creates a queue. After the answer, it gets every matching message.
        POST BROKER_PATH "/queues", createQueue: create(CreateQueueRequest {
            namespace: NAMESPACE,
            broker: BROKER,
            name: required(body("name", Kind::Name, "Unique in its broker.")),
            filter: required(body("filter", Kind::Filter, "The topic filter of its messages.")),
            keep_s: KEEP,
            partitions: PARTITIONS,
            partition_bytes: BYTES,
            ack_timeout_s: ACK_TIMEOUT,
            max_deliveries: DELIVERIES,
            retry_on_error: RETRY,
            when_full: WHEN_FULL,
            replay_only: REPLAY_ONLY,
        });
        /// Describes a queue, with its depth, its lag and its positions.
        GET BROKER_PATH "/queues/{queue}", describeQueue:
            describe(QueueRequest { namespace: NAMESPACE, broker: BROKER, name: NAME });
        /// Changes the settings that are given. After the answer, all partitions and nodes use them.
        PATCH BROKER_PATH "/queues/{queue}", updateQueue: update(UpdateQueueRequest {
            namespace: NAMESPACE,
            broker: BROKER,
            name: NAME,
            keep_s: Field { doc: "How long messages are kept for replays, seconds. It cannot change from or to 0.", ..KEEP },
            partition_bytes: Field { doc: "Bytes that may wait in each partition. As many may be kept for replays.", ..BYTES },
            ack_timeout_s: ACK_TIMEOUT,
            max_deliveries: DELIVERIES,
            retry_on_error: RETRY,
            when_full: WHEN_FULL,
            replay_only: REPLAY_ONLY,
        });
        /// Removes all messages of a queue, also those that are kept for replays.
        POST BROKER_PATH "/queues/{queue}/purge", purgeQueue:
            purge(QueueRequest { namespace: NAMESPACE, broker: BROKER, name: NAME });
        /// Deletes a queue with its messages, and disconnects the clients that read it.
        DELETE BROKER_PATH "/queues/{queue}", deleteQueue:
            delete(QueueRequest { namespace: NAMESPACE, broker: BROKER, name: NAME });
    }
}
