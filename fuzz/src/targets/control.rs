//! Notices of other nodes about claims.

use prost::Message;
use rookery_cluster::control::fuzz;
use rookery_proto::control::{Incarnation, Notice, NotifyRequest, Session};

/// The input is one request.
pub fn run(input: &[u8]) -> Result<(), String> {
    NotifyRequest::decode(input).map_or(Ok(()), fuzz::notices)
}

/// A notice of each kind.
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
    vec![notices.encode_to_vec()]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_seeds_are_calls() {
        assert!(seeds().iter().all(|seed| run(seed) == Ok(())));
        assert!(NotifyRequest::decode(&seeds()[0][..]).is_ok_and(|request| request.notices.len() == 8));
    }
}
