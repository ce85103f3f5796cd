//! The index of a table as a sequence of pieces, for the index file.

use std::sync::Arc;

use bytes::Bytes;
use rookery_base::clock::Moment;
use rookery_base::ids::BrokerId;
use serde::{Deserialize, Serialize};

use super::{Arrivals, Identities, Space, Table, Topics, Totals};
use crate::retained::Time;
use crate::retained::publisher::Identity;
use crate::retained::tree::Tree;

#[derive(Debug, Serialize, Deserialize)]
pub(in crate::retained) enum Piece {
    Leaf(Bytes),
    /// Follows the broker's leaves.
    Broker {
        id: u128,
        digests: Vec<u64>,
        totals: [usize; 5],
    },
    End {
        latest: u64,
        epoch: u64,
        generation: u64,
        arrived: u64,
    },
    /// Precedes [`Piece::Broker`], since version 2 of the index file.
    Identities {
        messages: Vec<(Identity, u64)>,
        bytes: Vec<(Identity, u64)>,
    },
}

impl Table {
    /// The index as it is now, whatever changes while the pieces are taken. The call costs one step for each broker.
    pub(in crate::retained) fn snapshot(&self) -> impl Iterator<Item = Piece> + Send + use<> {
        let pieces = |(broker, topics): (BrokerId, Arc<Topics>)| {
            let Topics { tree, digests, identities, totals } = Arc::unwrap_or_clone(topics);
            let totals = [totals.messages, totals.records, totals.bytes, totals.memory, totals.disk];
            let held = Piece::Identities {
                messages: identities.messages.amounts().collect(),
                bytes: identities.bytes.amounts().collect(),
            };
            let last = Piece::Broker { id: broker.0, digests: digests.to_vec(), totals };
            tree.into_leaves().map(|leaf| Piece::Leaf(leaf.into())).chain([held, last])
        };
        let (latest, arrived) = (self.latest.0, self.arrivals.last);
        let end = Piece::End { latest, epoch: self.epoch, generation: self.generation, arrived };
        self.brokers.clone().into_iter().flat_map(pieces).chain([end])
    }

    /// The table of a snapshot. `None` if pieces are missing.
    pub(in crate::retained) fn load(space: Space, now: Moment, pieces: impl Iterator<Item = Piece>) -> Option<Self> {
        let (mut table, mut leaves) = (Self::within(space), Vec::new());
        let mut identities = Identities::default();
        for piece in pieces {
            match piece {
                Piece::Leaf(leaf) => leaves.push(leaf.into()),
                Piece::Identities { messages, bytes } => {
                    identities =
                        Identities { messages: messages.into_iter().collect(), bytes: bytes.into_iter().collect() };
                }
                Piece::Broker { id, digests, totals: [messages, records, bytes, memory, disk] } => {
                    let totals = Totals { messages, records, bytes, memory, disk };
                    let tree = Tree::from_leaves(std::mem::take(&mut leaves));
                    let identities = std::mem::take(&mut identities);
                    let topics = Topics { tree, identities, digests: digests.try_into().ok()?, totals };
                    table.brokers.insert(BrokerId(id), Arc::new(topics));
                    table.resize(BrokerId(id), Totals::default(), totals);
                }
                Piece::End { latest, epoch, generation, arrived } => {
                    let arrivals = Arrivals { last: arrived, base: arrived, loaded: now };
                    return Some(Self { latest: Time(latest), epoch: epoch + 1, generation, arrivals, ..table });
                }
            }
        }
        None
    }
}
