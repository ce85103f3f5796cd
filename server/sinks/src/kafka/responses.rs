//! What Kafka's responses mean. PURE.

use std::collections::BTreeMap;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{MetadataResponse, ProduceResponse};

use crate::{Address, Outage, printable};

/// Bits of a topic's authorized operations.
const WRITE: i32 = 1 << 4;
const DESCRIBE: i32 = 1 << 8;

/// The leader of each partition, if it has one. Never empty.
pub(super) fn leaders(response: &MetadataResponse, name: &str) -> Result<Vec<Option<Address>>, Outage> {
    let unusable = |why: &str| Outage::new(format!("the Kafka topic {name} cannot be used: {why}"));
    let topic = response.topics.first().ok_or_else(|| unusable("the server did not describe it"))?;
    if let Some(error) = ResponseError::try_from_code(topic.error_code) {
        return Err(unusable(&explain(error, None)));
    }
    // Servers that do not report permissions set neither bit.
    if topic.topic_authorized_operations & (DESCRIBE | WRITE) == DESCRIBE {
        return Err(unusable(&explain(ResponseError::TopicAuthorizationFailed, None)));
    }
    if topic.partitions.is_empty() {
        return Err(unusable("it has no partitions"));
    }
    let brokers: BTreeMap<_, _> = response.brokers.iter().map(|broker| (broker.node_id.0, broker)).collect();
    let mut leaders = vec![None; topic.partitions.len()];
    for partition in &topic.partitions {
        let Some(broker) = brokers.get(&partition.leader_id.0) else { continue };
        let address = u16::try_from(broker.port).ok().and_then(|port| Address::new(&broker.host, port));
        let invalid = || unusable(&format!("a leader advertises the invalid address {}:{}", broker.host, broker.port));
        let leader = leaders.get_mut(partition.partition_index as usize);
        *leader.ok_or_else(|| unusable("the server did not list all partitions"))? = Some(address.ok_or_else(invalid)?);
    }
    Ok(leaders)
}

/// What became of the batch for one partition.
pub(super) enum Outcome {
    Written,
    /// Nothing was written, because of the batch's size or one of its records.
    Rejected(String),
    Failed(Outage),
}

pub(super) fn outcome(response: &ProduceResponse, partition: usize) -> Outcome {
    use ResponseError::{InvalidRecord, InvalidTimestamp, MessageTooLarge, RecordListTooLarge};

    let mut all = response.responses.iter().flat_map(|topic| &topic.partition_responses);
    let Some(found) = all.find(|found| found.index as usize == partition) else {
        return Outcome::Failed(Outage::new(format!("Kafka did not confirm the write to partition {partition}")));
    };
    let Some(error) = ResponseError::try_from_code(found.error_code) else { return Outcome::Written };
    let why = explain(error, found.error_message.as_deref());
    match error {
        MessageTooLarge | RecordListTooLarge | InvalidRecord | InvalidTimestamp => {
            Outcome::Rejected(printable(format!("Kafka rejected the record: {why}")))
        }
        _ => Outcome::Failed(Outage::new(format!("Kafka cannot write to partition {partition}: {why}"))),
    }
}

pub(super) fn explain(error: ResponseError, message: Option<&str>) -> String {
    let why = match (error, message) {
        (_, Some(message)) if !message.is_empty() => message,
        (ResponseError::UnknownTopicOrPartition, _) => "it does not exist",
        (ResponseError::TopicAuthorizationFailed, _) => "the user has no permission to write to the topic",
        (ResponseError::MessageTooLarge, _) => "it exceeds the topic's max.message.bytes",
        _ => return error.to_string(),
    };
    format!("{why} ({error})")
}
