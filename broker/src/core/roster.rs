//! Lists and describes this worker's clients for administrators.

use rookery_base::topics::Permissions;
use rookery_shard::worker_api::{
    CLIENTS_PER_PAGE, ClientFacts, ClientKey, ClientScan, ClientsFound, ClientsWanted, SeenClient, SeenConnection,
    Subscription, shown_subscriptions,
};

use super::clients::Client;
use super::history::CONNECTIONS_PER_CLIENT;
use super::{ConnKey, Core};

/// Maximum size of the permissions in the description of a client. Long values of variables can exceed it.
const DESCRIBED_ACL_BYTES: usize = 256 << 10;

impl Core {
    /// A page of this worker's clients.
    pub fn list_clients(&self, wanted: &ClientsWanted) -> ClientsFound {
        let most = wanted.most.clamp(1, CLIENTS_PER_PAGE);
        let wanted = ClientsWanted { most, ..wanted.clone() };
        let (keys, up_to) = self.clients.find_served(&wanted);
        let clients = keys.into_iter().filter_map(|key| self.see(key, false)).collect();
        ClientsFound { clients, up_to, ..ClientsFound::default() }
    }

    /// Scans the next slice of this worker's clients. See [`ClientScan::slice`].
    pub fn scan_clients(&self, scan: &mut ClientScan) -> bool {
        let ranks_persistent = !scan.order().is_by_queue();
        let facts = |key| {
            let client = self.clients.client(key).filter(|client| ranks_persistent || client.durable().is_none())?;
            let line = self.clients.line(key)?;
            let session = client.session();
            Some(ClientFacts {
                owner: client.admitted().ownership.owner,
                is_connected: true,
                node: self.incarnation.node,
                address: Some(line.from.ip().to_canonical()),
                since: self.calendar.at(line.since),
                queued: (session.queued() + session.in_flight()) as u64,
                queued_bytes: session.queued_bytes() as u64,
                subscriptions: client.subscriptions() as u64,
            })
        };
        scan.slice(|from| self.clients.served_from(from), facts)
    }

    /// Those of the clients that this worker serves.
    pub fn look_up_clients(&self, keys: &[ClientKey]) -> ClientsFound {
        let clients = keys.iter().filter_map(|client| self.see(self.clients.serving(client)?, false)).collect();
        ClientsFound { clients, ..ClientsFound::default() }
    }

    /// What this worker knows of a client, with subscriptions and recent connections.
    pub fn describe_client(&self, client: &ClientKey) -> ClientsFound {
        let key = self.clients.serving(client);
        ClientsFound {
            clients: key.and_then(|key| self.see(key, true)).into_iter().collect(),
            ended: self.history.of(client, self.incarnation.node),
            ..ClientsFound::default()
        }
    }

    fn subscriptions(&self, key: ConnKey, client: &Client) -> Vec<Subscription> {
        let tenant = &self.tenants[client.tenant()];
        client.filters().filter_map(|filter| Some((filter.clone(), tenant.options(key, filter)?.to_bits()))).collect()
    }

    fn see(&self, key: ConnKey, in_full: bool) -> Option<SeenClient> {
        let (line, client) = (self.clients.line(key)?, self.clients.client(key)?);
        let session = client.session();
        let connection = Some(SeenConnection {
            from: line.from,
            transport: line.transport.name().to_owned(),
            version: session.dialect.name(session.version).to_owned(),
            keep_alive: session.keep_alive(),
        });
        let subscriptions = if in_full { shown_subscriptions(self.subscriptions(key, client)) } else { Vec::new() };
        let admitted = client.admitted();
        Some(SeenClient {
            key: (client.broker(), client.id().clone()),
            node: self.incarnation.node,
            epoch: client.epoch(),
            connection,
            since: self.calendar.at(line.since),
            credential: admitted.jti.to_string(),
            user: admitted.user().map(ToString::to_string).unwrap_or_default(),
            owner: admitted.ownership.owner,
            permissions: Some(admitted.acl.permissions(if in_full {
                DESCRIBED_ACL_BYTES
            } else {
                Permissions::BRIEF_BYTES
            })),
            session_expiry: client.durable().map_or(0, |durable| durable.expiry),
            queued: count(session.queued()),
            queued_bytes: session.queued_bytes() as u64,
            unacknowledged: count(session.in_flight()),
            subscribed: count(client.subscriptions()),
            subscriptions,
        })
    }
}

/// Most past connections in the description of a client: together with the present one, as many as each worker
/// remembers.
pub const PAST_CONNECTIONS: usize = CONNECTIONS_PER_CLIENT;

fn count(n: usize) -> u32 {
    u32::try_from(n).unwrap_or(u32::MAX)
}
