//! The audit record of a call. It is written together with the change, or alone if the call was refused.

use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use rookery_base::clock::Moment;
use rookery_base::ids::{AccountId, BrokerId, NamespaceId};
use rookery_base::rate::Rate;
use rookery_edge::auth::Lifetime;
use rookery_metadata::{Administer, AuditEvent, CommandBody, Ended, Level, Origin, Scope, TokenGrant, Within};

use super::parse::{BrokerRef, Target};
use super::{ApiError, ApiErrorKind, Caller, Service};

/// How many refused calls of one tenant a node writes to the audit log. Each of them costs the cluster a write, and
/// drops an older record. The next record says how many are missing.
const REFUSALS: Rate = Rate { every: Duration::from_secs(60), burst: 60, wait: Duration::ZERO };
/// Above this number, the tenants are forgotten that may have all these refusals again.
const REMEMBERED_TENANTS: usize = 1024;

/// What an action is about. It must have no text that may be a secret, such as a URL or a client's token.
#[derive(Default)]
pub struct About {
    /// Its name, such as `namespace/broker`.
    pub subject: String,
    /// What the action sets.
    pub details: String,
    /// The administrators of this account, namespace and broker may read the record.
    pub account: Option<AccountId>,
    pub namespace: Option<NamespaceId>,
    pub broker: Option<BrokerId>,
}

impl About {
    /// Something that lies in `scope` and `namespace`.
    pub fn within(scope: Scope, namespace: Option<NamespaceId>) -> Self {
        let account = if let Scope::Account(account) = scope { Some(account) } else { None };
        Self { account, namespace, ..Self::default() }
    }

    /// An API token with this scope and grant.
    pub fn granted(scope: Scope, grant: TokenGrant) -> Self {
        Self { broker: grant.broker, ..Self::within(scope, grant.namespace) }
    }

    /// A record that names a second broker is hidden from the administrators of only the first.
    pub fn naming_other_broker(self, names_one: bool) -> Self {
        if names_one { Self { broker: None, ..self } } else { self }
    }

    pub fn subject(self, subject: impl ToString) -> Self {
        Self { subject: subject.to_string(), ..self }
    }

    /// Adds a detail, unless it is empty.
    pub fn with(mut self, detail: impl ToString) -> Self {
        let detail = detail.to_string();
        if !self.details.is_empty() && !detail.is_empty() {
            self.details.push_str(", ");
        }
        self.details.push_str(&detail);
        self
    }

    /// Adds `name=value` if there is a value.
    pub fn setting(self, name: &str, value: Option<impl ToString>) -> Self {
        self.with(value.map(|value| format!("{name}={}", value.to_string())).unwrap_or_default())
    }

    /// Adds only the name of a setting, if it is set.
    pub fn secret(self, name: &str, is_set: bool) -> Self {
        self.with(if is_set { name } else { "" })
    }

    /// Adds a lifetime, if there is one.
    pub fn lifetime(self, name: &str, time: Option<Lifetime>) -> Self {
        let text = |time| if let Lifetime::Seconds(seconds) = time { format!("{seconds}s") } else { "never".into() };
        self.setting(name, time.map(text))
    }
}

impl Caller {
    /// All that is known is who the caller is.
    pub(crate) fn about(&self) -> About {
        About::within(self.scope, self.grant.namespace)
    }

    pub(crate) fn about_namespace(&self, target: &Target<NamespaceId>) -> About {
        match self.known_namespace(target) {
            Ok(found) => About::within(Scope::Account(found.account), Some(found.id)).subject(&found.name),
            Err(_) => self.about().subject(target.text()),
        }
    }

    /// Something with this name in the namespace.
    pub(crate) fn about_child(&self, namespace: &Target<NamespaceId>, name: &str) -> About {
        let about = self.about_namespace(namespace);
        About { subject: format!("{}/{name}", about.subject), ..about }
    }

    pub(crate) fn about_broker(&self, target: &BrokerRef) -> About {
        let found = self.broker(target).ok();
        let name = found.map_or(target.broker.text(), |broker| broker.name.as_str());
        About { broker: found.map(|broker| broker.id), ..self.about_child(&target.namespace, name) }
    }
}

