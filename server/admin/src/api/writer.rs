//! Changes the metadata for a caller, together with the audit record. IDs, keys, secrets and times are chosen before a
//! command is written, because replicas that apply it must not choose any.

use std::collections::BTreeSet;
use std::ops::Deref;

use ring::digest;
use rookery_base::ids::{CellId, LogIndex, NamespaceId, RequestId};
use rookery_edge::auth::Seed;
use rookery_metadata::{CommandBody, Created, Scope};

use super::{ApiError, ApiErrorKind, ApiResult, Caller};

/// Must change if the way of hashing changes.
const VERSION: &[u8] = b"rookery request 1\0";

/// A [`Caller`] whose action has an audit record, and who may therefore write.
pub struct Writer {
    caller: Caller,
    /// The request ID as the caller wrote it.
    asked: Option<RequestId>,
    /// The ID under which the cluster remembers the write; see [`bound`].
    request: Option<RequestId>,
}

impl Deref for Writer {
    type Target = Caller;

    fn deref(&self) -> &Caller {
        &self.caller
    }
}

impl Writer {
    pub(super) fn new(caller: Caller) -> Self {
        Self { caller, asked: None, request: None }
    }

    pub(super) fn with_request(self, action: &str, asked: Option<RequestId>) -> Self {
        // A retry may reach a node of an earlier release, which has shorter names for these two.
        let kind = match action {
            "revoke credentials" => "revoke",
            "unrevoke credentials" => "unrevoke",
            other => other,
        };
        let request = asked.map(|asked| {
            let id = bound(self.scope, self.grant.namespace, kind, asked);
            // A token for one broker must not get the outcome of a request about another.
            self.grant.broker.map_or(id, |broker| derived(&[&id.0.to_be_bytes(), &broker.0.to_be_bytes()]))
        });
        Self { asked, request, ..self }
    }

    /// Whether the caller chose a request ID.
    pub(crate) fn may_be_retried(&self) -> bool {
        self.request.is_some()
    }

    /// Whether an earlier try of this request was carried out.
    pub(crate) fn is_retry(&self) -> bool {
        self.request.is_some_and(|request| self.state.outcome_of(request).is_some())
    }

    /// Writes the command. If this request was carried out before, `command` is not called, and the result is that of
    /// the first try, even if the things that it names have changed since. The returned index includes everything that
    /// led to the outcome.
    pub(crate) async fn write(
        &self,
        command: impl FnOnce() -> ApiResult<CommandBody>,
    ) -> ApiResult<(LogIndex, Option<Created>)> {
        self.service().check_again(self)?;
        // `command` must look at this same state. Otherwise a first try that is applied in between would be missed.
        if let Some(outcome) = self.request.and_then(|request| self.state.outcome_of(request)) {
            self.call.trail.mark_told();
            return Ok((self.state.applied(), outcome.clone().into_result()?));
        }
        self.propose(self.request, self.recorded(command()?)).await
    }

    /// Writes a change that may forbid what was allowed, and waits until every node respects it (P2).
    pub(crate) async fn restrict(&self, command: impl FnOnce() -> ApiResult<CommandBody>) -> ApiResult<()> {
        self.everywhere(self.write(command).await?.0).await
    }

    /// As [`Writer::restrict`]. Returns the caller with a state that has the change.
    pub(crate) async fn apply(&self, command: impl FnOnce() -> ApiResult<CommandBody>) -> ApiResult<Caller> {
        let (index, _) = self.write(command).await?;
        self.everywhere(index).await?;
        self.after(index).await
    }

    /// Writes a part of a change before [`Writer::write`] writes the last one. A retry writes such a part again.
    pub(crate) async fn write_part(&self, command: CommandBody) -> ApiResult<()> {
        self.service().check_again(self)?;
        self.propose(None, self.recorded(command)).await.map(drop)
    }

    /// Writes what belongs to the action, without a further audit record. With `part`, which names it within the
    /// request, a retry does not write it again.
    pub(crate) async fn write_more(&self, part: Option<&str>, command: CommandBody) -> ApiResult<LogIndex> {
        let request = part.zip(self.request).map(|(part, whole)| derived(&[part.as_bytes(), &whole.0.to_be_bytes()]));
        Ok(self.propose(request, command).await?.0)
    }

    /// Writes the audit record of an action that changes no metadata, such as issuing tokens. The caller must get
    /// nothing if this fails.
    pub(crate) async fn note(&self, details: String) -> ApiResult<()> {
        self.service().check_again(self)?;
        match self.call.trail.done(details) {
            Some(note) => self.propose(None, note).await.map(drop),
            None => Ok(()),
        }
    }

    /// Writes the audit record before the action changes something outside the metadata. A later try of the request writes
    /// no second record, and finds [`Writer::is_retry`] true.
    pub(crate) async fn note_intent(&self) -> ApiResult<()> {
        self.service().check_again(self)?;
        match self.call.trail.done(self.call.trail.details()) {
            Some(note) => self.propose(self.request, note).await.map(drop),
            None => Ok(()),
        }
    }

    /// Lets the action succeed without its audit record.
    pub(crate) fn omit_record(&self) {
        self.call.trail.mark_told();
    }

    /// Waits until every node with a lease of the cluster respects the write at `index`.
    pub(crate) async fn in_cluster(&self, index: LogIndex) -> ApiResult<()> {
        self.everywhere.everywhere(index).await.map_err(|missing| {
            let ids: Vec<_> = missing.iter().map(ToString::to_string).collect();
            let (nodes, have) = if ids.len() == 1 { ("node", "has") } else { ("nodes", "have") };
            let message = format!("committed, but {nodes} {} {have} not confirmed", ids.join(", "));
            ApiError::new(ApiErrorKind::NotEverywhere, message)
        })
    }

