//! Owns the clients of a worker: its connections, from the socket to the last byte.
//! A connection's phase is private: each method returns a client only in phases in which the caller may use it. PURE.

mod answers;
mod client;
mod connecting;
mod connection;
mod deadlines;
mod holding;
mod ingest;
mod meter;
mod output;
mod reads;
mod search;
mod table;
mod turns;

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::BytesMut;
use rookery_base::clock::Moment;
use rookery_base::ids::{BrokerId, ClientId, Nonce};

pub use self::answers::{Answer, Counting, Persisting};
pub use self::client::{Client, Durable, Forwarded};
pub use self::connecting::{Credentials, Progress, Remains};
pub use self::connection::{ClaimedWill, Resuming, Stage};
use self::connection::{Conn, Phase};
pub use self::deadlines::{EXPIRED, TOO_MANY_AT_ONCE, UNACCEPTED, Watch};
pub use self::holding::Holding;
pub use self::output::Skipped;
use self::table::{Idle, Table};
pub use self::turns::{FirstRequests, MAY_HAVE_LEFT};
use super::keys::{ConnKey, FOR_TICK, RouteIndex, TenantIndex};
use super::view::{Admitted, Transport};
use crate::mqtt::session::{Ending, OutBuffer, Settings};

/// All clients of a worker.
#[derive(Debug, Default)]
pub struct Clients {
    table: Table,
    generation: u32,
    /// Keys of the connections over which clients are served.
    served: BTreeMap<(BrokerId, ClientId), ConnKey>,
    /// Connections that wait for a claim, hold one, or have yet to release it.
    claims: BTreeMap<Nonce, ConnKey>,
    next_nonce: u64,
    /// Connections that have new output, or are to be closed. Without duplicates.
    dirty: Vec<ConnKey>,
    /// Connections from which packets may be read again, beginning with those that have arrived already.
    resumable: Vec<ConnKey>,
    /// Connections that have to wait because they exceeded their rate of bytes, or for the next tick.
    paced: Vec<ConnKey>,
    /// Connections that are being ended together. Shared messages of one are not given to the others.
    ending: BTreeSet<ConnKey>,
}

/// A change of the bytes that are buffered for a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Buffered {
    /// Its tenant.
    pub tenant: TenantIndex,
    /// Buffered bytes at the last call.
    pub before: usize,
    /// Buffered bytes now.
    pub now: usize,
    /// The part of them that the client has yet to take.
    pub untaken: usize,
    /// Bytes that its socket took in between.
    pub sent: u64,
}

impl Clients {
    /// A new connection.
    pub fn open(
        &mut self,
        now: Moment,
        from: SocketAddr,
        server_name: Option<Arc<str>>,
        transport: Transport,
    ) -> ConnKey {
        let key = self.next_key();
        self.table.insert(Conn::new(key, now, from, server_name, transport));
        key
    }

    /// The key for the next entry of the table.
    fn next_key(&mut self) -> ConnKey {
        self.generation = self.generation.wrapping_add(1);
        ConnKey { index: self.table.vacant_key() as u32, generation: self.generation }
    }

    /// Removes a connection whose socket is gone. [`Clients::retire`] must come first.
    pub fn remove(&mut self, key: ConnKey) {
        if let Some(conn) = self.conn(key) {
            if let Phase::Releasing(nonce) = conn.phase {
                self.claims.remove(&nonce);
            }
            self.table.remove(key.index as usize);
        }
    }

    fn conn(&self, key: ConnKey) -> Option<&Conn> {
        self.table.get(key.index as usize).filter(|conn| conn.key == key)
    }

    fn conn_mut(&mut self, key: ConnKey) -> Option<&mut Conn> {
        self.table.get_mut(key.index as usize).filter(|conn| conn.key == key)
    }

    /// How many connections there are.
    pub fn len(&self) -> usize {
        self.table.len()
    }

    /// How many connections wait for a claim, hold one, or have yet to release it.
    pub fn claimants(&self) -> usize {
        self.claims.len()
    }

    /// Whether the connection still exists.
    pub fn is_open(&self, key: ConnKey) -> bool {
        self.conn(key).is_some()
    }

    /// The client that is served over the connection.
    #[inline]
    pub fn active(&mut self, key: ConnKey) -> Option<&mut Client> {
        match &mut self.conn_mut(key)?.phase {
            Phase::Active(client) => Some(client),
            _ => None,
        }
    }

    /// As [`Clients::active`], for reading.
    pub fn served(&self, key: ConnKey) -> Option<&Client> {
        match &self.conn(key)?.phase {
            Phase::Active(client) => Some(client),
            _ => None,
        }
    }

