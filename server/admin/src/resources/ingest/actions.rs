//! Actions on ingests and their views.

pub mod deleted;
pub(crate) mod destination;
pub mod keys;
pub mod rebuild;
mod trial;

use std::sync::Arc;

use rookery_base::ids::{IngestId, NodeId};
use rookery_ingest::view::View;
use rookery_metadata::{
    BucketAccess, CommandBody, Destination, Ingest, IngestChange, IngestPatch, IngestSettings, IngestView, KeyScope,
    Name, Outputs, ViewVersion,
};
use rookery_proto::ingest::{self, ChangeIngestRequest, IngestRequest};
use rookery_query::status::IngestStatus;

use self::keys::NewKey;
use crate::api::parse::{BrokerRef, name_in};
use crate::api::{Access, ApiError, ApiResult, Call, Caller, KeyRule, Listed, Writer, rfc3339};

const OUTPUTS: [&str; 3] = ["segments", "parquet", "views"];
/// Stands for an error that may repeat the path of a URL.
pub(crate) const HIDDEN_ERROR: &str = "there is an error; an API token with the role user can read it";

pub async fn create(call: Call, r: ChangeIngestRequest) -> ApiResult<ingest::Ingest> {
    let (patch, target) = (patch(&r)?, IngestRef::parse(&r.ingest.clone().unwrap_or_default())?);
    let call = call.or_key(target.key(&[]));
    let caller = target.change_by(call, "create ingest", &changes(&r, &patch)).await?;
    let (broker, id) = (caller.broker(&target.broker)?.id, IngestId(caller.rng.u64()));
    let mut patch = completed(&caller, id, patch, &r)?;
    let default = || destination::default_folder(&caller, broker, &target.name);
    let mut settings = Box::new(IngestSettings::new(patch.destination.take().map_or_else(default, Ok)?));
    patch.apply_to(&mut settings);
    if r.check {
        trial::check(&caller, (broker, id, &target.name), &settings.destination).await?;
    }
    let (text, key) = NewKey::parse("", &[], Vec::new())?.make(&caller, broker).await?;
    let change = IngestChange::Create { id, broker, name: target.name.clone(), settings, key };
    let now = caller.apply(|| Ok(CommandBody::Ingest(change))).await?;
    let record = target.find(&now)?;
    let mut reply = message(&now, record);
    reply.warnings.extend(trial::warnings(&now, record, r.check).await);
    Ok(ingest::Ingest { first_key: Some(keys::with_text(&now.state, record, text)?), ..reply })
}

pub async fn list(call: Call, r: IngestRequest) -> ApiResult<Listed<ingest::Ingest>> {
    let target = BrokerRef::parse(&r.namespace, &r.broker)?;
    let caller = call.read(Access::VIEWER).await?;
    let all = caller.state.ingests_of(caller.broker(&target)?.id);
    Ok(caller.page(&r.after, r.most).of_few(all, |it| it.name.as_str())?.map(|record| message(&caller, record)))
}

/// Asks every live node for its progress.
pub async fn describe(call: Call, r: IngestRequest) -> ApiResult<ingest::Ingest> {
    let target = IngestRef::parse(&r)?;
    let caller = call.or_key(target.key(&[KeyScope::Admin, KeyScope::Metrics])).read(Access::VIEWER).await?;
    let (caller, record) = (&caller, target.find(&caller)?);
    Ok(ingest::Ingest { nodes: progress_of_nodes(caller, record).await, ..message(caller, record) })
}

async fn progress_of_nodes(caller: &Caller, record: &Ingest) -> Vec<ingest::NodeProgress> {
    let hides_errors = caller.is_viewer() && matches!(record.settings.destination, Destination::Bucket(_));
    let mut replies = caller.queries.ask_all(caller.live_nodes(), IngestStatus(record.id)).await;
    let of_node = |node: NodeId| {
        let mut progress = replies.by_node.remove(&node);
        if let Some(progress) = progress.as_mut().filter(|_| hides_errors) {
            let errors = progress.rebuild.iter_mut().map(|it| &mut it.error).chain([&mut progress.error]);
            errors.filter(|error| !error.is_empty()).for_each(|error| HIDDEN_ERROR.clone_into(error));
        }
        ingest::NodeProgress { node: caller.node_name(node), progress }
    };
    // A node that is down may have a backlog too, so it is shown.
    caller.state.nodes().map(|node| node.id).map(of_node).collect()
}

