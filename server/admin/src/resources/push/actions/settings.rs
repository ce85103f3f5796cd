//! Turns the settings in a request into a patch. A creation is the patch of a subscription with the default settings.

use rookery_base::limits::WhenFull;
use rookery_base::text::tidy_pem;
use rookery_delivery::push::destination::{Secrets, Server, ingest_in, kind_of, split_password};
use rookery_edge::client::{Trust, check_identity, tls_config};
use rookery_ingest::view::View;
use rookery_metadata::{MAX_VIEW_BYTES, Push, PushDestination, PushKind, PushPatch};
use rookery_proto::admin::{CreatePushSubscriptionRequest as Create, UpdatePushSubscriptionRequest as Update};

use crate::api::headers::{headers_after_move, headers_change};
use crate::api::parse::{name_of, non_empty, word};
use crate::api::{ApiError, ApiResult, Caller};

pub const KINDS: &[(&str, PushKind)] = &[
    ("http", PushKind::Http),
    ("ingest", PushKind::Ingest),
    ("postgresql", PushKind::Postgres),
    ("kafka", PushKind::Kafka),
];
/// `drop_oldest` applies only to queues without a connection.
pub const WHEN_FULL: &[(&str, Option<WhenFull>)] =
    &[("broker", None), ("drop_newest", Some(WhenFull::DropNewest)), ("refuse", Some(WhenFull::Refuse))];
pub const ON_OUTAGE: &[(&str, bool)] = &[("wait", true), ("dead_letter", false)];

/// Maximum size of the view, the certificates and the secrets together, in bytes. They must fit into one command.
const MAX_BYTES: usize = 36 << 10;
const PASSWORD_BYTES: usize = 4 << 10;

/// The settings of a new subscription.
pub fn of_creation(r: Create) -> Update {
    Update {
        namespace: r.namespace,
        broker: r.broker,
        name: r.name,
        request_id: r.request_id,
        url: Some(r.url),
        dead_letter_topic: non_empty(r.dead_letter_topic),
        attempts: r.attempts,
        headers: r.headers,
        table: non_empty(r.table),
        view: non_empty(r.view),
        topic: non_empty(r.topic),
        sasl_mechanism: non_empty(r.sasl_mechanism),
        user_name: non_empty(r.user_name),
        password: non_empty(r.password),
        ca: non_empty(r.ca),
        certificate: non_empty(r.certificate),
        key: non_empty(r.key),
        when_full: non_empty(r.when_full),
        on_outage: non_empty(r.on_outage),
        lanes: Some(r.lanes).filter(|it| *it > 0),
        queue_bytes: Some(r.queue_bytes).filter(|it| *it > 0),
        check: r.check,
    }
}

/// A setting of PostgreSQL or Kafka in a request.
pub struct Text<'a> {
    pub name: &'static str,
    pub value: Option<&'a str>,
    /// The destinations that have it.
    kinds: &'static [PushKind],
    max_bytes: usize,
}

pub fn texts(r: &Update) -> [Text<'_>; 9] {
    const POSTGRES: &[PushKind] = &[PushKind::Postgres];
    const KAFKA: &[PushKind] = &[PushKind::Kafka];
    const BOTH: &[PushKind] = &[PushKind::Postgres, PushKind::Kafka];
    let all = [
        ("table", &r.table, POSTGRES, 256),
        ("view", &r.view, POSTGRES, MAX_VIEW_BYTES),
        ("topic", &r.topic, KAFKA, 256),
        ("sasl_mechanism", &r.sasl_mechanism, KAFKA, 256),
        ("user_name", &r.user_name, KAFKA, 1 << 10),
        ("password", &r.password, BOTH, PASSWORD_BYTES),
        ("ca", &r.ca, BOTH, 16 << 10),
        ("certificate", &r.certificate, BOTH, 16 << 10),
        ("key", &r.key, BOTH, 8 << 10),
    ];
    all.map(|(name, value, kinds, max_bytes)| Text { name, value: value.as_deref(), kinds, max_bytes })
}

/// The kind of destination that `url` names. The check of HTTP URLs explains what is no URL at all.
pub fn kind_in(url: &str) -> ApiResult<PushKind> {
    match kind_of(url.trim()) {
        None if url.contains("://") => Err(ApiError::invalid(
            "url: it must begin with https://, http://, postgres://, kafkas://, kafka:// or ingest:",
        )),
        kind => Ok(kind.unwrap_or_default()),
    }
}

/// What `r` changes in `old`.
pub fn patch(caller: &Caller, old: &Push, r: &Update) -> ApiResult<PushPatch> {
    let kind = old.target.destination.kind;
    let waits = r.on_outage.as_deref().map(|text| word("on_outage", text, ON_OUTAGE)).transpose()?;
    check_fields(kind, r, waits.flatten())?;
    let when_full = r.when_full.as_deref().map(|text| word("when_full", text, WHEN_FULL)).transpose()?;
    let mut patch = PushPatch {
        url: r.url.as_deref().map(|url| url.trim().to_owned()),
        dead_letter_topic: r.dead_letter_topic.clone().map(non_empty),
        attempts: r.attempts,
        lanes: r.lanes,
        queue_bytes: r.queue_bytes,
        when_full: when_full.map(Option::flatten),
        waits_in_outage: waits.map(Option::unwrap_or_default),
        ..PushPatch::default()
    };
    match kind {
        PushKind::Http => {
            patch.url.iter().try_for_each(|url| caller.check_url("url", url))?;
            patch.headers = headers_change(caller, old.broker, &r.headers)?;
            if let (Some(url), None) = (&patch.url, &patch.headers) {
                patch.headers = headers_after_move(old.target.headers.as_ref(), &old.target.url, url)?;
            }
        }
        PushKind::Ingest => {
            if let Some(url) = &mut patch.url {
                *url = format!("ingest:{}", ingest_in(url).map_err(ApiError::invalid)?);
                patch.destination = Some(old.target.destination.clone());
            }
        }
        PushKind::Postgres | PushKind::Kafka => {
            if r.url.is_some() || texts(r).iter().any(|it| it.value.is_some()) {
                let sealer = caller.sealer_for(&caller.state);
                let kept = Secrets::unseal(old.broker, old.target.headers.as_ref(), &sealer)
                    .map_err(ApiError::precondition)?;
                let (url, destination, secrets) = server(caller, old, kept, r).map_err(ApiError::invalid)?;
                patch.url = Some(url);
                patch.destination = Some(destination);
                patch.headers = Some(secrets.seal(old.broker, &sealer, caller.rng.as_ref()));
            }
        }
    }
    Ok(patch)
}