/// What the API token of a caller covers.
type Tenant = (Scope, Option<NamespaceId>, Option<BrokerId>);

/// What the audit log gets to know of one call.
#[derive(Default)]
pub(super) struct Trail {
    /// Empty if the call only reads, or during the migration from 0.0.1, which has no audit log.
    record: OnceLock<(Tenant, AuditEvent)>,
    /// Whether it was proposed.
    told: AtomicBool,
}

impl Trail {
    pub fn begin(&self, caller: &Caller, action: &str, about: About) {
        if caller.state.level() >= Level::ACCESS_CONTROL {
            let About { subject, details, account, namespace, broker } = about;
            let broker = if caller.state.level() >= Level::SIGN_IN { caller.grant.broker.or(broker) } else { None };
            let origin = Origin::clone(&caller.origin);
            let record = AuditEvent { origin, action: action.to_owned(), subject, details, account, namespace, broker };
            self.record.get_or_init(|| ((caller.own_scope, caller.grant.namespace, caller.grant.broker), record.cut()));
        }
    }

    /// Whose things the call is about, if it has a record.
    pub fn tenant(&self) -> Option<Within> {
        let (_, event) = self.record.get()?;
        Some(event.namespace.map(Within::Namespace).or(event.account.map(Within::Account)).unwrap_or(Within::Cluster))
    }

    /// The change, together with its record.
    pub fn with(&self, change: CommandBody) -> CommandBody {
        self.mark_told();
        match self.record.get().cloned() {
            Some((_, event)) => CommandBody::Administer(Administer::Audited { event, change: Box::new(change) }),
            None => change,
        }
    }

    /// The details with which the record was begun.
    pub fn details(&self) -> String {
        self.record.get().map(|(_, event)| event.details.clone()).unwrap_or_default()
    }

    /// The record alone, with these details.
    pub fn done(&self, details: String) -> Option<CommandBody> {
        self.mark_told();
        let event = AuditEvent { details, ..self.record.get()?.1.clone() }.cut();
        Some(CommandBody::Administer(Administer::Note { event, ended: Ended::Done }))
    }

    /// Whether the call has a record that was not proposed yet.
    pub fn is_pending(&self) -> bool {
        self.record.get().is_some() && !self.told.load(Ordering::Relaxed)
    }

    /// The log has the call, or gets it with the change. So a later refusal is not written as well.
    pub fn mark_told(&self) {
        self.told.store(true, Ordering::Relaxed);
    }
}

/// For each tenant: its rate of refused calls, and how many were not written to the log.
#[derive(Default)]
pub(super) struct Refusals(Mutex<BTreeMap<Tenant, (Moment, u64)>>);

impl Refusals {
    /// Whether one more may be written, and how many are missing before it.
    fn turn(&self, tenant: Tenant, now: Moment) -> Option<u64> {
        let mut all = self.0.lock();
        if all.len() >= REMEMBERED_TENANTS && !all.contains_key(&tenant) {
            all.retain(|_, (full, _)| *full > now);
        }
        let (full, missing) = all.entry(tenant).or_default();
        match REFUSALS.turn(full, now) {
            Some(_) => Some(std::mem::take(missing)),
            None => {
                *missing += 1;
                None
            }
        }
    }
}

impl Service {
    /// Writes to the log that a call was refused before its change was proposed.
    pub(super) async fn note_refusal(&self, trail: &Trail, error: &ApiError) {
        use ApiErrorKind::{AlreadyExists, Changed, Forbidden, Invalid, LimitReached, NotFound, Precondition};
        let refused = [Invalid, Forbidden, NotFound, AlreadyExists, Precondition, Changed, LimitReached]
            .contains(&error.kind)
            && trail.is_pending();
        let Some((tenant, mut event)) = trail.record.get().filter(|_| refused).cloned() else { return };
        let Some(missing) = self.0.refusals.turn(tenant, self.tools().clock.now()) else { return };
        if missing > 0 {
            event.details = format!("{missing} refused calls before this one are not in the log; {}", event.details);
        }
        let note = Administer::Note { event: event.cut(), ended: Ended::refused(error.message.clone()) };
        // The caller is refused in any case.
        let _ = self.0.metadata.propose(CommandBody::Administer(note)).await;
    }
}