pub async fn update(call: Call, r: ChangeIngestRequest) -> ApiResult<ingest::Ingest> {
    let (patch, target) = (patch(&r)?, IngestRef::parse(&r.ingest.clone().unwrap_or_default())?);
    let caller = target.change(call, "update ingest", &changes(&r, &patch)).await?;
    let old = target.find(&caller)?;
    let (id, patch) = (old.id, Box::new(completed(&caller, old.id, patch, &r)?));
    if r.check {
        let destination = patch.destination.as_ref().unwrap_or(&old.settings.destination);
        trial::check(&caller, (old.broker, id, &old.name), destination).await?;
    }
    let now = caller.apply(|| Ok(CommandBody::Ingest(IngestChange::Update { id, patch }))).await?;
    let record = target.find(&now)?;
    let mut reply = message(&now, record);
    if r.replicated == Some(false)
        && now.state.nodes().count() > 1
        && let Some(push) = now.state.push_to(record)
    {
        reply
            .warnings
            .push(format!("the ingest stays replicated while push subscription {} delivers to it", push.name));
    }
    if r.destination.is_some() {
        reply.warnings.extend(trial::warnings(&now, record, r.check).await);
    }
    Ok(reply)
}

pub async fn delete(call: Call, r: IngestRequest) -> ApiResult<()> {
    let target = IngestRef::parse(&r)?;
    let caller = target.change(call, "delete ingest", "").await?;
    let command = || {
        let ingest = target.find(&caller)?;
        if let Some(push) = caller.state.push_to(ingest) {
            return Err(ApiError::precondition(format!(
                "push subscription {} delivers to ingest {}: delete the subscription or change its destination first",
                push.name, ingest.name
            )));
        }
        Ok(CommandBody::Ingest(IngestChange::Delete { id: ingest.id }))
    };
    caller.restrict(command).await
}

pub async fn set_view(call: Call, r: IngestRequest) -> ApiResult<ingest::Ingest> {
    let parsed = View::parse(&r.subject).map_err(|bad| ApiError::invalid(bad.to_string()))?;
    let (target, View { name, version, digest, .. }) = (IngestRef::parse(&r)?, &parsed);
    let caller = target.change(call, "set view", &format!(" view={name} version={version}")).await?;
    let version = ViewVersion { name: name.clone(), number: *version, digest: *digest };
    let view = IngestView { version, text: r.subject };
    let mut ingest = target.apply(&caller, IngestChange::SetView { id: target.find(&caller)?.id, view }).await?;
    ingest.views.iter_mut().filter(|it| it.name == *name).for_each(|it| it.warnings = parsed.warnings());
    Ok(ingest)
}

pub async fn remove_view(call: Call, r: IngestRequest) -> ApiResult<ingest::Ingest> {
    let target = IngestRef::parse(&r)?;
    let caller = target.change(call, "remove view", &format!(" view={}", r.subject)).await?;
    target.apply(&caller, IngestChange::RemoveView { id: target.find(&caller)?.id, name: r.subject }).await
}

/// An ingest, as a request names it.
struct IngestRef {
    broker: BrokerRef,
    name: Name,
    request_id: String,
}

impl IngestRef {
    fn parse(r: &IngestRequest) -> ApiResult<Self> {
        let (broker, name) = (BrokerRef::parse(&r.namespace, &r.broker)?, name_in("name", &r.name)?);
        Ok(Self { broker, name, request_id: r.request_id.clone() })
    }

    /// The ingest's own keys that have one of these scopes.
    fn key(&self, scopes: &'static [KeyScope]) -> KeyRule {
        KeyRule { broker: self.broker.clone(), ingest: self.name.clone(), scopes, creates_key: false }
    }

    /// Admits a change by a user, or with a key that has the scope `admin`. `details` follow the ingest's name.
    async fn change(&self, call: Call, action: &'static str, details: &str) -> ApiResult<Writer> {
        self.change_by(call.or_key(self.key(&[KeyScope::Admin])), action, details).await
    }

    /// The same, if `call` says which keys are accepted.
    async fn change_by(&self, call: Call, action: &'static str, details: &str) -> ApiResult<Writer> {
        let about = |it: &Caller| it.about_broker(&self.broker).with(format!("name={}{details}", self.name));
        call.change(Access::USER, action, &self.request_id, about).await
    }

