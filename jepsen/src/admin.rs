//! Calls to the administration API of one node.

use std::error::Error;
use std::time::Duration;

use anyhow::{Context, Result};
use rookery_check::history::Reply;
use rookery_proto::admin::backlogs_client::BacklogsClient;
use rookery_proto::admin::brokers_client::BrokersClient;
use rookery_proto::admin::changes_client::ChangesClient;
use rookery_proto::admin::cluster_client::ClusterClient;
use rookery_proto::admin::hubs_client::HubsClient;
use rookery_proto::admin::links_client::LinksClient;
use rookery_proto::admin::namespaces_client::NamespacesClient;
use rookery_proto::admin::push_subscriptions_client::PushSubscriptionsClient;
use rookery_proto::admin::queues_client::QueuesClient;
use rookery_proto::admin::usage_client::UsageClient;
use rookery_proto::admin::{StatusReply, StatusRequest};
use rookery_proto::ingest::ingests_client::IngestsClient;
use tonic::metadata::AsciiMetadataValue;
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Code, Request, Status};

/// Longer than a node waits for a leader, or for the confirmations of other nodes.
const CALL_TIMEOUT: Duration = Duration::from_secs(20);

type Via = InterceptedService<Channel, Bearer>;

#[derive(Clone)]
pub struct Bearer(AsciiMetadataValue);

impl Interceptor for Bearer {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        request.metadata_mut().insert("authorization", self.0.clone());
        request.set_timeout(CALL_TIMEOUT);
        Ok(request)
    }
}

/// The services of one node.
pub struct Admin(Via);

impl Admin {
    pub fn new(channel: Channel, token: &str) -> Result<Self> {
        let bearer = format!("Bearer {token}").parse().ok().context("the API token is not one line of ASCII")?;
        Ok(Self(InterceptedService::new(channel, Bearer(bearer))))
    }

    pub fn namespaces(&self) -> NamespacesClient<Via> {
        NamespacesClient::new(self.0.clone())
    }

    pub fn brokers(&self) -> BrokersClient<Via> {
        BrokersClient::new(self.0.clone())
    }

    pub fn changes(&self) -> ChangesClient<Via> {
        ChangesClient::new(self.0.clone())
    }

    pub fn push(&self) -> PushSubscriptionsClient<Via> {
        PushSubscriptionsClient::new(self.0.clone())
    }

    pub fn hubs(&self) -> HubsClient<Via> {
        HubsClient::new(self.0.clone())
    }

    pub fn links(&self) -> LinksClient<Via> {
        LinksClient::new(self.0.clone())
    }

    pub fn queues(&self) -> QueuesClient<Via> {
        QueuesClient::new(self.0.clone())
    }

    pub fn backlogs(&self) -> BacklogsClient<Via> {
        BacklogsClient::new(self.0.clone())
    }

    pub fn usage(&self) -> UsageClient<Via> {
        UsageClient::new(self.0.clone())
    }

    pub fn ingests(&self) -> IngestsClient<Via> {
        IngestsClient::new(self.0.clone())
    }

    pub fn cluster(&self) -> ClusterClient<Via> {
        ClusterClient::new(self.0.clone())
    }

    pub async fn status(&self) -> Result<StatusReply, String> {
        match tokio::time::timeout(Duration::from_secs(5), self.cluster().status(StatusRequest {})).await {
            Ok(Ok(reply)) => Ok(reply.into_inner()),
            Ok(Err(status)) => Err(status.message().to_owned()),
            Err(_) => Err("no answer".to_owned()),
        }
    }
}

/// What keeps `rookery cluster status` from saying "healthy".
pub fn problem(status: &StatusReply) -> Option<String> {
    let unsettled = (!status.settled).then_some(&status.not_settled_because);
    status.problems.first().or((!status.ready).then_some(&status.not_ready_because)).or(unsettled).cloned()
}

/// What a failed call says about its change. A node answers UNAVAILABLE only if it has changed nothing.
pub fn failure(status: &Status) -> Reply {
    let is_from_node = status.source().is_none();
    let text = status.message().to_owned();
    if is_from_node && status.code() == Code::Unavailable { Reply::Refused(text) } else { Reply::Unknown(text) }
}

/// Whether the same call may succeed a moment later.
pub fn is_passing(status: &Status) -> bool {
    matches!(
        status.code(),
        Code::Unavailable | Code::DeadlineExceeded | Code::Aborted | Code::Cancelled | Code::Unknown
    )
}
