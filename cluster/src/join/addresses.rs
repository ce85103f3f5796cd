//! Nodes tell each other their addresses. The metadata has all addresses, but a new one needs a majority to be
//! committed. After several nodes came back with new addresses, the majority may not find together without this
//! exchange.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use rookery_base::ids::NodeId;
use rookery_net::pki::NodeTls;
use rookery_net::{PeerGate, SharedNet, TlsPeerChannels};
use rookery_proto::join::addresses_client::AddressesClient;
use rookery_proto::join::addresses_server::{Addresses, AddressesServer};
use rookery_proto::join::{NodeAddress, NodeAddresses};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tonic::{Code, Request, Response, Status};

use super::client::member_at;

/// Nodes that are asked at a time.
const ASKED: usize = 8;
/// Time limit for one exchange, including the connection.
const ANSWER: Duration = Duration::from_secs(3);
/// Addresses that are accepted from one message. A cluster has fewer nodes.
const MAX_NODES: usize = 1024;
/// Longest address: a host name of 253 bytes, a colon and a port of five digits.
const MAX_ADDRESS: usize = 259;
const MAX_MESSAGE_BYTES: usize = MAX_NODES * (MAX_ADDRESS + 32);

/// Exchanges addresses with other nodes.
pub struct AddressExchange {
    /// This node's peer port, as others reach it: `host:port`.
    pub own_address: String,
    /// Connects to others.
    pub net: SharedNet,
    /// This node's certificate.
    pub tls: Arc<NodeTls>,
    /// Stores the addresses that were received.
    pub peers: Arc<TlsPeerChannels>,
    /// Knows the removed nodes, whose addresses are ignored.
    pub gate: PeerGate,
}

impl AddressExchange {
    /// Exchanges addresses with the nodes at `addresses`, whichever they are.
    pub async fn with(self: Arc<Self>, mut addresses: BTreeSet<String>) {
        let mut asked = JoinSet::new();
        addresses.remove(&self.own_address);
        for at in addresses {
            if asked.len() == ASKED {
                asked.join_next().await;
            }
            let exchange = self.clone();
            asked.spawn(async move {
                let why = match timeout(ANSWER, exchange.ask(&at)).await {
                    Ok(Ok(())) => return,
                    Ok(Err(why)) => why,
                    Err(_) => "no response in time".to_owned(),
                };
                tracing::debug!(at, why, "could not exchange addresses");
            });
        }
        asked.join_all().await;
    }

    async fn ask(&self, at: &str) -> Result<(), String> {
        let (found, channel) = member_at(&*self.net, &self.tls, at).await?;
        if found == self.own() {
            return Ok(());
        }
        let mut client = AddressesClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES);
        match client.exchange(self.tell()).await {
            Ok(answer) => self.hear(answer.into_inner()),
            // A node of the first release does not know this call, but its own address is confirmed.
            Err(status) if status.code() == Code::Unimplemented => self.take(found, at.to_owned(), Duration::ZERO),
            Err(status) => return Err(status.to_string()),
        }
        Ok(())
    }

    fn own(&self) -> NodeId {
        self.tls.name().node
    }

    fn tell(&self) -> NodeAddresses {
        let own = (self.own(), self.own_address.clone(), Duration::ZERO);
        let all = self.peers.confirmed_addresses().into_iter().take(MAX_NODES - 1).chain([own]);
        let nodes = all.map(|(node, address, age)| NodeAddress {
            node: node.0,
            address,
            age_ms: u64::try_from(age.as_millis()).unwrap_or(u64::MAX),
        });
        NodeAddresses { nodes: nodes.collect() }
    }

    fn hear(&self, told: NodeAddresses) {
        for NodeAddress { node, address, age_ms } in told.nodes.into_iter().take(MAX_NODES) {
            self.take(NodeId(node), address, Duration::from_millis(age_ms));
        }
    }

    fn take(&self, node: NodeId, address: String, age: Duration) {
        if node != self.own() && self.gate.admits(node) && (1..=MAX_ADDRESS).contains(&address.len()) {
            self.peers.confirm_address(node, address, age);
        }
    }
}

/// The service for members (`net::PeerServer::peers`).
pub fn address_service(exchange: Arc<AddressExchange>) -> AddressesServer<impl Addresses> {
    AddressesServer::new(Answers(exchange)).max_decoding_message_size(MAX_MESSAGE_BYTES)
}

struct Answers(Arc<AddressExchange>);

#[tonic::async_trait]
impl Addresses for Answers {
    async fn exchange(&self, told: Request<NodeAddresses>) -> Result<Response<NodeAddresses>, Status> {
        self.0.hear(told.into_inner());
        Ok(Response::new(self.0.tell()))
    }
}

#[cfg(test)]
#[expect(clippy::disallowed_methods, reason = "tasks of a test end with its runtime")]
mod tests {
    use rookery_base::consensus::BoxFuture;
    use rookery_net::pki::ClusterCa;
    use rookery_net::pki::testing::{CLUSTER, ca, clock, tls};
    use rookery_net::{Gate, Net, PeerServer, TokioNet, serve_peers};
    use tonic::service::Routes;

    use super::*;

    const REMOVED: u64 = 9;

    struct Members;

    impl Gate for Members {
        fn admits(&self, node: NodeId) -> bool {
            node.0 != REMOVED
        }

        fn removed(&self, _: NodeId) -> BoxFuture<'static, ()> {
            Box::pin(std::future::pending())
        }
    }

    async fn node(ca: &ClusterCa, id: u64) -> Arc<AddressExchange> {
        let threads = rookery_net::PeerThreads::of_caller();
        let (net, tls, gate) = (Arc::new(TokioNet), tls(ca, CLUSTER, id), Arc::new(Members));
        let listener = net.listen("127.0.0.1:0".parse().unwrap()).await.unwrap();
        let exchange = Arc::new(AddressExchange {
            own_address: listener.local_addr().unwrap().to_string(),
            net: net.clone(),
            tls: tls.clone(),
            peers: TlsPeerChannels::new(net, tls.clone(), clock(), threads.clone()),
            gate: gate.clone(),
        });
        let peers = Routes::new(address_service(exchange.clone()));
        let server = PeerServer { threads, listener, tls, gate, peers, joins: None, relay: None };
        tokio::spawn(serve_peers(server, Box::pin(std::future::pending())));
        exchange
    }

    #[tokio::test]
    async fn nodes_hear_where_the_others_are_from_one_that_all_reach() {
        let ca = ca(CLUSTER);
        let (stayed, removed) = (node(&ca, 1).await, node(&ca, REMOVED).await);
        let (two, three) = (node(&ca, 2).await, node(&ca, 3).await);
        for moved in [&two, &removed, &three, &two] {
            moved.clone().with(BTreeSet::from([stayed.own_address.clone()])).await;
        }
        let knows = |node: &AddressExchange, of: &AddressExchange| {
            node.peers.address(of.own()).is_some_and(|address| address == of.own_address)
        };
        assert!(knows(&stayed, &two) && knows(&stayed, &three), "they told it themselves");
        assert!(knows(&two, &three) && knows(&three, &two), "it passed their addresses on");
        assert!(!knows(&stayed, &removed) && !knows(&removed, &stayed));
    }
}
