//! Copies a node's sessions for a backup that another node makes: the call, and its encoding.

use std::pin::Pin;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::{Stream, StreamExt, stream};
use rookery_base::ids::NodeId;
use rookery_base::limits::{MAX_GRPC_MESSAGE_BYTES, MAX_MOVED_SESSION_BYTES};
use rookery_net::Purpose;
use rookery_proto::control as wire;
use rookery_proto::control::control_client::ControlClient as Client;
use rookery_shard::worker_api::SavedSession;
use serde::{Deserialize, Serialize};
use tonic::{Request, Status};

use super::{ControlError, Handover};

/// Size of a piece, bytes. Much less than `limits::MAX_GRPC_MESSAGE_BYTES`.
const PIECE_BYTES: usize = 1 << 20;
const _: () = assert!(2 * PIECE_BYTES < MAX_GRPC_MESSAGE_BYTES);
/// Largest answer, bytes. The last session in it may have any size.
const MOST_BYTES: usize = MAX_MOVED_SESSION_BYTES + MAX_GRPC_MESSAGE_BYTES;
/// Time limit for an answer.
const WITHIN: Duration = Duration::from_secs(10);

pub(super) type Pieces = Pin<Box<dyn Stream<Item = Result<wire::CopySessionsResponse, Status>> + Send>>;

/// Some of a node's sessions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionCopies {
    /// Copies of the sessions, which stay where they are.
    pub sessions: Vec<SavedSession>,
    /// Position after the last session, for the next request. Empty at the end.
    pub next: Bytes,
}

impl Handover {
    /// Asks `node` for copies of its sessions. `after` is empty, or the position from the last answer.
    ///
    /// # Errors
    /// The node does not answer in time, or runs a version without this call.
    pub async fn copy(&self, node: NodeId, after: Bytes) -> Result<SessionCopies, ControlError> {
        let channel = self.peers.channel(node, Purpose::Control).ok_or(ControlError::Unreachable)?;
        let mut client = Client::new(channel).max_decoding_message_size(MAX_GRPC_MESSAGE_BYTES);
        let answer = async {
            let stream = client.copy_sessions(Request::new(wire::CopySessionsRequest { after })).await?;
            gather(stream.into_inner()).await
        };
        match tokio::time::timeout(WITHIN, answer).await {
            Ok(Ok(copies)) => Ok(copies),
            Ok(Err(status)) => Err(ControlError::Status(status.message().to_owned())),
            Err(_) => Err(ControlError::Unreachable),
        }
    }
}

/// Splits an answer into pieces.
pub(super) fn pieces(copies: &SessionCopies) -> Pieces {
    // Writing to a vector cannot fail, and the types hold nothing that postcard refuses.
    let mut bytes = Bytes::from(postcard::to_stdvec(copies).unwrap_or_default());
    let mut pieces = Vec::new();
    while !bytes.is_empty() {
        let piece = bytes.split_to(bytes.len().min(PIECE_BYTES));
        pieces.push(Ok(wire::CopySessionsResponse { piece }));
    }
    Box::pin(stream::iter(pieces))
}

async fn gather(
    mut pieces: impl Stream<Item = Result<wire::CopySessionsResponse, Status>> + Unpin,
) -> Result<SessionCopies, Status> {
    let mut whole = BytesMut::new();
    while let Some(next) = pieces.next().await {
        let piece = next?.piece;
        if whole.len() + piece.len() > MOST_BYTES {
            return Err(Status::resource_exhausted("the sessions are too large"));
        }
        whole.extend_from_slice(&piece);
    }
    postcard::from_bytes(&whole).map_err(|_| Status::invalid_argument("the sessions are malformed"))
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use rookery_base::ids::{BrokerId, SessionId, WorkerId};

    use super::*;

    #[test]
    fn sessions_of_any_size_survive_the_wire() {
        let session = |bytes: usize| SavedSession {
            broker: BrokerId(9),
            client: "c".into(),
            session: SessionId(3),
            worker: WorkerId(1),
            subscriptions: vec![("a/+".into(), 1)],
            state: vec![7; bytes].into(),
        };
        for sizes in [&[][..], &[5, 6], &[3 * PIECE_BYTES]] {
            let sessions = sizes.iter().map(|bytes| session(*bytes)).collect();
            let copies = SessionCopies { sessions, next: Bytes::from_static(b"there") };
            let came = gather(pieces(&copies)).now_or_never().expect("is there");
            assert_eq!(came.ok(), Some(copies));
        }
        let cut = gather(stream::iter([Ok(wire::CopySessionsResponse { piece: vec![9].into() })]));
        assert!(cut.now_or_never().expect("is there").is_err());
    }
}
