//! The joining node's side.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use rookery_base::clock::SharedClock;
use rookery_base::ids::{ClusterId, IncarnationNumber, NodeId};
use rookery_net::pki::{
    ALPN_JOIN, CaHash, ClusterSecrets, KeyAndRequest, NodeName, NodeTls, join_client_config, node_of,
};
use rookery_net::{BoxStream, Net, plain};
use rookery_proto::join as proto;
use rookery_proto::join::join_client::JoinClient;
use rookery_proto::join::standing_reply::Standing as Wire;
use rustls::AlertDescription;
use rustls::pki_types::ServerName;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tonic::transport::{Channel, Endpoint, Uri};
use tonic::{Code, Status};

use super::{JoinError, JoinToken, NodeFiles, Standing};

/// Time limit for connecting and verifying the other side.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Time limit for a join, which needs a commit and may wait for an election.
const CALL_TIMEOUT: Duration = Duration::from_secs(15);
/// Attempts while the cluster answers but cannot decide.
const TRIES: u32 = 3;
const PAUSE: Duration = Duration::from_secs(1);

/// What a node tells about itself when it asks to join.
#[derive(Clone, Debug, Default)]
pub struct Joining {
    /// The node's name, unique in the cluster.
    pub name: String,
    /// The addresses where it listens, by purpose ([`super::PEER_ADDRESS`] and others): `host:port`.
    pub addresses: BTreeMap<String, String>,
    /// Host names and IP addresses for its certificate.
    pub hosts: Vec<String>,
    /// The version of its program.
    pub version: String,
    /// Region, from its configuration.
    pub region: String,
    /// Zone, from its configuration.
    pub zone: String,
}

type Tls = TlsStream<BoxStream>;

/// Asks the node at `at` (`host:port` of its peer port) to admit this one, whose key is `own`
/// ([`NodeFiles::joining_key`]). Writes no files: the caller stores the result with [`NodeFiles::store`].
pub async fn join(
    net: &dyn Net,
    clock: SharedClock,
    at: &str,
    token: &JoinToken,
    joining: Joining,
    own: KeyAndRequest,
) -> Result<NodeFiles, JoinError> {
    if token.expires <= clock.wall() {
        return Err(JoinError::TokenExpired);
    }
    let request = request(token, &own, joining);
    let mut tries = 1;
    let reply = loop {
        match ask(net, &clock, at, token.ca, request.clone()).await {
            Err(JoinError::Unavailable(why)) if tries < TRIES => {
                tracing::warn!(at, why, "the cluster is unavailable, trying again");
                tries += 1;
                tokio::time::sleep(PAUSE).await;
            }
            answer => break answer?,
        }
    };
    let files = take(reply, request.name, own.key_pem)?;
    // The CAs must include the one that the token named, and the certificate must belong to this node.
    if !files.tls(clock)?.trusted_hashes().contains(&token.ca) {
        return Err(JoinError::BadReply("it comes from another CA than the join token".to_owned()));
    }
    Ok(files)
}

async fn ask(
    net: &dyn Net,
    clock: &SharedClock,
    at: &str,
    pin: CaHash,
    request: proto::JoinRequest,
) -> Result<proto::JoinReply, JoinError> {
    let channel = open(net, clock, at, &[pin], None).await?;
    match timeout(CALL_TIMEOUT, JoinClient::new(channel).join(request)).await {
        Ok(answer) => Ok(answer.map_err(|status| refused(at, &status))?.into_inner()),
        Err(_) => Err(JoinError::Unavailable("no response in time".to_owned())),
    }
}

/// Asks the node at `at` what it knows about a node. It must belong to the same cluster, whose authority has
/// one of the hashes `pins`.
pub async fn standing(
    net: &dyn Net,
    clock: SharedClock,
    at: &str,
    pins: &[CaHash],
    NodeName { node, cluster }: NodeName,
) -> Result<Standing, JoinError> {
    let channel = open(net, &clock, at, pins, Some(cluster)).await?;
    let mut client = JoinClient::new(channel);
    match timeout(CONNECT_TIMEOUT, client.standing(proto::StandingRequest { node: node.0 })).await {
        Ok(Ok(answer)) => {
            let reply = answer.into_inner();
            Ok(match reply.standing() {
                Wire::Member => {
                    let incarnation = IncarnationNumber(reply.incarnation);
                    Standing::Member { incarnation, live: reply.live, address: reply.address }
                }
                Wire::Removed => Standing::Removed,
                Wire::Unknown | Wire::Unspecified => Standing::Unknown,
            })
        }
        Ok(Err(status)) => Err(refused(at, &status)),
        Err(_) => Err(JoinError::Unavailable("no response in time".to_owned())),
    }
}

async fn open(
    net: &dyn Net,
    clock: &SharedClock,
    at: &str,
    pins: &[CaHash],
    cluster: Option<ClusterId>,
) -> Result<Channel, JoinError> {
    let stream = match timeout(CONNECT_TIMEOUT, connect(net, clock.clone(), at, pins)).await {
        Ok(connected) => connected?,
        Err(_) => return Err(unreachable(at, "no response in time")),
    };
    if cluster.is_some() && name_of(&stream).map(|name| name.cluster) != cluster {
        return Err(JoinError::WrongAuthority { at: at.to_owned() });
    }
    channel_over(stream).await.map_err(|e| version(at, e))
}

