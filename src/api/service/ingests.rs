//! Actions on ingests.

mod destination;
mod holders;

use std::path::PathBuf;
use std::sync::Arc;

use futures_util::future::join_all;
use rookery_cluster::blocking::run_blocking;
use rookery_cluster::clock::UnixMillis;
use rookery_cluster::consensus::BoxFuture;
use rookery_cluster::ids::{BrokerId, IngestId, NodeId};
use rookery_cluster::metadata::{
    CommandBody, Ingest, IngestChange, IngestPatch, IngestSettings, Name, NewIngestKey, Position, SealingKeyId, State,
    StoredCredential, StoredKind, TextHash,
};
use rookery_ingest::log::Log;
use rookery_ingest::status::Progress;

use super::{Caller, Service, clients};
use crate::api::action::{BrokerRef, IngestAction, IngestFields, KeyFields};
use crate::api::error::{ApiError, ApiErrorKind};
use crate::api::reply::{IngestKeyView, IngestReply, Reply};
use crate::auth::{
    deletion, hash_of_key, is_stored_revoked, key_of, name_of_key, new_ingest_key, reseal_bucket, stored_id, with_id,
};

/// The ingests on this node.
pub trait IngestPort: Send + Sync {
    /// The node's setting `ingest.folder`, as an absolute path.
    fn folder(&self) -> Option<PathBuf>;
    /// Whether this node may accept data. Without a lease, it may not know that a key was deleted (P2).
    fn serves(&self) -> bool;
    /// This node's log of an ingest. `None` if the ingest was deleted, or the node stops.
    fn log(&self, id: IngestId) -> Option<Arc<Log>>;
    /// How an ingest goes on `node`. `None` if the node does not answer in time.
    fn progress(&self, node: NodeId, id: IngestId) -> BoxFuture<'_, Option<Progress>>;
}

impl Service {
    pub(super) fn list_ingests(caller: Caller<'_>, target: &BrokerRef) -> Result<Reply, ApiError> {
        let all = caller.state.ingests_of(caller.broker(caller.state, target)?.1.id);
        let page = caller.page.of_few(all, |it| it.name.as_str())?;
        Ok(Reply::Ingest(IngestReply::All(page.map(Arc::clone))))
    }

    pub(super) async fn ingest(
        &self,
        caller: Caller<'_>,
        target: &BrokerRef,
        name: Name,
        action: IngestAction,
    ) -> Result<Reply, ApiError> {
        let (state, broker) = (caller.state, caller.broker(caller.state, target)?.1.id);
        // Looked up only when it is needed: a repeated deletion gets its first outcome.
        let found = || Ok::<_, ApiError>(state.find_ingest(broker, &name)?);
        let change = match action {
            IngestAction::Create(fields) => return self.create_ingest(caller, broker, name, *fields).await,
            IngestAction::Describe => return Ok(self.describe_ingest(state, found()?).await),
            IngestAction::ListKeys => return run_blocking(|| list_keys(caller, found()?)),
            IngestAction::CreateKey(fields) => return self.create_ingest_key(caller, found()?, fields).await,
            IngestAction::Delete => {
                return self
                    .restrict(caller, |_| Ok(CommandBody::Ingest(IngestChange::Delete { id: found()?.id })))
                    .await;
            }
            IngestAction::DeleteKey(key) => {
                return self.restrict(caller, |_| run_blocking(|| key_deletion(state, found()?, key.0.trim()))).await;
            }
            IngestAction::Update(fields) => {
                let id = found()?.id;
                IngestChange::Update { id, patch: Box::new(self.ingest_patch(caller, id, *fields)?) }
            }
            IngestAction::SetView(view) => IngestChange::SetView { id: found()?.id, view },
            IngestAction::RemoveView(view) => IngestChange::RemoveView { id: found()?.id, name: view },
        };
        let record = self.change_ingest(caller, change).await?.find_ingest(broker, &name)?.clone();
        Ok(Reply::Ingest(IngestReply::One { record, first_key: None, nodes: Vec::new() }))
    }

    /// Returns a state with the change, once every node has it.
    async fn change_ingest(&self, caller: Caller<'_>, change: IngestChange) -> Result<Arc<State>, ApiError> {
        let (index, _) = self.write(caller, |_| Ok(CommandBody::Ingest(change))).await?;
        self.everywhere(index).await?;
        self.see(index).await
    }

    fn ingest_patch(&self, caller: Caller<'_>, id: IngestId, fields: IngestFields) -> Result<IngestPatch, ApiError> {
        if fields.patch.replicated == Some(true) && caller.state.nodes().count() < 2 {
            return Err(ApiError::new(ApiErrorKind::Precondition, "replicated: the cluster has no second node"));
        }
        let destination = fields.destination.map(|fields| self.destination(caller, id, &fields)).transpose()?;
        Ok(IngestPatch { destination, ..fields.patch })
    }

    async fn create_ingest(
        &self,
        caller: Caller<'_>,
        broker: BrokerId,
        name: Name,
        fields: IngestFields,
    ) -> Result<Reply, ApiError> {
        let id = IngestId(self.0.rng.u64());
        let mut patch = self.ingest_patch(caller, id, fields)?;
        let destination = patch.destination.take().map_or_else(|| self.default_folder(caller, broker, &name), Ok)?;
        let mut settings = Box::new(IngestSettings::new(destination));
        patch.apply_to(&mut settings);
        let (text, key) = self.new_key(caller, broker, KeyFields::parse("", &[], Vec::new())?).await?;
        let change = IngestChange::Create { id, broker, name: name.clone(), settings, key };
        let state = self.change_ingest(caller, change).await?;
        let record = state.find_ingest(broker, &name)?.clone();
        let first_key = Some(new_key_view(&state, &record, text)?);
        Ok(Reply::Ingest(IngestReply::One { record, first_key, nodes: Vec::new() }))
    }

