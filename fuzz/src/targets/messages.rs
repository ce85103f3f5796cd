//! gRPC messages between nodes. If a message can be decoded, encoding and decoding it again gives the same message.

use prost::Message;
use rookery_proto::{control, forward, join, raft};

use super::{ensure, head};

type Check = fn(&[u8]) -> Result<(), String>;

/// All messages of the calls between nodes.
const MESSAGES: &[Check] = &[
    again::<forward::DataRequest>,
    again::<forward::DataReply>,
    again::<forward::InterestRequest>,
    again::<forward::InterestReply>,
    again::<forward::RetainedDigestsRequest>,
    again::<forward::RetainedDigestsReply>,
    again::<forward::RetainedRangesRequest>,
    again::<forward::RetainedRangesReply>,
    again::<control::RenewLeaseRequest>,
    again::<control::NotifyRequest>,
    again::<control::ReportStuckRequest>,
    again::<control::WaitAppliedRequest>,
    again::<control::ClientsRequest>,
    again::<control::ClientsResponse>,
    again::<control::ReadyLevelRequest>,
    again::<control::EndedSessionsRequest>,
    again::<control::EndedSessionsResponse>,
    again::<join::JoinRequest>,
    again::<join::JoinReply>,
    again::<join::NodeAddresses>,
    again::<join::StandingReply>,
    again::<raft::Calls>,
    again::<raft::Replies>,
    again::<raft::SnapshotPiece>,
    again::<raft::SnapshotReply>,
    again::<control::CountSubscribersRequest>,
    again::<control::CountSubscribersResponse>,
];

fn again<M: Message + Default + PartialEq + std::fmt::Debug>(bytes: &[u8]) -> Result<(), String> {
    let Ok(message) = M::decode(bytes) else { return Ok(()) };
    let again = M::decode(&message.encode_to_vec()[..]);
    ensure(again.as_ref() == Ok(&message), || format!("{message:?} became {again:?}"))
}

/// The first byte selects the type of the message, then comes the message.
pub fn run(input: &[u8]) -> Result<(), String> {
    let (which, bytes) = head(input);
    MESSAGES[usize::from(which) % MESSAGES.len()](bytes)
}

/// A batch with a retained message, decoded as every type.
pub fn seeds() -> Vec<Vec<u8>> {
    let retained = forward::Retained { time: 7, topic: "t".into(), message: Some("m".into()), ..Default::default() };
    let run = forward::Run { broker_high: 1, broker_low: 2, count: 1, body: "b".into(), retained: vec![retained] };
    let batch = forward::Batch { seq: 3, runs: vec![run] };
    let request = forward::DataRequest { kind: Some(forward::data_request::Kind::Batch(batch)) };
    let bytes = request.encode_to_vec();
    (0..MESSAGES.len() as u8).map(|which| [&[which], &bytes[..]].concat()).collect()
}