async fn connect(net: &dyn Net, clock: SharedClock, at: &str, pins: &[CaHash]) -> Result<Tls, JoinError> {
    let config = join_client_config(pins, clock)?;
    let tcp = net.connect(at).await.map_err(|e| unreachable(at, e))?;
    // The node is verified by the authority's hash, not by this name.
    let name = ServerName::try_from("joining.rookery.internal").map_err(|e| unreachable(at, e))?;
    let stream = TlsConnector::from(config).connect(name, tcp).await.map_err(|e| handshake_failed(at, &e))?;
    if stream.get_ref().1.alpn_protocol() != Some(ALPN_JOIN) {
        return Err(version(at, "it does not support the join protocol"));
    }
    Ok(stream)
}

fn handshake_failed(at: &str, error: &io::Error) -> JoinError {
    let tls = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
    match tls {
        Some(rustls::Error::InvalidCertificate(_)) => JoinError::WrongAuthority { at: at.to_owned() },
        Some(rustls::Error::AlertReceived(AlertDescription::NoApplicationProtocol)) => {
            version(at, "it speaks another version of the join protocol")
        }
        Some(other) => version(at, other),
        None => unreachable(at, error),
    }
}

/// Connects as a member to whichever node of this cluster is at `at`. An error is in the words of an operator.
pub(super) async fn member_at(net: &dyn Net, tls: &NodeTls, at: &str) -> Result<(NodeId, Channel), String> {
    let own = tls.name();
    let name = tls.server_name(own.node).map_err(|e| e.to_string())?;
    let tcp = net.connect(at).await.map_err(|e| plain(&e))?;
    let stream = TlsConnector::from(tls.any_client_config()).connect(name, tcp).await.map_err(|e| plain(&e))?;
    let found = name_of(&stream).filter(|found| found.cluster == own.cluster);
    let found = found.ok_or("a node of another cluster responds there")?;
    Ok((found.node, channel_over(stream).await.map_err(|e| e.to_string())?))
}

/// The node at the other end. A restored cluster shares its authority with the old one, so the name must be checked.
fn name_of(stream: &Tls) -> Option<NodeName> {
    node_of(stream.get_ref().1.peer_certificates()?.first()?).ok().flatten()
}

/// gRPC over an existing connection. It never reconnects, because only this connection was verified.
async fn channel_over(stream: Tls) -> Result<Channel, tonic::transport::Error> {
    let stream = Mutex::new(Some(stream));
    let connector = tower::service_fn(move |_: Uri| {
        let taken = stream.lock().take().map(TokioIo::new);
        async move { taken.ok_or_else(|| io::Error::other("the connection was closed")) }
    });
    Endpoint::from_static("http://joining.rookery.internal").connect_with_connector(connector).await
}

fn request(token: &JoinToken, own: &KeyAndRequest, joining: Joining) -> proto::JoinRequest {
    proto::JoinRequest {
        secret: token.secret.to_vec().into(),
        name: joining.name,
        request_pem: own.request_pem.clone(),
        addresses: joining.addresses.into_iter().collect(),
        hosts: joining.hosts,
        version: joining.version,
        region: joining.region,
        zone: joining.zone,
    }
}

fn take(reply: proto::JoinReply, name: String, key_pem: String) -> Result<NodeFiles, JoinError> {
    let key = |bytes: &[u8]| {
        <[u8; 32]>::try_from(bytes).map_err(|_| JoinError::BadReply("a secret has the wrong size".into()))
    };
    Ok(NodeFiles {
        cluster: reply.cluster.parse().map_err(|_| JoinError::BadReply("it has no cluster id".to_owned()))?,
        node: NodeId(reply.node),
        name,
        peers: reply.peers.into_iter().map(|(id, at)| (NodeId(id), at)).collect(),
        ca_pem: reply.ca_pem,
        cert_pem: reply.certificate_pem,
        key_pem,
        secrets: ClusterSecrets {
            cluster_key: key(&reply.cluster_key)?,
            key_encryption_key: key(&reply.key_encryption_key)?,
        },
    })
}

fn refused(at: &str, status: &Status) -> JoinError {
    let why = status.message().to_owned();
    match status.code() {
        Code::Unauthenticated | Code::InvalidArgument | Code::PermissionDenied => JoinError::Refused(why),
        Code::FailedPrecondition | Code::Unimplemented => version(at, why),
        _ => JoinError::Unavailable(if why.is_empty() { status.code().to_string() } else { why }),
    }
}

fn unreachable(at: &str, why: impl ToString) -> JoinError {
    JoinError::Unreachable { at: at.to_owned(), why: why.to_string() }
}

fn version(at: &str, why: impl ToString) -> JoinError {
    JoinError::Version { at: at.to_owned(), why: why.to_string() }
}
