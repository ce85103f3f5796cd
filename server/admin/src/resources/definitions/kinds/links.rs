//! Links.

use std::sync::Arc;

use rookery_edge::auth::LinkSecrets;
use rookery_metadata::{Link, Side};
use serde_json::{Value, json};

use super::brokers::deleted_with;
use super::text;
use crate::api::parse::new_name;
use crate::api::view::View as _;
use crate::api::{ApiError, ApiResult};
use crate::resources::definitions::resource::{Address, Edit, Place, Request, Resource};
use crate::resources::definitions::{Settings, Spec};
use crate::resources::keys::actions::sealing::unreadable;
use crate::resources::links::actions::{server, without_status};

/// The settings about the other broker. An update replaces them together.
const REMOTE: &[&str] = &[
    "to_broker",
    "to_namespace",
    "url",
    "further_urls",
    "round_robin",
    "mqtt_version",
    "client_id",
    "user_name",
    "password",
    "ca",
    "certificate",
    "key",
    "alpn",
    "no_bridge_bit",
    "allow_later",
];

fn link(at: Place<'_>) -> ApiResult<&Arc<Link>> {
    Ok(at.caller.state.find_link(at.broker()?.id, &new_name(at.name())?)?)
}

pub struct Links;

impl Resource for Links {
    fn spec(&self) -> Spec {
        Spec {
            kind: "link",
            parent: "broker",
            section: "links",
            key: "name",
            parameters: &["link"],
            create: "createLink",
            update: "updateLink",
            delete: "deleteLink",
            other_routes: &["pauseLink", "resumeLink"],
            // They are short for one item of `rules`.
            skipped: &["filter", "direction", "local_prefix", "remote_prefix", "qos"],
            secrets: &["password", "key"],
            sticky: &["client_id", "paused"],
            write_only: &["allow_later"],
            defaults: json!({"mqtt_version": "auto", "clean_session": "none"}),
            ..Spec::default()
        }
    }

    fn names(&self, parent: Place<'_>) -> ApiResult<Vec<String>> {
        Ok(parent.caller.state.links_of(parent.broker()?.id).map(|it| it.name.to_string()).collect())
    }

    fn read(&self, at: Place<'_>) -> ApiResult<Value> {
        let link = link(at)?;
        let shown = without_status(at.caller, link);
        let mut view = shown.value();
        view["paused"] = link.paused.into();
        let Some(server) = link.server() else {
            REMOTE.iter().for_each(|name| view[*name] = Value::Null);
            let (namespace, broker) = shown.to.split_once('/').unwrap_or(("", &shown.to));
            view["to_broker"] = broker.into();
            if namespace != at.namespace()?.name.as_str() {
                view["to_namespace"] = namespace.into();
            }
            return Ok(view);
        };
        let secrets = LinkSecrets::unseal(link.id, &server.secrets, &at.caller.sealer).map_err(|_| unreadable())?;
        for (name, value) in [
            ("to_broker", ""),
            ("to_namespace", ""),
            ("url", server.url.as_str()),
            ("mqtt_version", if server.falls_back { "auto" } else { shown.mqtt_version.as_str() }),
            ("user_name", server.user_name.as_str()),
            ("password", secrets.password.as_str()),
            ("ca", server.ca.as_str()),
            ("certificate", server.certificate.as_str()),
            ("key", secrets.key.as_str()),
        ] {
            view[name] = value.into();
        }
        Ok(view)
    }

    fn normalize(&self, _: Place<'_>, given: &mut Settings) -> ApiResult<()> {
        if text(given, "url").is_empty() == text(given, "to_broker").is_empty() {
            return Err(ApiError::invalid("give either url or to_broker"));
        }
        if given.get("rules").is_none_or(|rules| *rules == json!([])) {
            return Err(ApiError::invalid("rules: a link needs at least one"));
        }
        if let Ok(url) = server::url(text(given, "url")) {
            given["url"] = url.to_string().into();
        }
        Ok(())
    }

    fn update(&self, mut edit: Edit<'_>) -> ApiResult<Vec<Request>> {
        if edit.changes_any(REMOTE) {
            edit.body.retain(|name, _| !REMOTE.contains(&name.as_str()));
            edit.resend(REMOTE);
            if !text(edit.given, "url").is_empty() {
                edit.body.entry("mqtt_version").or_insert_with(|| "auto".into());
            }
        }
        if edit.changes_any(&["state_topic"]) {
            edit.resend(&["state_local_only"]);
        }
        Ok(edit.into_requests_with_pause("pauseLink", "resumeLink"))
    }

    fn export(&self, at: Place<'_>, settings: &mut Settings) -> ApiResult<Option<&'static str>> {
        let link = link(at)?;
        // A copy of the link would take over its session at the server.
        if text(settings, "client_id") == server::generated_client_id(link.id) {
            settings.remove("client_id");
        }
        settings
            .insert("allow_later".to_owned(), server::check_allowed(at.caller, &link.remote, false).is_err().into());
        let is_hidden = link.broker_at(Side::Remote).is_some_and(|other| !at.caller.covers_broker(other));
        Ok(is_hidden.then_some("its other broker was deleted, or the API token does not cover it"))
    }

    fn needs(&self, at: Place<'_>) -> ApiResult<Vec<Address>> {
        Ok(Vec::from_iter(link(at)?.broker_at(Side::Remote).and_then(|other| deleted_with(&at.caller.state, other))))
    }
}