    async fn create_ingest_key(
        &self,
        caller: Caller<'_>,
        ingest: &Ingest,
        fields: KeyFields,
    ) -> Result<Reply, ApiError> {
        let (text, key) = self.new_key(caller, ingest.broker, fields).await?;
        let state = self.change_ingest(caller, IngestChange::AddKey { id: ingest.id, key }).await?;
        Ok(Reply::Ingest(IngestReply::NewKey(new_key_view(&state, ingest, text)?)))
    }

    /// Every try of a request gets the same key.
    async fn new_key(
        &self,
        caller: Caller<'_>,
        broker: BrokerId,
        KeyFields { name, scopes, topics }: KeyFields,
    ) -> Result<(String, NewIngestKey), ApiError> {
        let seed = self.seed(caller).await?;
        let (text, stored) = new_ingest_key(caller.state, broker, &name, &seed, self.0.clock.wall());
        Ok((text, NewIngestKey { scopes, topics, stored }))
    }

    async fn describe_ingest(&self, state: &State, record: &Arc<Ingest>) -> Reply {
        let ask = async |node: NodeId| {
            let port = self.0.cluster.ingests().filter(|_| state.live_set().contains_key(&node));
            let progress = match port {
                Some(port) => port.progress(node, record.id).await,
                None => None,
            };
            (clients::name(state, node), progress)
        };
        // A node that is down may have a backlog too, so it is shown.
        let nodes: Vec<NodeId> = state.nodes().map(|node| node.id).collect();
        let nodes = join_all(nodes.into_iter().map(&ask)).await;
        Reply::Ingest(IngestReply::One { record: record.clone(), first_key: None, nodes })
    }

    /// Encrypts the secrets of buckets with the key `to`, which every node has. Returns how many they were.
    pub(super) async fn reseal_buckets(&self, state: &State, to: SealingKeyId) -> Result<usize, ApiError> {
        let (sealer, mut changed) = (&self.0.sealer, 0);
        for ingest in state.ingests() {
            let Some(old) = ingest.secret().filter(|sealed| key_of(sealed) != Some(to)).cloned() else { continue };
            let new = reseal_bucket(ingest, sealer, sealer, self.0.rng.as_ref());
            let new = new.ok().flatten().ok_or_else(super::keys::unreadable)?;
            let change = CommandBody::Ingest(IngestChange::Reseal { id: ingest.id, old, new });
            self.0.metadata.propose(change).await.map_err(|error| self.explained(error))?.1.into_result()?;
            changed += 1;
        }
        Ok(changed)
    }
}

fn key_view(state: &State, hash: &TextHash, stored: &StoredCredential) -> IngestKeyView {
    let scopes = match stored.grant.kind {
        StoredKind::IngestKey { scopes, .. } => scopes.names(),
        _ => Vec::new(),
    };
    let (id, name, topics) = (stored_id(hash, stored), name_of_key(stored).to_owned(), stored.grant.publish.clone());
    let revoked = is_stored_revoked(state, &id, stored);
    IngestKeyView { id, name, scopes, topics, created_on: stored.issued, revoked, text: None }
}

fn new_key_view(state: &State, of: &Ingest, text: String) -> Result<IngestKeyView, ApiError> {
    let hash = hash_of_key(&text);
    let is_own = |kind| matches!(kind, StoredKind::IngestKey { ingest, .. } if ingest == of.id);
    let stored = state.stored(&hash).filter(|stored| is_own(stored.grant.kind)).ok_or_else(|| {
        let why =
            "this request ID belongs to an earlier request whose key was another, or has been deleted: use a new one";
        ApiError::new(ApiErrorKind::Precondition, why)
    })?;
    Ok(IngestKeyView { text: Some(text), ..key_view(state, &hash, stored) })
}

/// In the order of their IDs, which begin with the time and the hash.
fn list_keys(caller: Caller<'_>, ingest: &Ingest) -> Result<Reply, ApiError> {
    let state = caller.state;
    // A position has the first half of the hash.
    let after = caller.page.start()?.map(|at| {
        let mut hash = [u8::MAX; size_of::<TextHash>()];
        hash[..size_of::<u128>()].copy_from_slice(&at.id.to_be_bytes());
        (UnixMillis(at.time), hash)
    });
    let page =
        caller.page.of_sorted(state.keys_of_ingest(ingest.id, after), state.key_count(ingest.id), |(hash, it)| {
            let id = hash.first_chunk().copied().map_or(0, u128::from_be_bytes);
            Position { time: it.issued.0, id, ..Position::default() }
        });
    Ok(Reply::Ingest(IngestReply::Keys(page.map(|(hash, stored)| key_view(state, hash, stored)))))
}

/// The command that deletes the key with this ID or text.
fn key_deletion(state: &State, ingest: &Ingest, named: &str) -> Result<CommandBody, ApiError> {
    let by_text = hash_of_key(named);
    // `with_id` ignores the check sum at the end of an ID.
    let by_id =
        || with_id(state, ingest.broker, named).filter(|(hash, it)| stored_id(hash, it).eq_ignore_ascii_case(named));
    let found = state.stored(&by_text).map(|it| (&by_text, it)).or_else(by_id);
    let found = found.filter(|(_, it)| it.ingest() == Some(ingest.id));
    let (hash, _) = found.ok_or_else(|| ApiError::not_found("the ingest has no key with this ID or text"))?;
    Ok(CommandBody::Stored(deletion(state, ingest.broker, vec![*hash], true)))
}
