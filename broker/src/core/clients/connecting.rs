//! The phases of a connection, from CONNECT to its end.

use std::mem;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use rookery_base::clock::Moment;
use rookery_base::ids::{BrokerId, Nonce, WorkerId};
use rookery_shard::worker_api::cut;

use super::connection::{ClaimedWill, Claiming, Conn, Introduction, Phase, Resuming};
use super::{Client, Clients};
use crate::core::keys::ConnKey;
use crate::core::view::{Admitted, Applicant, AuthRequest, Passed};
use crate::mqtt::codec::{Connect, Packet, ReasonCode, Version, encode};
use crate::mqtt::session::Tolerance;
use crate::rare::Rare;

/// A connection's phase, as far as it matters for ending the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    /// No CONNECT has arrived.
    Greeting,
    /// A CONNECT of this version waits for its CONNACK.
    Connecting(Version),
    /// The client is served.
    Active,
    /// The socket is being closed.
    Over,
}

/// The credentials of a client whose CONNECT has arrived.
#[derive(Debug)]
pub enum Credentials {
    /// Those in the CONNECT.
    Unchecked(Box<AuthRequest>),
    /// A local client was admitted before it connected.
    Checked(Box<Admitted>),
}

/// What is left to clean up after a connection has ended.
#[derive(Debug)]
pub enum Remains {
    /// Nothing.
    Nothing,
    /// A claim that was requested.
    Claim(Admitted, Nonce),
    /// A session that was being resumed, and the number of bytes that were buffered for the client.
    Resuming(Box<Resuming>, usize),
    /// A client, and the number of bytes that were buffered for it.
    Client(Box<Client>, usize),
}

impl Clients {
    /// The connection's progress; `None` if it is gone.
    pub fn progress(&self, key: ConnKey) -> Option<Progress> {
        let conn = self.conn(key)?;
        Some(match &conn.phase {
            Phase::Greeting(_) => Progress::Greeting,
            Phase::Active(_) => Progress::Active,
            Phase::Closing | Phase::Releasing(_) => Progress::Over,
            Phase::Authenticating(_) | Phase::Queued(_) | Phase::Claiming(_) | Phase::Resuming(_) => {
                conn.connect().map_or(Progress::Over, |connect| Progress::Connecting(connect.version))
            }
        })
    }

    /// Whether the connection closes once its output is written.
    pub fn is_closing(&self, key: ConnKey) -> bool {
        self.conn(key).is_none_or(Conn::is_closing)
    }

    /// Whether the client has sent DISCONNECT.
    pub fn has_left(&self, key: ConnKey) -> bool {
        self.conn(key).is_some_and(|conn| conn.left)
    }

    /// The client sent DISCONNECT.
    pub fn leaves(&mut self, key: ConnKey) {
        if let Some(conn) = self.conn_mut(key) {
            conn.left = true;
        }
    }

    /// See [`AuthRequest::proxy_certified`].
    pub fn certified_by_proxy(&mut self, key: ConnKey, name: Arc<str>) {
        if let Some(conn) = self.conn_mut(key) {
            conn.introduction.made().proxy_certified = Some(name);
        }
    }

    /// See [`AuthRequest::is_default`].
    pub fn named_by_default(&mut self, key: ConnKey) {
        if let Some(conn) = self.conn_mut(key) {
            conn.introduction.made().is_default = true;
        }
    }

    /// What is known of the connection's client; `None` if the connection has ended.
    pub fn applicant(&self, key: ConnKey) -> Option<Applicant> {
        let conn = self.conn(key)?;
        let admitted = match &conn.phase {
            Phase::Closing | Phase::Releasing(_) => return None,
            Phase::Greeting(admitted) => admitted.as_deref(),
            Phase::Queued(queued) => Some(&queued.admitted),
            Phase::Claiming(claiming) => Some(&claiming.admitted),
            Phase::Authenticating(_) | Phase::Resuming(_) | Phase::Active(_) => conn.client().map(Client::admitted),
        };
        let client = admitted.map(|it| &*it.client).or(conn.connect().map(|it| it.client_id.as_str()));
        let (broker, client) = (admitted.map(|it| it.broker), cut(client.unwrap_or_default()));
        Some(Applicant { from: conn.from, server_name: conn.introduction.server_name.clone(), broker, client })
    }

    /// The client showed these certificates in the TLS handshake.
    pub fn certified(&mut self, key: ConnKey, certificates: Arc<[Bytes]>) {
        if let Some(conn) = self.conn_mut(key) {
            conn.introduction.made().certificates = Some(certificates);
        }
    }

    /// The client was admitted before the connection came here. `is_local`: it is inside a node.
    pub fn set_admitted(&mut self, key: ConnKey, admitted: Box<Admitted>, is_local: bool) {
        if let Some(conn) = self.conn_mut(key) {
            (conn.is_local, conn.phase) = (is_local, Phase::Greeting(Some(admitted)));
        }
    }

