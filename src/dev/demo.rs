//! Creates the namespace, the broker and the credentials of `rookery dev` through the administration API.

use std::collections::BTreeMap;
use std::time::Duration;

use rookery_proto::admin::access_client::AccessClient;
use rookery_proto::admin::accounts_client::AccountsClient;
use rookery_proto::admin::brokers_client::BrokersClient;
use rookery_proto::admin::cluster_client::ClusterClient;
use rookery_proto::admin::console_client::ConsoleClient;
use rookery_proto::admin::hubs_client::HubsClient;
use rookery_proto::admin::namespaces_client::NamespacesClient;
use rookery_proto::admin::{
    CreateBrokerRequest, CreateConsoleLinkRequest, CreateJoinTokenRequest, CreateNamespaceRequest, HubRequest,
    IssueRequest, ListAccountsRequest, Topics, UpdateAccessRequest,
};
use tonic::metadata::MetadataValue;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status};

use super::{BROKER, DevHub, NAMESPACE};

/// Time limit for a call, which may have to wait for an election.
const CALL: Duration = Duration::from_secs(15);
/// How often a call is repeated while the cluster has no leader.
const TRIES: u32 = 10;
const PAUSE: Duration = Duration::from_millis(500);
/// How long the link to the console works.
const LINK_S: u64 = 24 * 3600;

/// The demo broker.
pub struct Demo {
    channel: Channel,
    token: String,
    /// The broker was created in this run, so credentials of an earlier run are useless.
    fresh: bool,
}

impl Demo {
    /// Creates the namespace and the broker if they do not exist.
    ///
    /// # Errors
    /// The error of the node at `grpc`.
    pub async fn ensure(grpc: &str, token: &str) -> Result<Self, String> {
        let channel = open(grpc).await?;
        let namespace = CreateNamespaceRequest { name: NAMESPACE.to_owned(), ..Default::default() };
        made(
            call(token, namespace, |request| {
                let mut client = NamespacesClient::new(channel.clone());
                async move { client.create(request).await.map(drop) }
            })
            .await,
        )?;
        let broker =
            CreateBrokerRequest { namespace: NAMESPACE.to_owned(), name: BROKER.to_owned(), ..Default::default() };
        let fresh = made(
            call(token, broker, |request| {
                let mut client = BrokersClient::new(channel.clone());
                async move { client.create(request).await.map(drop) }
            })
            .await,
        )?;
        Ok(Self { channel, token: token.to_owned(), fresh })
    }

    /// Admits clients without a credential to all topics.
    ///
    /// # Errors
    /// The error of the node.
    pub async fn admit_anonymous(&self) -> Result<(), String> {
        let all = Topics { publish: vec!["#".into()], subscribe: vec!["#".into(), "$SYS/#".into()], deny: Vec::new() };
        let (namespace, broker) = (NAMESPACE.to_owned(), BROKER.to_owned());
        let message = UpdateAccessRequest { namespace, broker, anonymous_topics: Some(all), ..Default::default() };
        let reply = call(&self.token, message, |request| {
            let mut client = AccessClient::new(self.channel.clone());
            async move { client.update(request).await }
        });
        reply.await.map(drop).map_err(|status| status.message().to_owned())
    }

    /// Creates a hub if it does not exist.
    ///
    /// # Errors
    /// The error of the node.
    pub async fn hub(&self, name: &str) -> Result<DevHub, String> {
        let message = HubRequest { namespace: NAMESPACE.to_owned(), hub: name.to_owned(), ..Default::default() };
        let client = || HubsClient::new(self.channel.clone());
        let reply = match call(&self.token, message.clone(), |request| async { client().keys(request).await }).await {
            Err(status) if status.code() == Code::NotFound => {
                call(&self.token, message, |request| async { client().create(request).await }).await
            }
            reply => reply,
        };
        let hub = reply.map_err(|status| status.message().to_owned())?.into_inner();
        let with_tls = Some(hub.tls_connection_string).filter(|it| !it.is_empty());
        Ok(DevHub { name: hub.name, connection_string: with_tls.unwrap_or(hub.connection_string) })
    }