    fn find<'a>(&self, caller: &'a Caller) -> ApiResult<&'a Arc<Ingest>> {
        Ok(caller.state.find_ingest(caller.broker(&self.broker)?.id, &self.name)?)
    }

    async fn apply(&self, caller: &Writer, change: IngestChange) -> ApiResult<ingest::Ingest> {
        let now = caller.apply(|| Ok(CommandBody::Ingest(change))).await?;
        Ok(message(&now, self.find(&now)?))
    }
}

/// All settings of a request but the destination.
fn patch(r: &ChangeIngestRequest) -> ApiResult<IngestPatch> {
    if !r.outputs.iter().all(|name| OUTPUTS.contains(&name.as_str())) {
        return Err(ApiError::invalid("outputs: each must be segments, parquet or views"));
    }
    let [segments, parquet, views] = OUTPUTS.map(|output| r.outputs.iter().any(|name| name == output));
    let outputs = (!r.outputs.is_empty()).then_some(Outputs { segments, parquet, views });
    let (seal_age_ms, seal_bytes, replicated) = (r.seal_age_ms, r.seal_bytes, r.replicated);
    Ok(IngestPatch { destination: None, seal_age_ms, seal_bytes, replicated, outputs })
}

/// The same with the destination, if the cluster and the caller's rights allow it all.
fn completed(caller: &Caller, id: IngestId, patch: IngestPatch, r: &ChangeIngestRequest) -> ApiResult<IngestPatch> {
    if patch.replicated == Some(true) && caller.state.nodes().count() < 2 {
        return Err(ApiError::precondition("replicated: the cluster has no second node"));
    }
    let destination = r.destination.as_ref().map(|fields| destination::destination(caller, id, fields)).transpose()?;
    Ok(IngestPatch { destination, ..patch })
}

/// What the audit log says of the settings.
fn changes(r: &ChangeIngestRequest, patch: &IngestPatch) -> String {
    let set = [
        r.destination.as_ref().map(|to| format!(" destination={}", if to.url.is_empty() { "edited" } else { &to.url })),
        patch.seal_age_ms.map(|age| format!(" seal_age_ms={age}")),
        patch.seal_bytes.map(|bytes| format!(" seal_bytes={bytes}")),
        patch.replicated.map(|is| format!(" replicated={is}")),
        patch.outputs.map(|outputs| format!(" outputs={}", output_names(outputs).join(","))),
    ];
    set.into_iter().flatten().collect()
}

fn output_names(Outputs { segments, parquet, views }: Outputs) -> Vec<String> {
    let all = OUTPUTS.into_iter().zip([segments, parquet, views]);
    all.filter(|(_, is_on)| *is_on).map(|(name, _)| name.to_owned()).collect()
}

pub(crate) fn message(caller: &Caller, record: &Ingest) -> ingest::Ingest {
    let settings = &record.settings;
    let view = |IngestView { version, text }| ingest::View {
        name: version.name,
        version: version.number,
        definition: text,
        warnings: Vec::new(),
    };
    ingest::Ingest {
        name: record.name.to_string(),
        destination: Some(shown_destination(caller, settings.destination.clone())),
        seal_age_ms: settings.seal_age_ms,
        seal_bytes: settings.seal_bytes,
        replicated: settings.replicated,
        outputs: output_names(settings.outputs),
        views: record.views.iter().cloned().map(view).collect(),
        created_on: rfc3339(record.created_on),
        modified_on: rfc3339(record.modified_on),
        first_key: None,
        nodes: Vec::new(),
        warnings: Vec::new(),
    }
}

fn shown_destination(caller: &Caller, mut destination: Destination) -> ingest::Destination {
    let mut shown = ingest::Destination::default();
    if let Destination::Bucket(bucket) = &mut destination {
        if caller.is_viewer() && !bucket.prefix.is_empty() {
            "...".clone_into(&mut bucket.prefix);
        }
        shown.endpoint = caller.shown_url(bucket.endpoint.as_deref().unwrap_or_default());
        shown.region = bucket.region.clone().unwrap_or_default();
        match bucket.access.clone() {
            BucketAccess::Node { profile } => shown.profile = profile.unwrap_or_default(),
            BucketAccess::Key { id, .. } => shown.access_key_id = id,
        }
    }
    ingest::Destination { url: destination.to_string(), ..shown }
}
