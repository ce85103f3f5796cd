//! Control calls over gRPC, and their encoding.

use std::sync::Arc;
use std::time::Duration;

use rookery_base::consensus::BoxFuture;
use rookery_base::distance::Distance;
use rookery_base::ids::{
    BrokerId, Epoch, GroupId, Incarnation, IncarnationNumber, LogIndex, NodeId, Nonce, SessionId, WorkerId,
};
use rookery_base::limits::{LEASE_ANSWER, MAX_GRPC_MESSAGE_BYTES};
use rookery_net::{Purpose, SharedPeers, answer_of};
use rookery_proto::control as wire;
use rookery_proto::control::control_client::ControlClient as Client;
use rookery_shard::worker_api::{Home, SessionGrant};
use rookery_shard::{ClaimKey, Claimant, Refusal};
use tonic::transport::Channel;
use tonic::{Code, Request, Status};

use super::{ControlClient, ControlError, Notice, NoticeKind};
use crate::leases::{Renewal, Verdict};

/// Time limit for a short call: the same as for a lease renewal.
const CALL_TIMEOUT: Duration = LEASE_ANSWER;

/// [`ControlClient`] on the peers' control connections.
pub struct GrpcControl {
    peers: SharedPeers,
}

impl GrpcControl {
    /// Uses the control connections of `peers`.
    pub fn new(peers: SharedPeers) -> Self {
        Self { peers }
    }

    fn client(&self, peer: NodeId) -> Result<Client<Channel>, ControlError> {
        let channel = self.peers.channel(peer, Purpose::Control).ok_or(ControlError::Unreachable)?;
        Ok(Client::new(channel).max_decoding_message_size(MAX_GRPC_MESSAGE_BYTES))
    }
}

impl ControlClient for GrpcControl {
    fn distance(&self, node: NodeId) -> Distance {
        self.peers.distance(node).unwrap_or_default()
    }

    fn renew(&self, leader: NodeId, renewal: Renewal) -> BoxFuture<'_, Result<Verdict, ControlError>> {
        Box::pin(async move {
            let message = wire::RenewLeaseRequest {
                incarnation: Some(incarnation_to_wire(renewal.incarnation)),
                disk_hangs: renewal.disk_hangs,
                follows_in_term: renewal.follows.unwrap_or(0),
            };
            let mut client = self.client(leader)?;
            let call = client.renew_lease(within(message, LEASE_ANSWER));
            // A broken link may first show by missing pings. A lease hardly lasts that long, so this call watches the
            // link itself.
            let answer = answer_of(&self.peers, leader, call).await.map_err(failed)?;
            verdict_from_wire(answer.into_inner().verdict())
        })
    }

    fn notify(&self, to: NodeId, notices: Vec<Notice>) -> BoxFuture<'_, Result<(), ControlError>> {
        Box::pin(async move {
            let message = wire::NotifyRequest { notices: notices.iter().map(notice_to_wire).collect() };
            self.client(to)?.notify(within(message, CALL_TIMEOUT)).await.map_err(failed)?;
            Ok(())
        })
    }

    fn ended(
        &self,
        node: NodeId,
        group: GroupId,
        sessions: Vec<SessionId>,
    ) -> BoxFuture<'_, Result<Vec<SessionId>, ControlError>> {
        Box::pin(async move {
            let sessions = sessions.into_iter().map(|id| id.0).collect();
            let message = wire::EndedSessionsRequest { group: group.0, sessions };
            let answer = self.client(node)?.ended_sessions(within(message, CALL_TIMEOUT)).await.map_err(failed)?;
            Ok(answer.into_inner().ended.into_iter().map(SessionId).collect())
        })
    }

    fn subscribers(
        &self,
        node: NodeId,
        own: Incarnation,
        broker: BrokerId,
        filters: Arc<[Arc<str>]>,
    ) -> BoxFuture<'_, Result<Vec<u32>, ControlError>> {
        Box::pin(async move {
            let message = wire::CountSubscribersRequest {
                by: Some(incarnation_to_wire(own)),
                broker: bytes::Bytes::copy_from_slice(&broker.0.to_be_bytes()),
                filters: filters.iter().map(|filter| filter.to_string()).collect(),
            };
            let answer = self.client(node)?.count_subscribers(within(message, CALL_TIMEOUT)).await.map_err(failed)?;
            Ok(answer.into_inner().subscribers)
        })
    }

    fn report_stuck(&self, leader: NodeId, incarnation: Incarnation) -> BoxFuture<'_, Result<(), ControlError>> {
        Box::pin(async move {
            let message = wire::ReportStuckRequest { incarnation: Some(incarnation_to_wire(incarnation)) };
            self.client(leader)?.report_stuck(within(message, CALL_TIMEOUT)).await.map_err(failed)?;
            Ok(())
        })
    }

    fn wait_applied(
        &self,
        node: NodeId,
        index: LogIndex,
        limit: Duration,
    ) -> BoxFuture<'_, Result<Incarnation, ControlError>> {
        Box::pin(async move {
            let message = wire::WaitAppliedRequest { index: index.0 };
            let answer = self.client(node)?.wait_applied(within(message, limit)).await.map_err(failed)?;
            incarnation_from_wire(answer.into_inner().incarnation).map_err(failed)
        })
    }
}

