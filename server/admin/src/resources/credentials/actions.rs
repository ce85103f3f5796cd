//! Issues and revokes credentials.

pub mod auth_type;
pub mod stored;

use rookery_base::clock::UnixMillis;
use rookery_base::ids::{BrokerId, NamespaceId};
use rookery_base::limits::MAX_CREDENTIALS_PER_CALL;
use rookery_edge::auth;
use rookery_edge::auth::{Clients, Credential, Order, Revoked, issue_certificates, revocable, revoked_client};
use rookery_metadata::{CommandBody, Position, State};
use rookery_proto::admin;

use crate::api::audit::About;
use crate::api::filters::topic_acl;
use crate::api::parse::{self, BrokerRef};
use crate::api::{Access, ApiError, ApiResult, Call, Caller, Listed, Writer, rfc3339};

/// Stands for no credential. A command must name at least one, and is written even if nothing was revoked, so that a
/// retry gets the same outcome.
const NOBODY: &str = "-";
/// The actions in the audit log that hand out credentials.
const ISSUE_CREDENTIALS: &str = "issue credentials";
const ISSUE_PASSWORDS: &str = "issue passwords";
/// A tenant's own server signs the tokens of a hub, and they name neither a credential nor a client ID.
const NOT_FOR_HUBS: &str = "revoking does not reach clients with a token of the hub: close their connections with the hub's \
    REST API and refuse them in its connect handler, or end all tokens of a key with `rookery hub key regenerate`";

/// Longest prefix of client IDs, bytes.
const MAX_PREFIX_BYTES: usize = 128;

/// The kind of credential that a caller asks for.
enum Wanted {
    /// The kind that is enough for the broker: a certificate if it wants no token.
    Enough,
    Token,
    Password,
    /// For the key of this signing request (PEM) if there is one.
    Certificate(Option<String>),
}

