//! Brokers with their limits and hooks, and their custom domains.

use rookery_base::ids::BrokerId;
use rookery_metadata::{BrokerLimits, Preset, State, exceeds_ceiling};
use serde_json::{Value, json};

use super::{header_lines, text, texts_by_name};
use crate::api::rest::fields::body;
use crate::api::view::View as _;
use crate::api::{ApiResult, broker_by_id, parse, rfc3339};
use crate::resources::brokers::actions::{home, limits, message};
use crate::resources::definitions::resource::{Address, Edit, Place, Request, Resource};
use crate::resources::definitions::{Kind, Settings, Spec};

const OWN_CA: &str = "own";

pub struct Brokers;

impl Resource for Brokers {
    fn spec(&self) -> Spec {
        Spec {
            kind: "broker",
            parent: "namespace",
            section: "brokers",
            key: "name",
            create: "createBroker",
            update: "updateBroker",
            delete: "deleteBroker",
            extra: vec![
                body("on_publish", Kind::Text, "The URL of the hook that published messages go through."),
                body(
                    "client_ca",
                    Kind::Text,
                    "The CA of clients' certificates: `own`, or PEM, which may include revocation lists.",
                ),
            ],
            secrets: &["on_publish_headers"],
            fixed_changed_by: "rookery broker move",
            sticky: &["client_ca"],
            observed: &["uploaded_crls"],
            defaults: json!({
                "preset": Preset::Standard.name(),
                "auth_type": "TOKEN",
                "client_id_from": "CN",
                "survive": "zone",
                "cut_off": "stop",
                "cut_off_limit": home::DEFAULT_LIMIT,
                "on_publish_failure": "drop",
            }),
            ..Spec::default()
        }
    }

    fn names(&self, parent: Place<'_>) -> ApiResult<Vec<String>> {
        let all = parent.caller.state.brokers_of(parent.namespace()?.id);
        Ok(all.filter(|it| parent.caller.covers_broker(it.id)).map(|it| it.name.to_string()).collect())
    }

    fn read(&self, at: Place<'_>) -> ApiResult<Value> {
        let broker = at.broker()?;
        let shown = message(at.caller, broker.id)?;
        let mut view = shown.value();
        view["limits"] = json!(shown.limits);
        view["on_publish"] = shown.on_publish_url.into();
        view["on_publish_headers"] = header_lines(at, broker.settings.on_publish_headers.as_ref())?;
        let authority = broker.settings.client_auth.as_ref().and_then(|it| it.authority.as_ref());
        if authority.is_some_and(|it| !it.sealed_key.is_empty()) {
            view["client_ca"] = OWN_CA.into();
        }
        let uploaded = at.caller.state.revocation_lists(broker.id).iter().filter(|it| it.head.url.is_empty());
        view["uploaded_crls"] = uploaded
            .map(|it| format!("{}, {}, {} revoked", it.head.issuer, rfc3339(it.head.issued), it.revoked.len()))
            .collect();
        Ok(view)
    }

    fn normalize(&self, at: Place<'_>, given: &mut Settings) -> ApiResult<()> {
        // Each update with this word makes a new CA.
        if text(given, "client_ca").trim().eq_ignore_ascii_case(OWN_CA) {
            given["client_ca"] = OWN_CA.into();
        }
        let all = preset_limits(at, given)?.with(&limits::parse(&texts_by_name(given, "limits"))?)?;
        given.insert("limits".to_owned(), json!(limits::texts(&all)));
        Ok(())
    }

    fn create(&self, at: Place<'_>, _: &Settings, body: &mut Settings) -> ApiResult<()> {
        omit_preset_limits(at, body)
    }

    fn update(&self, mut edit: Edit<'_>) -> ApiResult<Vec<Request>> {
        if edit.changes_any(&["preset"]) {
            edit.resend(&["limits"]);
            omit_preset_limits(edit.at, &mut edit.body)?;
        } else {
            // A tenant may not set every limit that the operator has given its broker.
            omit_limits(&mut edit.body, &edit.current["limits"]);
        }
        if text(edit.given, "cut_off") != "serve" && !edit.given.contains_key("cut_off_limit") {
            edit.body.remove("cut_off_limit");
        }
        edit.send_headers("on_publish", "on_publish_headers");
        edit.clear_with("on_publish_topics", "#");
        Ok(edit.into_requests())
    }

    fn export(&self, at: Place<'_>, settings: &mut Settings) -> ApiResult<Option<&'static str>> {
        omit_preset_limits(at, settings)?;
        let warning = "uploaded revocation lists are not exported; for another cluster, append them to client_ca";
        Ok((settings["uploaded_crls"] != json!([])).then_some(warning))
    }

    fn needs(&self, at: Place<'_>) -> ApiResult<Vec<Address>> {
        Ok(Vec::from_iter(deleted_with(&at.caller.state, at.broker()?.id)))
    }
}

/// The resource whose pruning deletes a broker: its hub, or else the broker itself.
pub fn deleted_with(state: &State, id: BrokerId) -> Option<Address> {
    let (namespace, broker) = broker_by_id(state, id).ok()?;
    Some(match state.hub(id) {
        Some(hub) => ("hub", vec![namespace.name.to_string(), hub.name.to_ascii_lowercase()]),
        None => ("broker", vec![namespace.name.to_string(), broker.name.to_string()]),
    })
}

/// The limits that the preset in `settings` gives a broker under the ceilings of its namespace.
fn preset_limits(at: Place<'_>, settings: &Settings) -> ApiResult<BrokerLimits> {
    let state = &at.caller.state;
    let namespace = at.namespace()?.id;
    let preset = BrokerLimits::of_level(parse::preset(text(settings, "preset"))?.unwrap_or_default(), state.level());
    let lowered = Vec::from_iter(preset.entries().into_iter().filter_map(|limit| {
        let ceiling = state.ceiling(namespace, limit.key)?;
        exceeds_ceiling(limit.key, limit.value, ceiling).then(|| (limit.key.to_owned(), ceiling))
    }));
    Ok(preset.with(&lowered)?)
}

fn omit_preset_limits(at: Place<'_>, settings: &mut Settings) -> ApiResult<()> {
    let preset = json!(limits::texts(&preset_limits(at, settings)?));
    omit_limits(settings, &preset);
    Ok(())
}

/// Removes the limits that have the same value in `known`.
fn omit_limits(settings: &mut Settings, known: &Value) {
    if let Some(Value::Object(limits)) = settings.get_mut("limits") {
        limits.retain(|name, value| known[name] != *value);
    }
}

pub struct Domains;

impl Resource for Domains {
    fn spec(&self) -> Spec {
        Spec {
            kind: "domain",
            parent: "broker",
            section: "domains",
            key: "domain",
            parameters: &["domain"],
            create: "addDomain",
            delete: "removeDomain",
            ..Spec::default()
        }
    }

    fn names(&self, parent: Place<'_>) -> ApiResult<Vec<String>> {
        Ok(parent.broker()?.domains.clone())
    }

    fn read(&self, at: Place<'_>) -> ApiResult<Value> {
        let exists = at.broker()?.domains.iter().any(|it| it.eq_ignore_ascii_case(at.name()));
        if exists { Ok(json!({})) } else { Err(at.missing()) }
    }
}
