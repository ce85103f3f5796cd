//! `rookery.ingest.v1.Ingests`.

use rookery_cluster::metadata::{self, BucketAccess, IngestPatch};
use rookery_proto::ingest::ingests_server::Ingests;
use rookery_proto::ingest::{
    ChangeIngestRequest, CreateKeyRequest, Destination, Done, Ingest, IngestRequest, Key, ListIngestsResponse,
    ListKeysResponse, NodeProgress, View,
};
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status, async_trait};

use super::{GrpcApi, misplaced};
use crate::api::action::{
    Action, BrokerRef, DestinationFields, Hidden, IngestAction, IngestFields, KeyFields, output_names, outputs,
};
use crate::api::error::ApiError;
use crate::api::page::{Listed, Page};
use crate::api::reply::{IngestKeyView, IngestReply, Reply};
use crate::api::time::rfc3339;

type Answer<T> = Result<Response<T>, Status>;

#[async_trait]
impl Ingests for GrpcApi {
    async fn create(&self, request: Request<ChangeIngestRequest>) -> Answer<Ingest> {
        self.change_ingest(request, IngestAction::Create).await
    }

    async fn list(&self, request: Request<IngestRequest>) -> Answer<ListIngestsResponse> {
        let (metadata, _, r) = request.into_parts();
        let action = BrokerRef::parse(&r.namespace, &r.broker).map(Action::ListIngests);
        let reply = self.run_list(&metadata, Page::after(&r.after, r.most), action).await?;
        let Reply::Ingest(IngestReply::All(Listed { rows, next, .. })) = reply else {
            return Err(misplaced());
        };
        Ok(Response::new(ListIngestsResponse { ingests: rows.iter().map(|record| message(record)).collect(), next }))
    }

    async fn describe(&self, request: Request<IngestRequest>) -> Answer<Ingest> {
        one(self.about(request, |_| Ok(IngestAction::Describe)).await?)
    }

    async fn update(&self, request: Request<ChangeIngestRequest>) -> Answer<Ingest> {
        self.change_ingest(request, IngestAction::Update).await
    }

    async fn delete(&self, request: Request<IngestRequest>) -> Answer<Done> {
        self.about(request, |_| Ok(IngestAction::Delete)).await.map(|_| Response::new(Done {}))
    }

    async fn set_view(&self, request: Request<IngestRequest>) -> Answer<Ingest> {
        one(self.about(request, IngestAction::set_view).await?)
    }

    async fn remove_view(&self, request: Request<IngestRequest>) -> Answer<Ingest> {
        one(self.about(request, |view| Ok(IngestAction::RemoveView(view))).await?)
    }

    async fn create_key(&self, request: Request<CreateKeyRequest>) -> Answer<Key> {
        let (metadata, _, r) = request.into_parts();
        let action = KeyFields::parse(&r.name, &r.scopes, r.topics).map(IngestAction::CreateKey);
        let reply = self.on_ingest(&metadata, r.ingest.unwrap_or_default(), action).await?;
        let Reply::Ingest(IngestReply::NewKey(new)) = reply else { return Err(misplaced()) };
        Ok(Response::new(key(new)))
    }

    async fn list_keys(&self, request: Request<IngestRequest>) -> Answer<ListKeysResponse> {
        let (metadata, _, r) = request.into_parts();
        let action = BrokerRef::parse(&r.namespace, &r.broker).and_then(|of| IngestAction::ListKeys.on(of, &r.name));
        let reply = self.run_list(&metadata, Page::after(&r.after, r.most), action).await?;
        let Reply::Ingest(IngestReply::Keys(Listed { rows, next, .. })) = reply else { return Err(misplaced()) };
        Ok(Response::new(ListKeysResponse { keys: rows.into_iter().map(key).collect(), next }))
    }

    async fn delete_key(&self, request: Request<IngestRequest>) -> Answer<Done> {
        self.about(request, |key| Ok(IngestAction::DeleteKey(Hidden(key)))).await.map(|_| Response::new(Done {}))
    }
}

impl GrpcApi {
    async fn on_ingest(
        &self,
        metadata: &MetadataMap,
        r: IngestRequest,
        action: Result<IngestAction, ApiError>,
    ) -> Result<Reply, Status> {
        let action = BrokerRef::parse(&r.namespace, &r.broker).and_then(|broker| action?.on(broker, &r.name));
        self.run(metadata, &r.request_id, action).await
    }

    /// Runs the action that `make` makes of the request's subject.
    async fn about(
        &self,
        request: Request<IngestRequest>,
        make: fn(String) -> Result<IngestAction, ApiError>,
    ) -> Result<Reply, Status> {
        let (metadata, _, mut r) = request.into_parts();
        let action = make(std::mem::take(&mut r.subject));
        self.on_ingest(&metadata, r, action).await
    }

    async fn change_ingest(
        &self,
        request: Request<ChangeIngestRequest>,
        make: fn(Box<IngestFields>) -> IngestAction,
    ) -> Answer<Ingest> {
        let (metadata, _, r) = request.into_parts();
        let destination = r.destination.map(|to| {
            let Destination { url, endpoint, region, access_key_id, secret_access_key: secret, profile } = to;
            DestinationFields { url, endpoint, region, access_key_id, secret_access_key: Hidden(secret), profile }
        });
        let action = outputs(&r.outputs).map(|outputs| {
            let (seal_age_ms, seal_bytes, replicated) = (r.seal_age_ms, r.seal_bytes, r.replicated);
            let patch = IngestPatch { destination: None, seal_age_ms, seal_bytes, replicated, outputs };
            make(Box::new(IngestFields { destination, patch }))
        });
        one(self.on_ingest(&metadata, r.ingest.unwrap_or_default(), action).await?)
    }
}

fn one(reply: Reply) -> Answer<Ingest> {
    let Reply::Ingest(IngestReply::One { record, first_key, nodes }) = reply else { return Err(misplaced()) };
    let nodes = nodes.into_iter().map(|(node, progress)| NodeProgress { node, progress }).collect();
    Ok(Response::new(Ingest { first_key: first_key.map(key), nodes, ..message(&record) }))
}

fn key(IngestKeyView { id, name, scopes, topics, created_on, revoked, text }: IngestKeyView) -> Key {
    let (scopes, api_key) = (scopes.into_iter().map(str::to_owned).collect(), text.unwrap_or_default());
    Key { id, name, scopes, topics, created_on: rfc3339(created_on), revoked, api_key }
}

fn message(record: &metadata::Ingest) -> Ingest {
    let settings = &record.settings;
    let mut destination = Destination { url: settings.destination.to_string(), ..Destination::default() };
    if let metadata::Destination::Bucket(bucket) = settings.destination.clone() {
        destination.endpoint = bucket.endpoint.unwrap_or_default();
        destination.region = bucket.region.unwrap_or_default();
        match bucket.access {
            BucketAccess::Node { profile } => destination.profile = profile.unwrap_or_default(),
            BucketAccess::Key { id, .. } => destination.access_key_id = id,
        }
    }
    let view =
        |metadata::IngestView { version, text }| View { name: version.name, version: version.number, definition: text };
    Ingest {
        name: record.name.to_string(),
        destination: Some(destination),
        seal_age_ms: settings.seal_age_ms,
        seal_bytes: settings.seal_bytes,
        replicated: settings.replicated,
        outputs: output_names(settings.outputs),
        views: record.views.iter().cloned().map(view).collect(),
        created_on: rfc3339(record.created_on),
        modified_on: rfc3339(record.modified_on),
        first_key: None,
        nodes: Vec::new(),
    }
}
