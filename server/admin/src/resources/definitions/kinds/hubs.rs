//! Hubs and their event handlers.

use std::sync::Arc;

use rookery_metadata::{Hub, MAX_HUB_HANDLERS};
use rookery_webpubsub::names::broker_of;
use serde_json::{Value, json};

use super::text;
use crate::api::rest::fields::{body, required};
use crate::api::view::View as _;
use crate::api::{ApiError, ApiResult};
use crate::resources::definitions::resource::{Edit, Place, Request, Resource};
use crate::resources::definitions::{Kind, Settings, Spec};
use crate::resources::hubs::actions::{hub_in, message, sharing_key};
use crate::resources::hubs::api::{HANDLER_URL, SYSTEM_EVENTS, USER_EVENTS};

const HANDLER: Kind =
    Kind::Object(&[required(body("name", Kind::Name, "Unique in its hub.")), HANDLER_URL, USER_EVENTS, SYSTEM_EVENTS]);

fn hub(at: Place<'_>) -> ApiResult<&Arc<Hub>> {
    let namespace = at.namespace()?;
    if at.caller.covers(namespace) { hub_in(&at.caller.state, namespace, at.name()) } else { Err(at.missing()) }
}

pub struct Hubs;

impl Resource for Hubs {
    fn spec(&self) -> Spec {
        Spec {
            kind: "hub",
            parent: "namespace",
            section: "hubs",
            key: "name",
            parameters: &["hub"],
            create: "createHub",
            update: "updateHub",
            delete: "deleteHub",
            other_routes: &["setHubHandler", "removeHubHandler"],
            // It is the limit `session_expiry_max_s` of the hub's broker.
            skipped: &["session_expiry"],
            extra: vec![
                body("broker", Kind::Name, "The name of its broker, if that does not follow from the hub's name."),
                body("handlers", Kind::List(&HANDLER), "All event handlers. The first that wants an event gets it."),
            ],
            sticky: &["keys_from", "broker"],
            ..Spec::default()
        }
    }

    fn names(&self, parent: Place<'_>) -> ApiResult<Vec<String>> {
        let namespace = parent.namespace()?;
        if !parent.caller.covers(namespace) {
            return Ok(Vec::new());
        }
        let state = &parent.caller.state;
        Ok(state.brokers_of(namespace.id).filter_map(|it| state.hub(it.id)).map(|it| it.name.clone()).collect())
    }

    fn read(&self, at: Place<'_>) -> ApiResult<Value> {
        let hub = hub(at)?;
        let mut view = message(at.caller, hub, false)?.value();
        // Of the hubs that share keys, the first in an export makes them.
        let first = sharing_key(at.caller, hub, false).into_iter().map(|it| &it.name).min();
        view["keys_from"] = json!(first.filter(|name| **name < hub.name));
        Ok(view)
    }

    fn normalize(&self, at: Place<'_>, given: &mut Settings) -> ApiResult<()> {
        if let Ok(hub) = hub(at)
            && sharing_key(at.caller, hub, false)
                .iter()
                .any(|it| it.name.eq_ignore_ascii_case(text(given, "keys_from")))
        {
            given.remove("keys_from");
        }
        Ok(())
    }

    fn create(&self, _: Place<'_>, _: &Settings, body: &mut Settings) -> ApiResult<()> {
        // The connect handler must be there first, because it may be what authenticates anonymous clients.
        body.remove("anonymous");
        Ok(())
    }

    fn update(&self, mut edit: Edit<'_>) -> ApiResult<Vec<Request>> {
        let mut requests = Vec::new();
        if let Some(name) = edit.body.remove("broker") {
            requests.push(Request::new("updateBroker", json!({"broker": edit.current["broker"], "name": name})));
        }
        if let (Value::Array(old), Some(Value::Array(new))) = (&edit.current["handlers"], edit.body.remove("handlers"))
        {
            requests.extend(handler_changes(old, &new)?);
        }
        let opens = edit.body.get("anonymous") == Some(&Value::Bool(true));
        let position = if opens { requests.len() } else { 0 };
        requests.splice(position..position, edit.into_requests());
        Ok(requests)
    }

    fn export(&self, at: Place<'_>, settings: &mut Settings) -> ApiResult<Option<&'static str>> {
        if text(settings, "broker") == broker_of(at.name()) {
            settings.remove("broker");
        }
        Ok(None)
    }
}

/// The route replaces a handler in its place, or adds it at the end. So one that must move is removed first. A temporary
/// copy takes its events meanwhile, because a hub without its connect handler would admit clients unchecked.
fn handler_changes(old: &[Value], new: &[Value]) -> ApiResult<Vec<Request>> {
    if new.len() > MAX_HUB_HANDLERS {
        return Err(ApiError::invalid(format!("handlers: a hub has at most {MAX_HUB_HANDLERS}")));
    }
    let name = |handler: &Value| handler["name"].as_str().unwrap_or_default().trim().to_ascii_lowercase();
    let is_in = |all: &[Value], handler: &Value| all.iter().any(|it| name(it) == name(handler));
    let removal = |handler: &Value| Request::new("removeHubHandler", json!({"handler": name(handler)}));
    let setting = |handler: &Value| {
        let mut values = handler.clone();
        values["handler"] = name(handler).into();
        Request::new("setHubHandler", values)
    };
    let mut spare_names = (0..=old.len() + new.len()).map(|number| format!("moving-{number}"));
    let spare_name = spare_names.find(|spare| old.iter().chain(new).all(|it| name(it) != *spare)).unwrap_or_default();
    let mut requests = Vec::new();
    let mut following = old.iter();
    for (position, handler) in new.iter().enumerate() {
        if is_in(&new[..position], handler) {
            return Err(ApiError::invalid(format!("handlers: {} is defined twice", name(handler))));
        }
        match following.find(|it| name(it) == name(handler)) {
            Some(same) if same == handler => {}
            None if is_in(old, handler) => {
                let mut copy = handler.clone();
                copy["name"] = spare_name.as_str().into();
                requests.extend([setting(&copy), removal(handler), setting(handler), removal(&copy)]);
            }
            _ => requests.push(setting(handler)),
        }
    }
    requests.extend(old.iter().filter(|it| !is_in(new, it)).map(removal));
    Ok(requests)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_handler_that_moves_down_is_never_missing() {
        let [auth, other] = ["auth", "moving-0"].map(|name| json!({"name": name, "url": name}));
        let requests = handler_changes(&[auth.clone(), other.clone()], &[other, auth]).unwrap();
        let steps = requests.iter().map(|it| (it.route, text(&it.values, "handler"), text(&it.values, "url")));
        let expected = [
            ("setHubHandler", "moving-1", "auth"),
            ("removeHubHandler", "auth", ""),
            ("setHubHandler", "auth", "auth"),
            ("removeHubHandler", "moving-1", ""),
        ];
        assert_eq!(Vec::from_iter(steps), expected);
    }
}
