//! Hubs and their event handlers.

mod handlers;

use std::sync::Arc;

use rookery_metadata::Hub;
use rookery_webpubsub::names::broker_of;
use serde_json::{Value, json};

use super::text;
use crate::api::ApiResult;
use crate::api::rest::fields::{body, required};
use crate::api::view::View as _;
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
            requests.extend(handlers::changes(old, &new)?);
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
