//! What the audit log says of each change: what it changes, and how. Texts of callers that may be secrets are left out: URLs
//! of hooks and push subscriptions, and the tokens of clients.

use rookery_cluster::ids::{AccountId, BrokerId, NamespaceId};
use rookery_cluster::metadata::{AuditEvent, BrokerLimits, Level, LoginFrom, Origin, Preset, Scope, State};

use super::Caller;
use crate::api::action::{AccountAction, Action, BrokerRef, ClientsAction, HubAction, NamesAction, PushAction, Target};
use crate::api::client_auth::{AUTH_TYPES, AuthChange, CLIENT_ID_FROM, name_of};
use crate::api::hooks::{HookChange, ON_FAILURE};
use crate::api::keys::Rotation;
use crate::api::limits::{Limits, texts};
use crate::auth::{Clients, Lifetime, Revoked, revocable, revoked_client, stored};

/// What a change is about.
#[derive(Default)]
struct About {
    subject: String,
    details: String,
    account: Option<AccountId>,
    namespace: Option<NamespaceId>,
}

impl Action {
    /// The kind of change, as the audit log names it. `None` if it changes nothing and shows no secret.
    fn audited(&self) -> Option<&'static str> {
        match self {
            Self::Issue { .. } => Some("issue credentials"),
            Self::Revoke { .. } => Some("revoke credentials"),
            Self::Unrevoke { .. } => Some("unrevoke credentials"),
            Self::ChangeSealingKey => Some("change key of stored keys"),
            Self::Clients(ClientsAction::Kick { .. }) => Some("disconnect client"),
            Self::Hub(HubAction::Keys, _) => Some("show hub keys"),
            Self::Hub(HubAction::Token { .. }, _) => Some("issue hub token"),
            // A backup has many parts, and one record.
            Self::Backup(asked) if asked.after.is_empty() => Some("make backup"),
            other => other.write_kind(),
        }
    }
}

