//! A broker's access rules, and the URLs of its revocation lists.

use rookery_edge::auth::DEFAULT_ROUNDS;
use serde_json::{Value, json};

use crate::api::ApiResult;
use crate::api::view::View as _;
use crate::resources::access::actions::message;
use crate::resources::definitions::Spec;
use crate::resources::definitions::resource::{Edit, Place, Request, Resource};

pub struct Rules;

impl Resource for Rules {
    fn spec(&self) -> Spec {
        Spec {
            kind: "access",
            parent: "broker",
            section: "access",
            create: "updateAccess",
            update: "updateAccess",
            skipped: &["no_user_topics", "no_anonymous_topics", "no_certificate_topics"],
            defaults: json!({"password_rounds": DEFAULT_ROUNDS.get(), "forbidden": "refuse"}),
            ..Spec::default()
        }
    }

    fn read(&self, at: Place<'_>) -> ApiResult<Value> {
        Ok(message(at.caller, &at.broker_ref()?)?.value())
    }

    fn update(&self, mut edit: Edit<'_>) -> ApiResult<Vec<Request>> {
        let anonymous = ["anonymous_topics", "anonymous_any_name"];
        if edit.changes_any(&anonymous) {
            edit.resend(&anonymous);
            // The route refuses this flag without topics, even if it is false.
            edit.body.retain(|name, value| name != "anonymous_any_name" || value.as_bool() == Some(true));
        }
        Ok(edit.into_requests())
    }
}

pub struct RevocationLists;

impl Resource for RevocationLists {
    fn spec(&self) -> Spec {
        Spec {
            kind: "crl",
            parent: "broker",
            section: "crls",
            key: "url",
            is_case_sensitive: true,
            parameters: &["url"],
            create: "addCrl",
            delete: "removeCrl",
            // The broker's `client_ca` takes such lists.
            skipped: &["pem"],
            ..Spec::default()
        }
    }

    fn names(&self, parent: Place<'_>) -> ApiResult<Vec<String>> {
        let lists = parent.caller.state.revocation_lists(parent.broker()?.id);
        Ok(lists.iter().map(|it| it.head.url.clone()).filter(|url| !url.is_empty()).collect())
    }

    fn read(&self, at: Place<'_>) -> ApiResult<Value> {
        if self.names(at)?.iter().any(|url| url == at.name()) { Ok(json!({})) } else { Err(at.missing()) }
    }
}