    /// Notes which reason codes the client tolerates. A client inside a node handles all of them.
    pub fn set_tolerance(&mut self, key: ConnKey, tolerance: Tolerance) {
        if let Some(conn) = self.conn_mut(key).filter(|conn| !conn.is_local) {
            conn.tolerance = tolerance;
        }
    }

    /// See [`Tolerance::withholds`].
    pub fn withholds(&self, key: ConnKey, reason: ReasonCode) -> bool {
        self.conn(key).is_some_and(|conn| conn.tolerance.withholds(reason, matches!(conn.phase, Phase::Active(_))))
    }

    /// A CONNECT arrived. `None` if the connection is gone.
    pub fn authenticate(&mut self, key: ConnKey, connect: Connect) -> Option<Credentials> {
        let conn = self.conn_mut(key)?;
        if let Phase::Greeting(local) = &mut conn.phase
            && let Some(admitted) = local.take()
        {
            conn.phase = Phase::Authenticating(Box::new(connect));
            return Some(Credentials::Checked(admitted));
        }
        let mut unknown = Introduction::default();
        let known = conn.introduction.existing().unwrap_or(&mut unknown);
        known.presence = known.server_name.as_ref().map(|_| Arc::new(()));
        let request = AuthRequest {
            server_name: known.server_name.clone(),
            is_default: known.is_default,
            proxy_certified: known.proxy_certified.take(),
            is_http: false,
            presence: known.presence.clone(),
            client_id: connect.client_id.clone(),
            user_name: connect.user_name.clone(),
            password: connect.password.clone(),
            certificates: known.certificates.take(),
            from: conn.from,
        };
        conn.phase = Phase::Authenticating(Box::new(Connect { password: None, ..connect }));
        Some(Credentials::Unchecked(Box::new(request)))
    }

    /// The CONNECT whose token is being checked.
    pub fn authenticating(&self, key: ConnKey) -> Option<&Connect> {
        match &self.conn(key)?.phase {
            Phase::Authenticating(connect) => Some(connect),
            _ => None,
        }
    }

    /// What another worker needs to answer the connection's CONNECT.
    pub fn passed(&self, key: ConnKey, admitted: Admitted) -> Option<Passed> {
        let conn = self.conn(key)?;
        let (connect, mut read) = (conn.connect()?, BytesMut::new());
        encode(&Packet::Connect(Box::new(connect.clone())), connect.version, &mut read).ok()?;
        read.extend_from_slice(conn.unread());
        Some(Passed {
            admitted,
            from: conn.from,
            transport: conn.transport,
            is_local: conn.is_local,
            read: read.freeze(),
        })
    }

    /// The authenticated clients of a broker that wait for their CONNACK.
    pub fn connecting_to(&self, broker: BrokerId) -> Vec<(ConnKey, Admitted)> {
        let waiting = self.table.iter().filter_map(|(_, conn)| match &conn.phase {
            Phase::Queued(queued) => Some((conn.key, &queued.admitted)),
            Phase::Claiming(claiming) => Some((conn.key, &claiming.admitted)),
            Phase::Resuming(resuming) => Some((conn.key, resuming.client().admitted())),
            Phase::Greeting(_) | Phase::Authenticating(_) | Phase::Active(_) | Phase::Closing | Phase::Releasing(_) => {
                None
            }
        });
        waiting.filter(|(_, it)| it.broker == broker).map(|(key, it)| (key, it.clone())).collect()
    }

    /// The token is valid. Returns the nonce for a claim on the client ID; `None` if no token was being checked.
    /// `watched`: the claim asks for client events.
    pub fn claim(
        &mut self,
        now: Moment,
        key: ConnKey,
        worker: WorkerId,
        admitted: Admitted,
        will: ClaimedWill,
        watched: bool,
    ) -> Option<Nonce> {
        let nonce = self.new_nonce(worker);
        let conn = self.conn_mut(key)?;
        match mem::replace(&mut conn.phase, Phase::Closing) {
            Phase::Authenticating(connect) => {
                conn.end_check();
                let claiming = Claiming { connect, admitted, nonce, will, since: now };
                conn.phase = Phase::Claiming(Box::new(claiming));
                conn.watched = watched;
            }
            other => {
                conn.phase = other;
                return None;
            }
        }
        self.claims.insert(nonce, key);
        Some(nonce)
    }

    /// The will in the connection's claim.
    pub fn claimed_will(&self, key: ConnKey) -> ClaimedWill {
        match self.conn(key).map(|conn| &conn.phase) {
            Some(Phase::Claiming(claiming)) => claiming.will,
            _ => ClaimedWill::default(),
        }
    }

    /// The connection of the same client that this worker already serves.
    pub fn predecessor(&self, admitted: &Admitted) -> Option<&Client> {
        self.client(self.serving(&(admitted.broker, admitted.client.clone()))?)
    }

    /// Whether the connection's shard makes client events for it.
    pub fn is_watched(&self, key: ConnKey) -> bool {
        self.conn(key).is_some_and(|conn| conn.watched)
    }