    /// Waits until every node respects the write at `index` (P2).
    pub(crate) async fn everywhere(&self, index: LogIndex) -> ApiResult<()> {
        self.in_cluster(index).await?;
        for home in self.homes_serving_cut_off().into_iter().filter_map(|home| self.state.home(home)) {
            if !self.everywhere.in_home(home.id, index).await {
                let message = format!(
                    "committed, but the home {} has not confirmed; during a network partition, it serves without this change until the partition heals or the cut-off limit is over",
                    home.region
                );
                return Err(ApiError::new(ApiErrorKind::NotEverywhere, message));
            }
        }
        Ok(())
    }

    /// The homes that must confirm this change, because they may serve an affected broker during a cut. If the call names
    /// no broker, all of the tenant's brokers count as affected.
    fn homes_serving_cut_off(&self) -> BTreeSet<CellId> {
        let (state, named) = (&self.state, self.call.brokers.lock().clone());
        if !named.is_empty() || state.homes().next().is_none() {
            return named.into_iter().filter_map(|broker| state.home_serving_cut_off(broker)).collect();
        }
        state.homes_serving_cut_off(self.call.trail.tenant().unwrap_or_else(|| self.within()))
    }

    /// The caller with a state that includes the write at `index`.
    pub(crate) async fn after(&self, index: LogIndex) -> ApiResult<Caller> {
        let late = "the change is committed, but this node has not applied it in time: read it again later";
        let state = self.service().0.metadata.wait_applied(index).await;
        Ok(self.seeing(state.map_err(|_| ApiError::new(ApiErrorKind::Unknown, late))?))
    }

    /// Where the stored credentials of this request come from. Every try of a request gets the same.
    pub(crate) async fn seed(&self) -> ApiResult<Seed> {
        if self.is_retry() {
            // The log must say who gets the credentials of an earlier try.
            self.note("again".to_owned()).await?;
        }
        Ok(match self.asked.zip(self.request) {
            Some((asked, bound)) => Seed::of_request(&self.sealer_for(&self.state), [asked, bound]),
            None => Seed::random(self.rng.as_ref()),
        })
    }

    /// The command with its audit record, on the condition that the caller set.
    fn recorded(&self, command: CommandBody) -> CommandBody {
        self.call.trail.with(match self.call.modified_on {
            None => command,
            Some(modified_on) => CommandBody::IfUnchanged { modified_on, change: Box::new(command) },
        })
    }

    async fn propose(&self, request: Option<RequestId>, body: CommandBody) -> ApiResult<(LogIndex, Option<Created>)> {
        let metadata = &self.service().0.metadata;
        let written = match request {
            Some(request) => metadata.propose_as(request, body).await,
            None => metadata.propose(body).await,
        };
        let (index, outcome) = written.map_err(|error| self.service().explained(error))?;
        Ok((index, outcome.into_result()?))
    }
}

/// The ID under which the cluster remembers a request: the first 128 bits of SHA-256 over the scope of the API token,
/// the caller's ID, the kind of write and the only namespace that the token covers. So a caller never gets the outcome of
/// another account's or namespace's request, or of another kind of write.
fn bound(scope: Scope, namespace: Option<NamespaceId>, kind: &str, asked: RequestId) -> RequestId {
    let mut hash = digest::Context::new(&digest::SHA256);
    hash.update(VERSION);
    let (all, account) = match scope {
        Scope::All => (1, 0),
        Scope::Account(account) => (0, account.0),
    };
    hash.update(&[all]);
    hash.update(&u128::to_be_bytes(account));
    hash.update(&asked.0.to_be_bytes());
    hash.update(kind.as_bytes());
    if let Some(namespace) = namespace {
        // No kind has a zero byte.
        hash.update(&[0]);
        hash.update(&u128::to_be_bytes(namespace.0));
    }
    first_bits(hash)
}

/// The ID of a request that consists of `parts`.
pub fn derived(parts: &[&[u8]]) -> RequestId {
    let mut hash = digest::Context::new(&digest::SHA256);
    for part in parts {
        hash.update(&u64::to_be_bytes(part.len() as u64));
        hash.update(part);
    }
    first_bits(hash)
}

fn first_bits(hash: digest::Context) -> RequestId {
    let hash = hash.finish();
    RequestId(hash.as_ref().iter().take(16).fold(0, |id, byte| id << 8 | u128::from(*byte)))
}

#[cfg(test)]
mod tests {
    use rookery_base::ids::AccountId;

    use super::*;

    #[test]
    fn everything_counts() {
        let one = bound(Scope::All, None, "revoke", RequestId(1));
        assert_eq!(one, bound(Scope::All, None, "revoke", RequestId(1)));
        let others = [
            bound(Scope::Account(AccountId(0)), None, "revoke", RequestId(1)),
            bound(Scope::Account(AccountId(1)), None, "revoke", RequestId(1)),
            bound(Scope::Account(AccountId(1)), Some(NamespaceId(1)), "revoke", RequestId(1)),
            bound(Scope::All, None, "unrevoke", RequestId(1)),
            bound(Scope::All, None, "revoke", RequestId(2)),
        ];
        assert!(!others.contains(&one));
        assert_ne!(others[0], others[1]);
        assert_ne!(others[1], others[2]);
    }
}