fn within<T>(message: T, timeout: Duration) -> Request<T> {
    let mut request = Request::new(message);
    request.set_timeout(timeout);
    request
}

fn failed(status: Status) -> ControlError {
    match status.code() {
        Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled => ControlError::Unreachable,
        _ => ControlError::Status(status.message().to_owned()),
    }
}

pub(super) fn incarnation_to_wire(incarnation: Incarnation) -> wire::Incarnation {
    wire::Incarnation { node: incarnation.node.0, number: incarnation.number.0 }
}

pub(super) fn incarnation_from_wire(incarnation: Option<wire::Incarnation>) -> Result<Incarnation, Status> {
    let incarnation = incarnation.ok_or_else(|| Status::invalid_argument("the incarnation is missing"))?;
    Ok(Incarnation { node: NodeId(incarnation.node), number: IncarnationNumber(incarnation.number) })
}

/// Decodes the ID of a broker.
///
/// # Errors
/// `broker` does not have 16 bytes.
pub fn broker_from_wire(broker: &[u8]) -> Result<BrokerId, Status> {
    let bytes = broker.try_into().map_err(|_| Status::invalid_argument("a broker id is 16 bytes"))?;
    Ok(BrokerId(u128::from_be_bytes(bytes)))
}

pub(super) fn verdict_to_wire(verdict: Verdict) -> wire::renew_lease_response::Verdict {
    use wire::renew_lease_response::Verdict as Wire;
    match verdict {
        Verdict::Granted => Wire::Granted,
        Verdict::Ended => Wire::Ended,
        Verdict::Refused => Wire::Refused,
        Verdict::Quarantined => Wire::Quarantined,
        Verdict::NotLeader => Wire::NotLeader,
    }
}

fn verdict_from_wire(verdict: wire::renew_lease_response::Verdict) -> Result<Verdict, ControlError> {
    use wire::renew_lease_response::Verdict as Wire;
    match verdict {
        Wire::Granted => Ok(Verdict::Granted),
        Wire::Ended => Ok(Verdict::Ended),
        Wire::Refused => Ok(Verdict::Refused),
        Wire::Quarantined => Ok(Verdict::Quarantined),
        Wire::NotLeader => Ok(Verdict::NotLeader),
        Wire::Unspecified => Err(ControlError::Status("the verdict is missing".into())),
    }
}

pub(super) fn notice_to_wire(notice: &Notice) -> wire::Notice {
    use wire::notice::Kind;
    let (kind, epoch) = match notice.kind {
        NoticeKind::Granted { epoch, .. } => (Kind::Granted, epoch),
        NoticeKind::Revoked { epoch } => (Kind::Revoked, epoch),
        NoticeKind::Refused(Refusal::Superseded) => (Kind::Superseded, Epoch(0)),
        NoticeKind::Refused(Refusal::TooFast) => (Kind::TooFast, Epoch(0)),
        NoticeKind::Refused(Refusal::Expired | Refusal::Moving) => (Kind::Expired, Epoch(0)),
        NoticeKind::Refused(
            Refusal::QuotaExceeded | Refusal::EventsBehind | Refusal::OtherOwner | Refusal::NoRoomForWill,
        ) => (Kind::Full, Epoch(0)),
        NoticeKind::Refused(Refusal::Outdated) => (Kind::Outdated, Epoch(0)),
    };
    let session = match notice.kind {
        NoticeKind::Granted { session: Some(grant), .. } => Some(wire::Session {
            id: grant.id.0,
            present: grant.present,
            home: grant.home.map(|home| incarnation_to_wire(home.incarnation)),
            worker: grant.home.map_or(0, |home| u32::from(home.worker.0)),
        }),
        _ => None,
    };
    wire::Notice {
        to: Some(incarnation_to_wire(notice.to.incarnation)),
        nonce: notice.to.nonce.0,
        broker: bytes::Bytes::copy_from_slice(&notice.key.broker.0.to_be_bytes()),
        client: notice.key.client.to_string(),
        kind: kind.into(),
        epoch: epoch.0,
        session,
    }
}

