//! Finds clients by broker and client ID, for administrators.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::Bound;

use rookery_base::clock::Moment;
use rookery_shard::worker_api::{CLIENTS_PER_PAGE, ClientKey, ClientsWanted, Seek};

use super::{Client, Clients};
use crate::core::keys::ConnKey;
use crate::core::view::Transport;

/// Most steps of one search, because the worker's clients wait in the meantime. A step finds a client, or skips the rest
/// of a broker.
const STEPS: usize = 2 * CLIENTS_PER_PAGE;

/// The connection of a client.
#[derive(Clone, Copy, Debug)]
pub struct Line {
    /// Its address.
    pub from: SocketAddr,
    /// How it is connected.
    pub transport: Transport,
    /// When the connection began.
    pub since: Moment,
}

impl Clients {
    /// The connection over which the client is served.
    pub fn serving(&self, client: &ClientKey) -> Option<ConnKey> {
        self.served.get(client).copied()
    }

    /// The client is not served over the connection `key` any more.
    pub(super) fn forget_served(&mut self, client: &Client, key: ConnKey) {
        let client = (client.broker(), client.id().clone());
        if self.served.get(&client) == Some(&key) {
            self.served.remove(&client);
        }
    }

    /// Connected clients that are wanted. Also returns up to where the search came, if there may be more.
    pub fn find_served(&self, wanted: &ClientsWanted) -> (Vec<ConnKey>, Option<ClientKey>) {
        find(&self.served, wanted)
    }

    /// The connected clients in the order of their keys.
    pub fn served_from(&self, from: Bound<ClientKey>) -> impl Iterator<Item = (ClientKey, ConnKey)> {
        self.served.range((from, Bound::Unbounded)).map(|(client, key)| (client.clone(), *key))
    }

    /// The connection `key`; `None` if it is gone.
    pub fn line(&self, key: ConnKey) -> Option<Line> {
        let conn = self.conn(key)?;
        Some(Line { from: conn.from, transport: conn.transport, since: conn.opened })
    }
}

fn find(index: &BTreeMap<ClientKey, ConnKey>, wanted: &ClientsWanted) -> (Vec<ConnKey>, Option<ClientKey>) {
    let (mut found, mut last) = (Vec::new(), None);
    let mut from = wanted.after.clone().map_or(Bound::Unbounded, Bound::Excluded);
    for _ in 0..STEPS {
        let Some((client, key)) = index.range((from, Bound::Unbounded)).next() else { return (found, None) };
        match wanted.seek(client) {
            Seek::Wanted => {
                found.push(*key);
                last = Some(client.clone());
                from = Bound::Excluded(client.clone());
            }
            Seek::SkipTo(next) => {
                last = last.max(wanted.position_before(&next));
                from = Bound::Included(next);
            }
            Seek::End => return (found, None),
        }
        if found.len() >= wanted.most {
            break;
        }
    }
    (found, last)
}