    /// The ID of the account that has the namespace, which is the cluster's first one.
    ///
    /// # Errors
    /// The error of the node.
    pub async fn account(&self) -> Result<String, String> {
        let reply = call(&self.token, ListAccountsRequest::default(), |request| {
            let mut client = AccountsClient::new(self.channel.clone());
            async move { client.list(request).await }
        });
        let accounts = reply.await.map_err(|status| status.message().to_owned())?.into_inner().accounts;
        Ok(accounts.into_iter().next().map(|account| account.id).unwrap_or_default())
    }

    /// A link to the console; empty if the node has none.
    ///
    /// # Errors
    /// The error of the node.
    pub async fn console(&self) -> Result<String, String> {
        let reply =
            call(&self.token, CreateConsoleLinkRequest { expiration: Some(LINK_S), ..<_>::default() }, |request| {
                let mut client = ConsoleClient::new(self.channel.clone());
                async move { client.create_link(request).await }
            });
        match reply.await {
            Ok(link) => Ok(link.into_inner().url),
            Err(status) if status.code() == Code::FailedPrecondition => Ok(String::new()),
            Err(status) => Err(status.message().to_owned()),
        }
    }

    /// Tokens by client ID: the `known` ones of an earlier run, or `number` new ones.
    ///
    /// # Errors
    /// The error of the node.
    pub async fn credentials(
        &self,
        known: BTreeMap<String, String>,
        number: u32,
    ) -> Result<BTreeMap<String, String>, String> {
        if !self.fresh && !known.is_empty() {
            return Ok(known);
        }
        issue(&self.token, self.channel.clone(), number).await.map_err(|status| status.message().to_owned())
    }
}

/// A join token for one more node, from the node at `grpc`.
///
/// # Errors
/// The error of that node.
pub async fn join_token(grpc: &str, token: &str) -> Result<String, String> {
    let channel = open(grpc).await?;
    let request = CreateJoinTokenRequest { uses: 1, ..Default::default() };
    let reply = call(token, request, |request| {
        let mut client = ClusterClient::new(channel.clone());
        async move { client.create_join_token(request).await }
    });
    reply.await.map(|reply| reply.into_inner().token).map_err(|status| status.message().to_owned())
}

async fn open(grpc: &str) -> Result<Channel, String> {
    let endpoint = Endpoint::from_shared(format!("http://{grpc}")).map_err(|error| error.to_string())?;
    endpoint.timeout(CALL).connect().await.map_err(|error| format!("{grpc} does not respond: {}", cause(&error)))
}

/// The cause of an error whose own text says only "transport error".
pub fn cause(error: &dyn std::error::Error) -> String {
    let mut cause = error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    cause.to_string()
}

async fn issue(token: &str, channel: Channel, number: u32) -> Result<BTreeMap<String, String>, Status> {
    let request = IssueRequest {
        namespace: NAMESPACE.to_owned(),
        broker: BROKER.to_owned(),
        number,
        topic_acl: "#".to_owned(),
        ..Default::default()
    };
    let reply = call(token, request, |request| {
        let mut client = BrokersClient::new(channel.clone());
        async move { client.issue(request).await }
    });
    let credentials = reply.await?.into_inner().credentials;
    Ok(credentials.into_iter().map(|credential| (credential.client_id, credential.token)).collect())
}

/// Whether it was created now; `false` if it existed already.
fn made(result: Result<(), Status>) -> Result<bool, String> {
    match result {
        Ok(()) => Ok(true),
        Err(status) if status.code() == Code::AlreadyExists => Ok(false),
        Err(status) => Err(status.message().to_owned()),
    }
}

async fn call<M, R, F>(token: &str, message: M, send: impl Fn(Request<M>) -> F) -> Result<R, Status>
where
    M: Clone,
    F: Future<Output = Result<R, Status>>,
{
    let mut tries = 1;
    loop {
        match send(authorized(token, message.clone())?).await {
            Err(status) if status.code() == Code::Unavailable && tries < TRIES => {
                tries += 1;
                tokio::time::sleep(PAUSE).await;
            }
            other => return other,
        }
    }
}

/// The request with the API token.
pub fn authorized<M>(token: &str, message: M) -> Result<Request<M>, Status> {
    let mut request = Request::new(message);
    let bearer: MetadataValue<_> =
        format!("Bearer {token}").parse().map_err(|_| Status::invalid_argument("the API token is not text"))?;
    request.metadata_mut().insert("authorization", bearer);
    Ok(request)
}