fn session_from_wire(session: wire::Session) -> Result<SessionGrant, Status> {
    let worker = u16::try_from(session.worker).map_err(|_| Status::invalid_argument("a worker id has 16 bits"))?;
    let worker = WorkerId(worker);
    let home = session
        .home
        .map(|incarnation| incarnation_from_wire(Some(incarnation)))
        .transpose()?
        .map(|incarnation| Home { incarnation, worker });
    Ok(SessionGrant { id: SessionId(session.id), present: session.present, home })
}

/// Skips the notices with which a leader of 0.2.0 tells a worker of 0.1.0 to discard a session.
pub(super) fn notices_from_wire(request: wire::NotifyRequest) -> Result<Vec<Notice>, Status> {
    let notices = request.notices.into_iter().filter(|notice| notice.kind() != wire::notice::Kind::Discard);
    notices.map(notice_from_wire).collect()
}

pub(super) fn notice_from_wire(notice: wire::Notice) -> Result<Notice, Status> {
    use wire::notice::Kind;
    let epoch = Epoch(notice.epoch);
    let session = notice.session.map(session_from_wire).transpose()?;
    let kind = match notice.kind.try_into().unwrap_or(Kind::Unspecified) {
        Kind::Granted => NoticeKind::Granted { epoch, session },
        Kind::Revoked => NoticeKind::Revoked { epoch },
        Kind::Superseded => NoticeKind::Refused(Refusal::Superseded),
        Kind::TooFast => NoticeKind::Refused(Refusal::TooFast),
        Kind::Expired => NoticeKind::Refused(Refusal::Expired),
        Kind::Full => NoticeKind::Refused(Refusal::QuotaExceeded),
        Kind::Outdated => NoticeKind::Refused(Refusal::Outdated),
        Kind::Unspecified | Kind::Discard => return Err(Status::invalid_argument("the notice has an unknown kind")),
    };
    let to = Claimant { incarnation: incarnation_from_wire(notice.to)?, nonce: Nonce(notice.nonce) };
    let key = ClaimKey { broker: broker_from_wire(&notice.broker)?, client: notice.client.into() };
    Ok(Notice { to, key, kind })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notices_survive_the_wire() {
        let incarnation = Incarnation { node: NodeId(3), number: IncarnationNumber(9) };
        let kinds = [
            NoticeKind::Granted { epoch: Epoch(4), session: None },
            NoticeKind::Granted {
                epoch: Epoch(4),
                session: Some(SessionGrant {
                    id: SessionId(2),
                    present: true,
                    home: Some(Home { incarnation, worker: WorkerId(3) }),
                }),
            },
            NoticeKind::Granted {
                epoch: Epoch(4),
                session: Some(SessionGrant { id: SessionId(2), present: false, home: None }),
            },
            NoticeKind::Revoked { epoch: Epoch(5) },
            NoticeKind::Refused(Refusal::Superseded),
            NoticeKind::Refused(Refusal::TooFast),
            NoticeKind::Refused(Refusal::Expired),
            NoticeKind::Refused(Refusal::QuotaExceeded),
            NoticeKind::Refused(Refusal::Outdated),
        ];
        for kind in kinds {
            let key = ClaimKey { broker: BrokerId(u128::MAX - 1), client: "c".into() };
            let notice = Notice { to: Claimant { incarnation, nonce: Nonce(8) }, key, kind };
            let discard = wire::Notice { kind: wire::notice::Kind::Discard.into(), ..notice_to_wire(&notice) };
            let request = wire::NotifyRequest { notices: vec![discard, notice_to_wire(&notice)] };
            assert_eq!(notices_from_wire(request).ok(), Some(vec![notice]));
        }
    }

    #[test]
    fn a_notice_that_makes_no_sense_is_refused() {
        assert!(notice_from_wire(wire::Notice::default()).is_err());
    }
}