/// Refuses the settings that would have no effect on this kind of destination.
fn check_fields(kind: PushKind, r: &Update, waits: Option<bool>) -> ApiResult<()> {
    let kind_name = name_of(kind, KINDS);
    if r.url.as_deref().map(kind_in).transpose()?.is_some_and(|new| new != kind) {
        return Err(ApiError::invalid(format!("url: the destination is {kind_name}, and its kind cannot change")));
    }
    let foreign = |name| Err(ApiError::invalid(format!("{name}: the destination {kind_name} has no such setting")));
    for Text { name, value, kinds, max_bytes } in texts(r) {
        let bytes = value.map_or(0, str::len);
        if bytes > 0 && !kinds.contains(&kind) {
            return foreign(name);
        }
        if bytes > max_bytes {
            return Err(ApiError::invalid(format!("{name}: it may have at most {max_bytes} bytes")));
        }
    }
    let of_http = [
        ("attempts", r.attempts.is_some()),
        ("headers", !r.headers.is_empty()),
        ("on_outage=dead_letter", waits == Some(false)),
    ];
    match of_http.into_iter().find(|(_, is_set)| *is_set) {
        Some((name, _)) if kind != PushKind::Http => foreign(name),
        _ => Ok(()),
    }
}

/// The URL, the settings and the secrets of PostgreSQL or Kafka after the change.
fn server(
    caller: &Caller,
    old: &Push,
    kept: Secrets,
    r: &Update,
) -> Result<(String, PushDestination, Secrets), String> {
    let before = &old.target.destination;
    let trimmed = |new: &Option<String>, old: &str| new.as_deref().unwrap_or(old).trim().to_owned();
    let to = PushDestination {
        kind: before.kind,
        table: trimmed(&r.table, &before.table),
        view: r.view.as_ref().unwrap_or(&before.view).clone(),
        topic: trimmed(&r.topic, &before.topic),
        sasl_mechanism: trimmed(&r.sasl_mechanism, &before.sasl_mechanism).to_ascii_uppercase(),
        user_name: trimmed(&r.user_name, &before.user_name),
        ca: tidy_pem(&trimmed(&r.ca, &before.ca)),
        certificate: tidy_pem(&trimmed(&r.certificate, &before.certificate)),
    };
    if to.view != before.view && !to.view.is_empty() {
        View::parse(&to.view).map_err(|why| format!("view: {why}"))?;
    }
    let url = trimmed(&r.url, &old.target.url);
    let (url, in_url) = if to.kind == PushKind::Postgres { split_password(&url)? } else { (url, None) };
    if in_url.is_some() && r.password.is_some() {
        return Err("password: the URL has one too; give only one of them".to_owned());
    }
    if in_url.as_ref().is_some_and(|it| it.len() > PASSWORD_BYTES) {
        return Err(format!("password: it may have at most {PASSWORD_BYTES} bytes"));
    }
    let given = in_url.or_else(|| r.password.clone());
    let keeps_password = given.is_none() && !kept.password.is_empty();
    let kept_key = if to.certificate.is_empty() { "" } else { kept.key.as_str() };
    let secrets = Secrets { key: tidy_pem(&trimmed(&r.key, kept_key)), password: given.unwrap_or(kept.password) };
    if [&to.view, &to.ca, &to.certificate, &secrets.key, &secrets.password].map(String::len).iter().sum::<usize>()
        > MAX_BYTES
    {
        return Err(format!("view, ca, certificate, key and password may have {MAX_BYTES} bytes together"));
    }
    let server = Server::parse(&url, &to, &secrets.password)?;
    for address in server.addresses() {
        caller.outbound.check_host(&address.host, server.is_tls()).map_err(|why| format!("url: {why}"))?;
    }
    check_tls(&server, &to, &secrets.key)?;
    // Otherwise whoever may change the URL could read the password at a server of their own.
    if keeps_password {
        let former = Server::parse(&old.target.url, before, &secrets.password)?;
        if (server.addresses(), server.is_tls(), &to.ca) != (former.addresses(), former.is_tls(), &before.ca) {
            return Err("password: give it again when you change the server, its TLS or its CA".to_owned());
        }
    }
    Ok((url, to, secrets))
}

fn check_tls(server: &Server, to: &PushDestination, key: &str) -> Result<(), String> {
    let has_identity = !to.certificate.is_empty() || !key.is_empty();
    if !server.is_tls() && (has_identity || !to.ca.is_empty()) {
        return Err("certificates need TLS: use kafkas://, or a PostgreSQL URL without sslmode=disable".to_owned());
    }
    if !to.ca.is_empty() {
        tls_config(&Trust::CaPem(to.ca.clone()), None).map_err(|why| format!("ca: {why}"))?;
    }
    if has_identity { check_identity(&to.certificate, key).map_err(|why| why.to_string()) } else { Ok(()) }
}
