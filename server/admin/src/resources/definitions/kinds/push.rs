//! Push subscriptions.

use std::sync::Arc;

use rookery_delivery::push::destination::{Secrets, ingest_in, kind_of, split_password};
use rookery_metadata::{Push, PushKind};
use serde_json::{Value, json};

use super::{header_lines, text};
use crate::api::parse::new_name;
use crate::api::view::View as _;
use crate::api::{ApiError, ApiResult};
use crate::resources::definitions::resource::{Address, Edit, Place, Request, Resource};
use crate::resources::definitions::{Settings, Spec};
use crate::resources::push::actions::{ATTEMPTS, check_offline, without_status};

fn push(at: Place<'_>) -> ApiResult<&Arc<Push>> {
    Ok(at.caller.state.find_push(at.broker()?.id, &new_name(at.name())?)?)
}

pub struct Subscriptions;

impl Resource for Subscriptions {
    fn spec(&self) -> Spec {
        Spec {
            kind: "push",
            parent: "broker",
            section: "push",
            key: "name",
            parameters: &["subscription"],
            create: "createPushSubscription",
            update: "updatePushSubscription",
            delete: "deletePushSubscription",
            other_routes: &["pausePushSubscription", "resumePushSubscription"],
            secrets: &["headers", "password", "key"],
            sticky: &["paused"],
            write_only: &["check"],
            defaults: json!({"attempts": ATTEMPTS, "when_full": "broker", "check": null}),
            ..Spec::default()
        }
    }

    fn names(&self, parent: Place<'_>) -> ApiResult<Vec<String>> {
        Ok(parent.caller.state.pushes_of(parent.broker()?.id).map(|it| it.name.to_string()).collect())
    }

    fn read(&self, at: Place<'_>) -> ApiResult<Value> {
        let push = push(at)?;
        let target = &push.target;
        let is_http = target.destination.kind == PushKind::Http;
        let mut view = without_status(at.caller, push).value();
        view["paused"] = push.paused.into();
        // The view has their effective values, which depend on the destination.
        view["attempts"] = target.attempts.into();
        view["lanes"] = target.options.lanes.into();
        view["on_outage"] = json!(target.options.waits_in_outage.then_some("wait"));
        let (headers, secrets) =
            if is_http { (target.headers.as_ref(), None) } else { (None, target.headers.as_ref()) };
        let Secrets { password, key } =
            Secrets::unseal(push.broker, secrets, &at.caller.sealer).map_err(ApiError::precondition)?;
        view["headers"] = header_lines(at, headers)?;
        view["password"] = password.into();
        view["key"] = key.into();
        Ok(view)
    }

    fn normalize(&self, _: Place<'_>, given: &mut Settings) -> ApiResult<()> {
        let url = text(given, "url").trim();
        if kind_of(url) != Some(PushKind::Postgres) {
            return Ok(());
        }
        let (url, password) = split_password(url).map_err(ApiError::invalid)?;
        given["url"] = url.into();
        match password.and_then(|it| given.insert("password".to_owned(), it.into())) {
            Some(_) => Err(ApiError::invalid("password: the URL has one too; give only one of them")),
            None => Ok(()),
        }
    }

    fn update(&self, mut edit: Edit<'_>) -> ApiResult<Vec<Request>> {
        edit.send_headers("url", "headers");
        if edit.changes_any(&["url", "ca"]) && !edit.keeps("password") {
            edit.resend(&["password"]);
        }
        if edit.body.keys().any(|name| name != "paused") {
            edit.resend(&["check"]);
        }
        Ok(edit.into_requests_with_pause("pausePushSubscription", "resumePushSubscription"))
    }

    fn export(&self, at: Place<'_>, settings: &mut Settings) -> ApiResult<Option<&'static str>> {
        if check_offline(&at.caller.state, push(at)?).is_err() {
            settings.insert("check".to_owned(), false.into());
        }
        Ok(None)
    }

    fn needs(&self, at: Place<'_>) -> ApiResult<Vec<Address>> {
        let target = &push(at)?.target;
        if target.destination.kind != PushKind::Ingest {
            return Ok(Vec::new());
        }
        let ingest = ingest_in(&target.url).map_err(ApiError::internal)?;
        Ok(vec![("ingest", vec![at.namespace()?.name.to_string(), at.broker()?.name.to_string(), ingest.to_string()])])
    }
}