impl Caller<'_> {
    /// What the audit log must say if the caller does this. `None`: nothing, or a node does not know the log yet.
    pub(super) fn deed(self, origin: Origin, action: &Action) -> Option<AuditEvent> {
        let action_name = action.audited().filter(|_| self.state.level() >= Level::ACCESS_CONTROL)?;
        let About { subject, details, account, namespace } = self.about(action);
        Some(AuditEvent { origin, action: action_name.to_owned(), subject, details, account, namespace })
    }

    fn about(self, action: &Action) -> About {
        let state = self.state;
        match action {
            Action::CreateNamespace { name, account, preset, .. } => About {
                subject: name.to_string(),
                details: list([Some(format!("preset={}", preset.name()))]),
                account: self.account(state, *account).ok(),
                namespace: None,
            },
            Action::DeleteNamespace { namespace } => self.in_namespace(namespace, None),
            Action::Account(AccountAction::Create { name, max_namespaces }) => {
                About { subject: name.clone(), details: format!("max_namespaces={max_namespaces}"), ..self.somewhere() }
            }
            Action::Account(AccountAction::Update { account, max_namespaces }) => {
                About { details: format!("max_namespaces={max_namespaces}"), ..self.of_account(*account) }
            }
            Action::Account(AccountAction::Delete(id)) => {
                About { details: format!("id={id}"), ..self.of_account(Some(*id)) }
            }
            Action::CreateBroker { namespace, name, expiration, on_publish, preset, limits, auth, hook, .. } => {
                let on_publish = on_publish.as_ref().filter(|url| !url.is_empty());
                let details = changes(None, *expiration, on_publish, Some(*preset), limits);
                let details = list(proof(auth).into_iter().chain([Some(details)]).chain(rules(hook)));
                About { details, ..self.in_namespace(namespace, Some(name.as_str())) }
            }
            Action::UpdateBroker { broker, description, expiration, on_publish, preset, limits, auth, name, hook } => {
                let details = changes(description.as_ref(), *expiration, on_publish.as_ref(), *preset, limits);
                let name = name.as_ref().map(|name| format!("name={name}"));
                let details = list([name].into_iter().chain(proof(auth)).chain([Some(details)]).chain(rules(hook)));
                About { details, ..self.of_broker(broker) }
            }
            Action::DeleteBroker { broker } | Action::Issue { broker, .. } => self.of_broker(broker),
            Action::IssuePasswords { broker, order } => {
                let details = match &order.clients {
                    Clients::Named(clients) => format!("for clients {}", clients.join(", ")),
                    Clients::Generate(number) => format!("number={number}"),
                };
                About { details, ..self.of_broker(broker) }
            }
            Action::RotateKeys { broker, rotation } => {
                let details = match rotation {
                    Rotation::Emergency => "now".to_owned(),
                    Rotation::Planned(overlap) => overlap.map(|time| seconds("overlap", time)).unwrap_or_default(),
                };
                About { details, ..self.of_broker(broker) }
            }
            Action::RemoveKey { broker, kid } => self.of_credentials(broker, |state, id| {
                let known = state.broker(id).and_then(|broker| broker.key(kid));
                known.map(|key| key.kid.to_string()).into_iter().collect()
            }),
            Action::Names(NamesAction::RenameNamespace { namespace, name }) => {
                About { details: format!("name={name}"), ..self.in_namespace(namespace, None) }
            }
            Action::Names(NamesAction::FreeNamespaceName { namespace, name }) => {
                About { details: name.to_string(), ..self.in_namespace(namespace, None) }
            }
            Action::Names(NamesAction::FreeBrokerName { broker, name }) => {
                About { details: name.to_string(), ..self.of_broker(broker) }
            }
            Action::Clients(ClientsAction::Kick { broker, client, .. }) => {
                About { details: format!("client {client}"), ..self.of_broker(broker) }
            }
            Action::Revoke { broker, jtis } | Action::DeleteStored { broker, named: jtis } => {
                self.of_credentials(broker, |state, broker| {
                    let known = jtis.iter().filter_map(|text| revocable(state, broker, text).ok());
                    let name = |revoked| match revoked {
                        Revoked::Credential(id) | Revoked::Older(id) => id,
                        Revoked::Client(client) => format!("client {client}"),
                    };
                    known.map(name).collect()
                })
            }
            Action::Unrevoke { broker, jtis } => self.of_credentials(broker, |state, broker| {
                let known = jtis.iter().flat_map(|text| stored(state, broker, text));
                let name = |entry: String| match revoked_client(&entry) {
                    Some(client) => format!("client {client}"),
                    None => entry,
                };
                known.map(name).collect()
            }),
            Action::CreateToken { name, expiration, account, role, namespace } => {
                let covered = self.covered(*account, namespace.as_ref()).ok();
                let (scope, namespace) = covered.unwrap_or((self.scope, self.grant.namespace));
                let named = namespace.and_then(|id| state.namespace(id)).map(|it| format!("namespace={}", it.name));
                let (role, expiration) = (format!("role={}", role.name()), expiration.map(lifetime));
                About {
                    subject: name.clone(),
                    details: list([Some(role), named, expiration]),
                    account: owner(scope),
                    namespace,
                }
            }
            Action::RevokeToken { token } => match self.token(state, token).ok().and_then(|id| state.token(id)) {
                Some(found) => About {
                    subject: found.name.clone(),
                    details: format!("id={}", found.id),
                    account: owner(found.scope),
                    namespace: state.grant(found.id).namespace,
                },
                // The text may be the token itself.
                None => self.somewhere(),
            },
            Action::CreateJoinToken { seconds, uses } => {
                About { details: format!("uses={uses}, expiration={seconds}s"), ..self.somewhere() }
            }
            Action::SetLogin { broker, rules } => {
                let details = match rules.as_ref().map(|rules| &rules.from) {
                    None => "off",
                    Some(LoginFrom::Url(_)) => "login server",
                    Some(LoginFrom::Tokens(_)) => "key set",
                };
                About { details: details.to_owned(), ..self.of_broker(broker) }
            }
            Action::Push(action, broker) => About { details: pushed(action), ..self.of_broker(broker) },
            Action::Ingest(action, broker, name) => About { details: action.details(name), ..self.of_broker(broker) },
            Action::Hub(action, hub) => {
                let namespace = self.namespace_of(hub, action).map(|it| Target::Id(it.id, it.name.to_string()));
                let about = namespace.map_or_else(|_| self.somewhere(), |it| self.in_namespace(&it, Some(&hub.name)));
                About { details: action.details(), ..about }
            }
            Action::RemoveNode { node } => About { subject: node.clone(), ..self.somewhere() },
            _ => self.somewhere(),
        }
    }

    /// All that is known is who the caller is.
    fn somewhere(self) -> About {
        About { account: owner(self.scope), namespace: self.grant.namespace, ..About::default() }
    }

    fn of_account(self, asked: Option<AccountId>) -> About {
        match self.account(self.state, asked).ok().and_then(|id| self.state.account(id)) {
            Some(found) => About { subject: found.name.clone(), account: Some(found.id), ..About::default() },
            None => self.somewhere(),
        }
    }

    fn in_namespace(self, target: &Target<NamespaceId>, broker: Option<&str>) -> About {
        let named = |namespace: &str| broker.map_or(namespace.to_owned(), |broker| format!("{namespace}/{broker}"));
        match self.namespace(self.state, target) {
            Ok(found) => About {
                subject: named(found.name.as_str()),
                details: String::new(),
                account: Some(found.account),
                namespace: Some(found.id),
            },
            Err(_) => About { subject: named(target.text()), ..self.somewhere() },
        }
    }

    fn of_broker(self, target: &BrokerRef) -> About {
        let name = self.broker(self.state, target).map(|(_, broker)| broker.name.to_string());
        self.in_namespace(&target.namespace, Some(name.as_deref().unwrap_or(target.broker.text())))
    }

    /// `named` returns the names of the credentials that the cluster knows or can know: other texts may be secrets.
    fn of_credentials(self, target: &BrokerRef, named: impl FnOnce(&State, BrokerId) -> Vec<String>) -> About {
        let broker = self.broker(self.state, target).ok().map(|(_, broker)| broker.id);
        let named = broker.map(|id| named(self.state, id)).unwrap_or_default();
        About { details: named.join(", "), ..self.of_broker(target) }
    }
}

