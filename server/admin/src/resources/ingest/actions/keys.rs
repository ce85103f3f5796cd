//! Actions on the keys of ingests.

use rookery_base::blocking::run_blocking;
use rookery_base::clock::UnixMillis;
use rookery_base::ids::BrokerId;
use rookery_base::topics::Acl;
use rookery_edge::auth::{deletion, hash_of_key, is_stored_revoked, name_of_key, new_ingest_key, stored_id, with_id};
use rookery_metadata::{
    CommandBody, Ingest, IngestChange, KeyScope, KeyScopes, NewIngestKey, Position, State, StoredCredential,
    StoredKind, TextHash,
};
use rookery_proto::ingest::{CreateKeyRequest, IngestRequest, Key};

use super::IngestRef;
use crate::api::filters::check_rights;
use crate::api::{Access, ApiError, ApiResult, Call, KeyRule, Listed, Writer, rfc3339};

/// Longest name of a key, bytes.
const MAX_KEY_NAME_BYTES: usize = 64;

pub async fn create_key(call: Call, r: CreateKeyRequest) -> ApiResult<Key> {
    let (new, target) =
        (NewKey::parse(&r.name, &r.scopes, r.topics)?, IngestRef::parse(&r.ingest.unwrap_or_default())?);
    let call = call.or_key(KeyRule { creates_key: true, ..target.key(&[KeyScope::Admin]) });
    let details = format!(" key={} scopes={}", new.name, new.scopes.names().join(","));
    let caller = target.change_by(call, "create ingest key", &details).await?;
    let ingest = target.find(&caller)?;
    let (text, key) = new.make(&caller, ingest.broker).await?;
    let now = caller.apply(|| Ok(CommandBody::Ingest(IngestChange::AddKey { id: ingest.id, key }))).await?;
    with_text(&now.state, ingest, text)
}

/// In the order of their IDs, which begin with the time and the hash.
pub async fn list_keys(call: Call, r: IngestRequest) -> ApiResult<Listed<Key>> {
    let target = IngestRef::parse(&r)?;
    let caller = call.or_key(target.key(&[KeyScope::Admin])).read(Access::VIEWER).await?;
    let (state, ingest, page) = (&caller.state, target.find(&caller)?.id, caller.page(&r.after, r.most));
    // A position has the first half of the hash.
    let after = page.start()?.map(|at| {
        let mut hash = [u8::MAX; size_of::<TextHash>()];
        hash[..size_of::<u128>()].copy_from_slice(&at.id.to_be_bytes());
        (UnixMillis(at.time), hash)
    });
    Ok(run_blocking(|| {
        let page = page.of_sorted(state.keys_of_ingest(ingest, after), state.key_count(ingest), |(hash, it)| {
            let id = hash.first_chunk().copied().map_or(0, u128::from_be_bytes);
            Position { time: it.issued.0, id, ..Position::default() }
        });
        page.map(|(hash, stored)| message(state, hash, stored))
    }))
}

pub async fn delete_key(call: Call, r: IngestRequest) -> ApiResult<()> {
    let target = IngestRef::parse(&r)?;
    let caller = target.change(call, "delete ingest key", "").await?;
    caller.restrict(|| run_blocking(|| key_deletion(&caller.state, target.find(&caller)?, r.subject.trim()))).await
}

/// What a caller wants of a new key.
pub(super) struct NewKey {
    name: String,
    scopes: KeyScopes,
    topics: Vec<String>,
}

impl NewKey {
    /// What is empty gets its default.
    pub fn parse(name: &str, scopes: &[String], topics: Vec<String>) -> ApiResult<Self> {
        let name = if name.trim().is_empty() { "default" } else { name.trim() };
        if name.len() > MAX_KEY_NAME_BYTES || name.contains(char::is_control) {
            return Err(ApiError::invalid(format!(
                "name: a key's name is one line of {MAX_KEY_NAME_BYTES} bytes at most"
            )));
        }
        let named: Option<Vec<KeyScope>> = scopes.iter().map(|scope| KeyScope::named(scope)).collect();
        let named = named.ok_or_else(|| ApiError::invalid("scopes: each must be ingest, admin or metrics"))?;
        let scopes = KeyScopes::of(if named.is_empty() { &[KeyScope::Ingest] } else { &named });
        if !scopes.has(KeyScope::Ingest) && topics.iter().any(|filter| filter != "#") {
            return Err(ApiError::invalid("topics: only a key with the scope ingest can publish; leave them out"));
        }
        check_rights(&topics, &[])?;
        let topics = if topics.is_empty() { vec!["#".to_owned()] } else { topics };
        Acl::new(&topics, &[], "device").map_err(|bad| ApiError::invalid(format!("topics: {bad}")))?;
        Ok(Self { name: name.to_owned(), scopes, topics })
    }

    /// The key's text, and what is stored of it. Every try of a request gets the same key.
    pub async fn make(self, caller: &Writer, broker: BrokerId) -> ApiResult<(String, NewIngestKey)> {
        let seed = caller.seed().await?;
        let (text, stored) = new_ingest_key(&caller.state, broker, &self.name, &seed, caller.clock.wall());
        Ok((text, NewIngestKey { scopes: self.scopes, topics: self.topics, stored }))
    }
}

/// The new key with this text.
pub(super) fn with_text(state: &State, of: &Ingest, text: String) -> ApiResult<Key> {
    let hash = hash_of_key(&text);
    let is_own = |kind| matches!(kind, StoredKind::IngestKey { ingest, .. } if ingest == of.id);
    let stored = state.stored(&hash).filter(|stored| is_own(stored.grant.kind)).ok_or_else(|| {
        let why =
            "this request ID belongs to an earlier request whose key was another, or has been deleted: use a new one";
        ApiError::precondition(why)
    })?;
    Ok(Key { api_key: text, ..message(state, &hash, stored) })
}

fn message(state: &State, hash: &TextHash, stored: &StoredCredential) -> Key {
    let scopes = match stored.grant.kind {
        StoredKind::IngestKey { scopes, .. } => scopes.names().into_iter().map(str::to_owned).collect(),
        _ => Vec::new(),
    };
    let (id, name, topics) =
        (stored_id(state, hash, stored), name_of_key(stored).to_owned(), stored.grant.publish.clone());
    let revoked = is_stored_revoked(state, &id, stored);
    Key { id, name, scopes, topics, created_on: rfc3339(stored.issued), revoked, api_key: String::new() }
}

/// The command that deletes the key with this ID or text.
fn key_deletion(state: &State, ingest: &Ingest, named: &str) -> ApiResult<CommandBody> {
    let by_text = hash_of_key(named);
    // `with_id` ignores the check sum at the end of an ID.
    let by_id = || {
        with_id(state, ingest.broker, named).filter(|(hash, it)| stored_id(state, hash, it).eq_ignore_ascii_case(named))
    };
    let found = state.stored(&by_text).map(|it| (&by_text, it)).or_else(by_id);
    let found = found.filter(|(_, it)| it.ingest() == Some(ingest.id));
    let (hash, _) = found.ok_or_else(|| ApiError::not_found("the ingest has no key with this ID or text"))?;
    Ok(CommandBody::Stored(deletion(state, ingest.broker, vec![*hash], true)))
}