    /// The client of this key, including one whose session is being resumed.
    pub fn client(&self, key: ConnKey) -> Option<&Client> {
        self.conn(key)?.client()
    }

    /// The client of this key, if subscriptions may be added: a served client, or one whose session is being resumed.
    pub fn subscriber(&mut self, key: ConnKey) -> Option<&mut Client> {
        match &mut self.conn_mut(key)?.phase {
            Phase::Active(client) => Some(client),
            Phase::Resuming(resuming) => Some(resuming.client_mut()),
            _ => None,
        }
    }

    /// The clients with retained messages that must be sent again, see [`Client::unconfirmed`].
    pub fn lacking_confirmations(&mut self) -> Vec<ConnKey> {
        let lacks = |conn: &mut Conn| match &mut conn.phase {
            Phase::Active(client) => client.lacks_confirmations(),
            _ => false,
        };
        let mut keys = Vec::new();
        self.table.for_each_busy(|conn| keys.extend(lacks(conn).then_some(conn.key)));
        keys
    }

    /// All keys.
    pub fn keys(&self) -> Vec<ConnKey> {
        self.table.iter().map(|(_, conn)| conn.key).collect()
    }

    /// The connections that end when the node stops serving. `greeting`: including those that have sent no CONNECT.
    pub fn to_end(&self, greeting: bool) -> Vec<ConnKey> {
        let ends = |conn: &Conn| greeting || !matches!(conn.phase, Phase::Greeting(_));
        self.table.iter().filter(|(_, conn)| ends(conn)).map(|(_, conn)| conn.key).collect()
    }

    /// The authentication results of all served clients, and of those that wait for their turn or their session.
    pub fn admitted(&self) -> impl Iterator<Item = (ConnKey, &Admitted)> {
        self.table.iter().filter_map(|(_, conn)| match &conn.phase {
            Phase::Active(client) => Some((conn.key, client.admitted())),
            Phase::Queued(queued) => Some((conn.key, &queued.admitted)),
            Phase::Resuming(resuming) => Some((conn.key, resuming.client().admitted())),
            _ => None,
        })
    }

    /// Gives new settings to the tenant's clients.
    pub fn reconfigure(&mut self, broker: BrokerId, settings: &Arc<Settings>) {
        self.table.unmark_all();
        self.table.for_each_busy(|conn| {
            let admitted = match &mut conn.phase {
                Phase::Active(client) => &mut client.admitted,
                Phase::Resuming(resuming) => &mut resuming.client_mut().admitted,
                Phase::Queued(queued) => &mut queued.admitted,
                Phase::Claiming(claiming) => &mut claiming.admitted,
                Phase::Greeting(_) | Phase::Authenticating(_) | Phase::Closing | Phase::Releasing(_) => return,
            };
            if admitted.broker == broker {
                admitted.reconfigure(settings);
            }
        });
    }

    /// The largest packet that the client may send now; `None` if nothing is read from the connection. `serving`:
    /// clients may publish on this node.
    #[inline]
    pub fn readable(&self, key: ConnKey, serving: bool) -> Option<usize> {
        self.conn(key).filter(|conn| conn.wants_read(serving)).map(Conn::max_packet)
    }

    /// Whether too many answers wait because the client reads too slowly.
    pub fn is_behind_with_answers(&self, key: ConnKey) -> bool {
        self.conn(key).is_some_and(Conn::is_behind_with_answers)
    }

    /// Takes the bytes that have arrived but were not parsed, and the tenant of the served client. `None` if the
    /// connection is gone.
    pub fn take_unread(&mut self, key: ConnKey) -> Option<(BytesMut, Option<TenantIndex>)> {
        let conn = self.conn_mut(key)?;
        let tenant = match &conn.phase {
            Phase::Active(client) => Some(client.tenant()),
            _ => None,
        };
        Some((conn.unread.take().map_or_else(BytesMut::new, |unread| *unread), tenant))
    }

    /// Keeps bytes that were not parsed, unless the connection is closing.
    pub fn keep_unread(&mut self, key: ConnKey, unread: BytesMut) {
        if let Some(conn) = self.conn_mut(key)
            && !conn.is_closing()
            && !unread.is_empty()
        {
            conn.unread = Some(Box::new(unread));
        }
    }

    /// Counts an incoming packet of `bytes` bytes.
    ///
    /// # Errors
    /// 0x96: more packets per second than the tenant's settings allow.
    pub fn meter(&mut self, now: Moment, key: ConnKey, bytes: usize, is_publish: bool) -> Result<(), Ending> {
        // Some of a local client's packets are the node's own. Its owner counts what the real client sends.
        // A link has no such owner.
        if self.conn(key).is_some_and(|conn| conn.is_local)
            && !(is_publish && self.served(key).is_some_and(|client| client.settings().exempt))
        {
            return Ok(());
        }
        if let Some(client) = self.active(key)
            && client.meter(now, bytes)?
        {
            self.paced.push(key);
        }
        Ok(())
    }

