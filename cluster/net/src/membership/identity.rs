//! A member's identity within SWIM.

use std::net::SocketAddr;

use rookery_base::ids::{Incarnation, IncarnationNumber, NodeId};
use serde::{Deserialize, Serialize};

/// An incarnation of a node, at an address. Of two identities of one node, the later incarnation wins, then the higher
/// number of renewals. A running node that is considered down renews its identity.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// The node and its incarnation.
    pub incarnation: Incarnation,
    /// How often this incarnation refuted that it was down.
    pub renewals: u16,
    /// Its address for SWIM datagrams.
    pub address: SocketAddr,
}

impl Identity {
    pub(super) fn new(incarnation: Incarnation, address: SocketAddr) -> Self {
        Self { incarnation, renewals: 0, address }
    }

    /// Stands for the unknown node at `address`, to announce this node to it.
    pub(super) fn unknown_at(address: SocketAddr) -> Self {
        Self::new(Incarnation { node: UNKNOWN, number: IncarnationNumber(0) }, address)
    }
}

/// No node has this ID: they start at 1.
const UNKNOWN: NodeId = NodeId(0);

/// The part of an identity that is unique among members: the node. The unknown node equals every other, so that any
/// node accepts an announcement. It never becomes a member.
pub struct Slot(NodeId);

impl PartialEq for Slot {
    fn eq(&self, other: &Self) -> bool {
        self.0 == other.0 || self.0 == UNKNOWN || other.0 == UNKNOWN
    }
}

impl foca::Identity for Identity {
    type Addr = Slot;

    fn renew(&self) -> Option<Self> {
        Some(Self { renewals: self.renewals.saturating_add(1), ..self.clone() })
    }

    fn addr(&self) -> Slot {
        Slot(self.incarnation.node)
    }

    fn win_addr_conflict(&self, adversary: &Self) -> bool {
        (self.incarnation.number, self.renewals) > (adversary.incarnation.number, adversary.renewals)
    }
}