    /// A nonce for a claim of this worker.
    pub fn new_nonce(&mut self, worker: WorkerId) -> Nonce {
        self.next_nonce += 1;
        Nonce(u64::from(worker.0) << 48 | self.next_nonce)
    }

    /// The connection of this claim, from the request to the release.
    pub fn by_claim(&self, nonce: Nonce) -> Option<ConnKey> {
        self.claims.get(&nonce).copied()
    }

    /// How many claims are known.
    #[cfg(test)]
    pub fn claims(&self) -> usize {
        self.claims.len()
    }

    /// Whether the connection releases its claim once its output is flushed.
    pub fn is_releasing(&self, key: ConnKey, nonce: Nonce) -> bool {
        self.conn(key).is_some_and(|conn| matches!(conn.phase, Phase::Releasing(its) if its == nonce))
    }

    /// The authentication result of a connection that waits for its claim.
    pub fn claiming(&self, key: ConnKey) -> Option<&Admitted> {
        match &self.conn(key)?.phase {
            Phase::Claiming(claiming) => Some(&claiming.admitted),
            _ => None,
        }
    }

    /// The CONNECT must be refused although the client was authenticated. Returns the client's MQTT version.
    pub fn unclaim(&mut self, key: ConnKey) -> Option<Version> {
        let conn = self.conn_mut(key)?;
        let Phase::Claiming(claiming) = &conn.phase else { return None };
        let (nonce, version) = (claiming.nonce, claiming.connect.version);
        conn.phase = Phase::Greeting(None);
        self.claims.remove(&nonce);
        Some(version)
    }

    /// The claim is granted: [`Clients::begin_resume`] or [`Clients::activate`] comes next.
    pub fn take_claiming(&mut self, key: ConnKey) -> Option<(Box<Connect>, Admitted)> {
        let conn = self.conn_mut(key)?;
        match mem::replace(&mut conn.phase, Phase::Closing) {
            Phase::Claiming(claiming) => Some((claiming.connect, claiming.admitted)),
            other => {
                conn.phase = other;
                None
            }
        }
    }

    /// Waits until the client's session has arrived.
    pub fn begin_resume(&mut self, key: ConnKey, resuming: Resuming) {
        if let Some(conn) = self.conn_mut(key) {
            conn.phase = Phase::Resuming(Box::new(resuming));
        }
    }

    /// The connection's client, while its session is being resumed.
    pub fn resuming(&mut self, key: ConnKey) -> Option<&mut Resuming> {
        match &mut self.conn_mut(key)?.phase {
            Phase::Resuming(resuming) => Some(resuming),
            _ => None,
        }
    }

    /// The session is ready: [`Clients::activate`] comes next.
    pub fn take_resuming(&mut self, key: ConnKey) -> Option<Resuming> {
        let conn = self.conn_mut(key)?;
        match mem::replace(&mut conn.phase, Phase::Closing) {
            Phase::Resuming(resuming) => Some(*resuming),
            other => {
                conn.phase = other;
                None
            }
        }
    }

    /// Answers the CONNECT with `connack` and serves the client from now on.
    pub fn activate(&mut self, key: ConnKey, version: Version, connack: &Packet, client: Box<Client>) {
        if let Some(conn) = self.conn_mut(key) {
            conn.write(version, connack);
            let owner = (client.broker(), client.id().clone());
            (conn.phase, conn.introduction) = (Phase::Active(client), Rare::default());
            self.served.insert(owner, key);
        }
    }

    /// Ends the connection's service, and leaves only its output. `flush_first`: its claim is released after the output
    /// is flushed.
    pub fn retire(&mut self, key: ConnKey, flush_first: bool) -> Remains {
        let Some(conn) = self.conn_mut(key) else { return Remains::Nothing };
        conn.unread = None;
        let buffered = mem::take(&mut conn.accounted);
        let (remains, nonce) = match mem::replace(&mut conn.phase, Phase::Closing) {
            Phase::Claiming(claiming) => {
                self.claims.remove(&claiming.nonce);
                return Remains::Claim(claiming.admitted, claiming.nonce);
            }
            Phase::Active(client) => {
                let nonce = client.nonce();
                (Remains::Client(client, buffered), nonce)
            }
            Phase::Resuming(resuming) => {
                let nonce = resuming.client().nonce();
                (Remains::Resuming(resuming, buffered), nonce)
            }
            releasing @ Phase::Releasing(_) => {
                conn.phase = releasing;
                return Remains::Nothing;
            }
            Phase::Greeting(_) | Phase::Authenticating(_) | Phase::Queued(_) | Phase::Closing => {
                return Remains::Nothing;
            }
        };
        if flush_first {
            conn.phase = Phase::Releasing(nonce);
        } else {
            self.claims.remove(&nonce);
        }
        if let Remains::Client(client, _) = &remains {
            self.forget_served(client, key);
        }
        remains
    }
}
