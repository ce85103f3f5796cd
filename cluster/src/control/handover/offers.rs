//! Offers sessions to another node: the call, and its encoding.

use std::time::Duration;

use bytes::Bytes;
use rookery_base::ids::{NodeId, SessionId, WorkerId};
use rookery_net::Purpose;
use rookery_proto::control as wire;
use rookery_proto::control::control_client::ControlClient as Client;
use rookery_shard::worker_api::{Home, KeptSession, SessionOffer};
use tonic::{Request, Status};

use crate::control::grpc::{broker_from_wire, incarnation_from_wire, incarnation_to_wire};
use crate::control::{ControlError, Handover};

impl Handover {
    /// Offers sessions to `node`. Returns for each session whether a worker of `node` is its home and fetches the
    /// queue.
    ///
    /// # Errors
    /// The node does not answer `within` that time, or runs a version without this call.
    pub async fn offer(
        &self,
        node: NodeId,
        offers: &[SessionOffer],
        within: Duration,
    ) -> Result<Vec<bool>, ControlError> {
        let channel = self.peers.channel(node, Purpose::Control).ok_or(ControlError::Unreachable)?;
        let mut request = Request::new(wire::OfferSessionsRequest { sessions: offers.iter().map(to_wire).collect() });
        request.set_timeout(within);
        let answer = tokio::time::timeout(within, Client::new(channel).offer_sessions(request)).await;
        let answer = answer.map_err(|_| ControlError::Unreachable)?;
        answer.map(|reply| reply.into_inner().taken).map_err(|status| ControlError::Status(status.message().to_owned()))
    }
}

fn to_wire(offer: &SessionOffer) -> wire::OfferedSession {
    let SessionOffer { session: KeptSession { broker, client, session }, at, from, to } = offer;
    wire::OfferedSession {
        broker: Bytes::copy_from_slice(&broker.0.to_be_bytes()),
        client: client.to_string(),
        session: session.0,
        at: Some(incarnation_to_wire(at.incarnation)),
        at_worker: u32::from(at.worker.0),
        from: Some(incarnation_to_wire(from.incarnation)),
        from_worker: u32::from(from.worker.0),
        to_worker: to.map(|worker| u32::from(worker.0)),
    }
}

pub(in crate::control) fn from_wire(offer: wire::OfferedSession) -> Result<SessionOffer, Status> {
    let worker = |id| u16::try_from(id).map(WorkerId).map_err(|_| Status::invalid_argument("a worker id has 16 bits"));
    let home = |incarnation, id| {
        Ok::<_, Status>(Home { incarnation: incarnation_from_wire(incarnation)?, worker: worker(id)? })
    };
    let (broker, client) = (broker_from_wire(&offer.broker)?, offer.client.into());
    Ok(SessionOffer {
        session: KeptSession { broker, client, session: SessionId(offer.session) },
        at: home(offer.at, offer.at_worker)?,
        from: home(offer.from, offer.from_worker)?,
        to: offer.to_worker.map(worker).transpose()?,
    })
}

#[cfg(test)]
mod tests {
    use rookery_base::ids::{BrokerId, Incarnation, IncarnationNumber};

    use super::*;

    #[test]
    fn offers_survive_the_wire() {
        let home = |incarnation, worker| Home {
            incarnation: Incarnation { node: NodeId(3), number: IncarnationNumber(incarnation) },
            worker: WorkerId(worker),
        };
        let session = KeptSession { broker: BrokerId(u128::MAX - 1), client: "c".into(), session: SessionId(4) };
        for to in [None, Some(WorkerId(0))] {
            let offer = SessionOffer { session: session.clone(), at: home(8, 1), from: home(7, 2), to };
            assert_eq!(from_wire(to_wire(&offer)).ok(), Some(offer));
        }
        assert!(from_wire(wire::OfferedSession::default()).is_err());
    }
}
