//! Control calls of other nodes, about claims and about sessions that move.

use prost::Message;
use rookery_cluster::control::fuzz;
use rookery_proto::control::{
    DrainRequest, FetchSessionRequest, FetchSessionResponse, Incarnation, Notice, NotifyRequest, Session,
};

use super::{head, piece, pieces};

/// Most pieces of a session.
const MOST: usize = 64;

/// The first byte selects the call, then comes its message. The pieces of a session each have their length in front.
pub fn run(input: &[u8]) -> Result<(), String> {
    let (how, bytes) = head(input);
    match how % 4 {
        0 => NotifyRequest::decode(bytes).map_or(Ok(()), fuzz::notices),
        1 => FetchSessionRequest::decode(bytes).map_or(Ok(()), fuzz::asked),
        2 => DrainRequest::decode(bytes).map_or(Ok(()), fuzz::drained),
        _ => fuzz::session(
            pieces(bytes).take(MOST).filter_map(|piece| FetchSessionResponse::decode(piece).ok()).collect(),
        ),
    }
}

/// A message for each call.
pub fn seeds() -> Vec<Vec<u8>> {
    let (incarnation, broker) = (Some(Incarnation { node: 3, number: 4 }), bytes::Bytes::from_static(&[7; 16]));
    let session = Some(Session { id: 5, present: true, home: incarnation, worker: 6 });
    let notice = |kind| Notice {
        to: incarnation,
        nonce: 8,
        broker: broker.clone(),
        client: "c".into(),
        kind,
        epoch: 9,
        session,
    };
    let notices = NotifyRequest { notices: (0..8).map(notice).collect() };
    let asked = FetchSessionRequest {
        home: incarnation,
        worker: 1,
        broker: broker.clone(),
        client: "c".into(),
        session: 5,
        take: true,
        epoch: 9,
        by: incarnation,
    };
    let drain = DrainRequest { home: incarnation, worker: 1, broker };
    // Two subscriptions as postcard encodes them, cut into pieces.
    let whole = b"\x02\x03a/#\x07\x01b\x01";
    let part = |kind, bytes: &'static [u8]| {
        let response = FetchSessionResponse { kind, piece: bytes::Bytes::from_static(bytes) };
        piece(&response.encode_to_vec())
    };
    let subscriptions = [part(1, &whole[..4]), part(1, &whole[4..])].concat();
    let state = [part(2, b"state, "), part(2, b"cut")].concat();
    vec![
        [&[0], &notices.encode_to_vec()[..]].concat(),
        [&[1], &asked.encode_to_vec()[..]].concat(),
        [&[2], &drain.encode_to_vec()[..]].concat(),
        [&[3], &subscriptions[..]].concat(),
        [&[3], &state[..]].concat(),
        [&[3], &part(3, b"\x03\x04\x06")[..]].concat(),
        [&[3], &part(4, b"")[..]].concat(),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_seeds_are_calls() {
        assert!(seeds().iter().all(|seed| run(seed) == Ok(())));
        assert!(NotifyRequest::decode(&seeds()[0][1..]).is_ok_and(|request| request.notices.len() == 8));
    }
}