fn owner(scope: Scope) -> Option<AccountId> {
    match scope {
        Scope::All => None,
        Scope::Account(account) => Some(account),
    }
}

/// The settings of a broker that a call sets. Of texts, only the names.
fn changes(
    description: Option<&String>,
    expiration: Option<Lifetime>,
    on_publish: Option<&String>,
    preset: Option<Preset>,
    limits: &Limits,
) -> String {
    let all = BrokerLimits::default().with(limits).map(|limits| texts(&limits)).unwrap_or_default();
    let limits = limits.iter().filter_map(|(name, _)| Some(format!("{name}={}", all.get(name.as_str())?)));
    let others = [
        description.map(|_| "description".to_owned()),
        expiration.map(lifetime),
        on_publish.map(|_| "on_publish".to_owned()),
        preset.map(|preset| format!("preset={}", preset.name())),
    ];
    list(others.into_iter().chain(limits.map(Some)))
}

/// What a call changes in how clients authenticate.
fn proof(change: &AuthChange) -> [Option<String>; 3] {
    [
        change.proof.map(|proof| format!("auth_type={}", name_of(proof, AUTH_TYPES))),
        change.client_id.map(|part| format!("client_id_from={}", name_of(part, CLIENT_ID_FROM))),
        change.authority.as_ref().map(|_| "client_ca".to_owned()),
    ]
}

/// What a call changes in the rules of a hook.
fn rules(change: &HookChange) -> [Option<String>; 2] {
    [
        change.topics.as_ref().map(|_| "on_publish_topics".to_owned()),
        change.deliver_on_failure.map(|deliver| format!("on_publish_failure={}", name_of(deliver, ON_FAILURE))),
    ]
}

/// The push subscription that a call is about, and what the call sets.
fn pushed(action: &PushAction) -> String {
    let dead = |topic: &Option<String>| format!("dead_letter_topic={}", topic.as_deref().unwrap_or_default());
    let attempts = |attempts: u32| format!("attempts={attempts}");
    let set = match action {
        PushAction::Create { filter, target, .. } => {
            let dead = target.dead_letter_topic.is_some().then(|| dead(&target.dead_letter_topic));
            [Some(format!("filter={filter}")), dead, Some(attempts(target.attempts))]
        }
        PushAction::Update(_, patch) => [
            patch.url.as_ref().map(|_| "url".to_owned()),
            patch.dead_letter_topic.as_ref().map(dead),
            patch.attempts.map(attempts),
        ],
        _ => Default::default(),
    };
    list([action.name().map(|name| format!("name={name}"))].into_iter().chain(set))
}

fn lifetime(lifetime: Lifetime) -> String {
    seconds("expiration", lifetime)
}

fn seconds(name: &str, time: Lifetime) -> String {
    match time {
        Lifetime::Seconds(seconds) => format!("{name}={seconds}s"),
        Lifetime::Never => format!("{name}=never"),
    }
}

fn list(parts: impl IntoIterator<Item = Option<String>>) -> String {
    parts.into_iter().flatten().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(", ")
}