    /// Stops reading from the connection until the next tick.
    pub fn pause(&mut self, key: ConnKey) {
        if let Some(client) = self.active(key) {
            client.is_paced = true;
            self.paced.push(key);
        }
    }

    /// Reads again from connections that meet their rate of bytes again.
    pub fn resume_paced(&mut self, now: Moment) {
        for key in mem::take(&mut self.paced) {
            match self.active(key).map(|client| client.still_waits(now)) {
                Some(true) => self.paced.push(key),
                Some(false) => self.resumable.push(key),
                None => {}
            }
        }
    }

    /// Stops reading from the connection until [`Clients::unblock`] is called for the route.
    pub fn block(&mut self, key: ConnKey, route: RouteIndex) {
        if route == FOR_TICK {
            return self.pause(key);
        }
        if let Some(conn) = self.conn_mut(key) {
            conn.blocked_on = Some(route);
        }
    }

    /// Whether a connection waits for the route.
    pub fn is_any_blocked_on(&self, route: RouteIndex) -> bool {
        self.table.iter().any(|(_, conn)| conn.blocked_on == Some(route))
    }

    /// Reads again from connections that waited for the route.
    pub fn unblock(&mut self, route: RouteIndex) {
        self.table.for_each_busy(|conn| {
            if conn.blocked_on == Some(route) {
                conn.blocked_on = None;
                self.resumable.push(conn.key);
            }
        });
    }

    /// Packets may be read from the connection again.
    pub fn resume(&mut self, key: ConnKey) {
        self.resumable.push(key);
    }

    /// Packets may be read from all connections again.
    pub fn resume_all(&mut self) {
        self.resumable.extend(self.table.iter().map(|(_, conn)| conn.key));
    }

    /// Takes the next connection from which packets may be read again.
    pub fn next_resumable(&mut self) -> Option<ConnKey> {
        self.resumable.pop()
    }

    /// Notes which connections are being ended together.
    pub fn set_ending(&mut self, keys: BTreeSet<ConnKey>) {
        self.ending = keys;
    }

    /// Whether the connection is one of them.
    pub fn is_ending(&self, key: ConnKey) -> bool {
        self.ending.contains(&key)
    }

    /// Takes the connections that have new output, or are to be closed.
    pub fn take_dirty(&mut self, into: &mut Vec<ConnKey>) {
        into.append(&mut self.dirty);
        for key in into.iter() {
            if let Some(conn) = self.conn_mut(*key) {
                conn.dirty = false;
            }
        }
    }

    /// Notes that the connection has something for the driver to do.
    pub fn mark_dirty(&mut self, key: ConnKey) {
        if let Some(conn) = self.conn_mut(key)
            && !mem::replace(&mut conn.dirty, true)
        {
            self.dirty.push(key);
        }
    }

    /// The output that waits for the connection's socket.
    pub fn outbound(&mut self, key: ConnKey) -> Option<&mut OutBuffer> {
        self.conn_mut(key).map(|conn| &mut conn.out)
    }

    /// Measures the client's buffers, and returns the change since the last call.
    pub fn note_buffered(&mut self, key: ConnKey) -> Option<Buffered> {
        let conn = self.conn_mut(key)?;
        let client = conn.client()?;
        let (tenant, now) = (client.tenant(), conn.out.len() + client.session.held_bytes());
        let untaken = conn.out.len() + client.session.queue_memory();
        let before = mem::replace(&mut conn.accounted, now);
        Some(Buffered { tenant, before, now, untaken, sent: conn.out.taken() })
    }

    /// The [`Client::kept_bytes`] of the idle clients, which the next [`Clients::recount`] leaves out.
    pub fn kept_by_idle(&self) -> impl Iterator<Item = (TenantIndex, usize)> {
        self.table.kept_by_idle()
    }

    /// Frees unused buffers, and marks idle connections. Calls `each` for every client that had no mark, with the bytes of
    /// its output, and of the input that is not parsed yet.
    pub fn recount(&mut self, mut each: impl FnMut(ConnKey, &Client, usize, usize)) {
        self.table.mark_idle(|conn| {
            conn.out.shrink();
            if let Phase::Active(client) = &mut conn.phase {
                client.shrink();
            }
            if let Some(client) = conn.client() {
                each(conn.key, client, conn.out.len(), conn.unread().len());
                conn.accounted = conn.out.len() + client.session.held_bytes();
            }
            Idle::of(conn)
        });
    }
}