pub async fn issue(call: Call, r: admin::IssueRequest) -> ApiResult<admin::IssueReply> {
    let (clients, acl) = (clients(r.number, r.client_ids)?, topic_acl(r.topic_acl, r.publish, r.subscribe)?);
    let client_prefix = Some(r.client_id_prefix).filter(|prefix| r.any_client_id || !prefix.is_empty());
    let order = Order { clients, acl, client_prefix, lifetime: parse::lifetime(r.expiration)? };
    let (target, wanted) = (BrokerRef::parse(&r.namespace, &r.broker)?, wanted(&r.r#type, &r.csr)?);
    if let Wanted::Password = wanted {
        return stored::issue_passwords(call, &target, order, &r.request_id).await.map(reply);
    }
    parse::request_id(&r.request_id)?;
    let caller = call.audited(Access::USER, ISSUE_CREDENTIALS, |it| it.about_broker(&target)).await?;
    let (state, broker) = (&caller.state, caller.broker(&target)?.id);
    check_order(&order)?;
    let issued = match wanted {
        Wanted::Certificate(request) => certificates(&caller, broker, order, request.as_deref()).await?,
        Wanted::Enough if !state.auth_type(broker).has_token() => certificates(&caller, broker, order, None).await?,
        _ => auth::issue(state, &caller.sealer, broker, order, caller.clock.wall(), caller.rng.as_ref())?,
    };
    // The caller gets credentials once the audit log has their IDs.
    let named: Vec<_> = issued.iter().map(|one| format!("{} for client {}", one.jti, one.client_id)).collect();
    caller.note(named.join(", ")).await?;
    Ok(reply(issued))
}

fn check_order(order: &Order) -> ApiResult<()> {
    let Some(prefix) = &order.client_prefix else { return Ok(()) };
    if prefix.len() > MAX_PREFIX_BYTES || prefix.chars().any(char::is_control) || prefix.contains("${") {
        return Err(ApiError::invalid(format!(
            "client_id_prefix has at most {MAX_PREFIX_BYTES} bytes, and no variables or control characters"
        )));
    }
    Ok(())
}

pub async fn revoke(call: Call, r: admin::RevokeRequest) -> ApiResult<admin::RevokeReply> {
    let (target, named) = (BrokerRef::parse(&r.namespace, &r.broker)?, jtis(r.jtis)?);
    let caller =
        call.change(Access::USER, "revoke credentials", &r.request_id, |it| about(it, &target, &named)).await?;
    let (state, mut replaced) = (&caller.state, Vec::new());
    let command = || {
        let (record, mut jtis) = (caller.broker(&target)?, Vec::new());
        let (broker, now) = (record.id, caller.clock.wall().max(latest_issue(state, record.namespace)));
        for text in &named {
            let revoked = revocable(state, broker, text).map_err(|why| match state.hub(broker) {
                Some(_) => ApiError::invalid(format!("{why}; {NOT_FOR_HUBS}")),
                None => ApiError::invalid(why.to_string()),
            })?;
            jtis.extend(revoked.entries(state, broker, now));
            replaced.extend(revoked.replaces(state, broker));
        }
        Ok(CommandBody::Revoke { broker, jtis })
    };
    caller.restrict(command).await?;
    let mut reply = admin::RevokeReply::default();
    let Ok(broker) = caller.broker(&target).map(|broker| broker.id) else { return Ok(reply) };
    if !replaced.is_empty() {
        // This only saves space, so an error does no harm. The next revocation of this client tries again.
        let _ = caller.write_more(None, CommandBody::Unrevoke { broker, jtis: replaced }).await;
    }
    // A repeated request gets the same answer, although its command was not made again.
    for text in &named {
        let Ok(revoked) = revocable(state, broker, text) else { continue };
        reply.older_ids.extend(revoked.as_older().then(|| text.clone()));
        reply.client_ids.extend(matches!(revoked, Revoked::Client(_)).then(|| text.clone()));
    }
    if state.hub(broker).is_some() && !reply.client_ids.is_empty() {
        reply.notice = NOT_FOR_HUBS.to_owned();
    }
    Ok(reply)
}

/// The latest time at which a node has issued credentials in this namespace, by that node's clock. The revocation of a
/// client must reach that far, also if this node's clock is behind.
fn latest_issue(state: &State, namespace: NamespaceId) -> UnixMillis {
    let records = state.audit_after(0).map(|(_, record)| record).filter(|it| it.event.namespace == Some(namespace));
    let issues = records.filter(|it| [ISSUE_CREDENTIALS, ISSUE_PASSWORDS].contains(&it.event.action.as_str()));
    issues.map(|record| record.at).max().unwrap_or(UnixMillis(0))
}

pub async fn unrevoke(call: Call, r: admin::UnrevokeRequest) -> ApiResult<admin::UnrevokeReply> {
    let (target, named) = (BrokerRef::parse(&r.namespace, &r.broker)?, jtis(r.jtis)?);
    let about = |it: &Caller| {
        let entries = |broker| named.iter().flat_map(move |text| auth::stored(&it.state, broker, text));
        let name = |entry: String| revoked_client(&entry).map(|client| format!("client {client}")).unwrap_or(entry);
        let known = it.broker(&target).into_iter().flat_map(|broker| entries(broker.id));
        known.map(name).fold(it.about_broker(&target), About::with)
    };
    let caller = call.change(Access::USER, "unrevoke credentials", &r.request_id, about).await?;
    let mut not_revoked = Vec::new();
    let command = || {
        let (broker, mut jtis) = (caller.broker(&target)?.id, Vec::new());
        for text in named {
            let found = auth::stored(&caller.state, broker, &text);
            not_revoked.extend(found.is_empty().then_some(text));
            jtis.extend(found);
        }
        if jtis.is_empty() {
            jtis.push(NOBODY.to_owned());
        }
        Ok(CommandBody::Unrevoke { broker, jtis })
    };
    caller.write(command).await?;
    Ok(admin::UnrevokeReply { not_revoked })
}

pub async fn show_revocations(call: Call, r: admin::ShowRevocationsRequest) -> ApiResult<Listed<admin::Revocation>> {
    let target = BrokerRef::parse(&r.namespace, &r.broker)?;
    let caller = call.read(Access::VIEWER).await?;
    let (state, broker, page) = (&caller.state, caller.broker(&target)?.id, caller.page(&r.after, r.most));
    let after = page.start()?.unwrap_or_default().name;
    let (following, total) = (state.revocations_after(broker, &after), state.revocation_count(broker));
    Ok(page.of_sorted(following, total, |it| Position::named(it.0, 0)).map(|(entry, at)| admin::Revocation {
        jti: entry.to_string(),
        client_id: revoked_client(entry).unwrap_or_default().to_owned(),
        revoked_on: rfc3339(at),
    }))
}

async fn certificates(
    caller: &Writer,
    broker: BrokerId,
    order: Order,
    csr: Option<&str>,
) -> ApiResult<Vec<Credential>> {
    if order.client_prefix.is_some() {
        return Err(ApiError::invalid(
            "certificates are valid for other client IDs after `rookery broker certificates --as-users`",
        ));
    }
    let (now, asked) = (caller.clock.wall(), (order, csr));
    let state = auth_type::with_authority(caller, broker).await?;
    Ok(issue_certificates(&state, &caller.sealer, broker, asked, now, caller.rng.as_ref())?)
}

/// Names only the credentials that the cluster knows or can know: other texts may be secrets.
fn about(caller: &Caller, target: &BrokerRef, named: &[String]) -> About {
    let Ok(broker) = caller.broker(target) else { return caller.about_broker(target) };
    let known = named.iter().filter_map(|text| revocable(&caller.state, broker.id, text).ok());
    known.fold(caller.about_broker(target), |about, revoked| match revoked {
        Revoked::Credential(id) => about.with(id),
        Revoked::Client(client) => about.with(format!("client {client}")),
    })
}

fn reply(issued: Vec<Credential>) -> admin::IssueReply {
    let message = |Credential { client_id, token, jti, expires, .. }| admin::Credential {
        client_id,
        token,
        jti,
        expires_on: expires.map(rfc3339),
    };
    admin::IssueReply { credentials: issued.into_iter().map(message).collect() }
}

/// Parses the kind of credential. An empty text stands for no choice.
fn wanted(kind: &str, request: &str) -> ApiResult<Wanted> {
    let request = Some(request.trim().to_owned()).filter(|request| !request.is_empty());
    match (kind.trim().to_ascii_uppercase().as_str(), request) {
        ("", None) => Ok(Wanted::Enough),
        ("TOKEN", None) => Ok(Wanted::Token),
        ("PASSWORD", None) => Ok(Wanted::Password),
        ("" | "MTLS", request) => Ok(Wanted::Certificate(request)),
        ("TOKEN" | "PASSWORD", Some(_)) => {
            Err(ApiError::invalid("a signing request is for a certificate: the type must be MTLS"))
        }
        _ => Err(ApiError::invalid("type must be TOKEN, PASSWORD or MTLS")),
    }
}

/// The clients that credentials are issued for.
fn clients(number: u32, client_ids: Vec<String>) -> ApiResult<Clients> {
    let number = number as usize;
    let named = client_ids.len();
    let count = if named > 0 { named } else { number.max(1) };
    if count > MAX_CREDENTIALS_PER_CALL {
        return Err(ApiError::invalid(format!("at most {MAX_CREDENTIALS_PER_CALL} credentials are issued per call")));
    }
    if named > 0 && number > 1 && number != named {
        return Err(ApiError::invalid(format!(
            "number is {number}, but there are {named} client IDs: leave number out"
        )));
    }
    Ok(if named > 0 { Clients::Named(client_ids) } else { Clients::Generate(count) })
}

/// The credentials to revoke, or whose revocation to withdraw.
pub fn jtis(jtis: Vec<String>) -> ApiResult<Vec<String>> {
    if jtis.is_empty() || jtis.len() > MAX_CREDENTIALS_PER_CALL {
        return Err(ApiError::invalid(format!("name 1 to {MAX_CREDENTIALS_PER_CALL} credentials per call")));
    }
    if jtis.iter().any(|jti| jti.trim().is_empty()) {
        return Err(ApiError::invalid("a credential's ID is empty"));
    }
    Ok(jtis)
}
