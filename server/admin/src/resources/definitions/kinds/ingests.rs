//! Ingests and their views.

use std::sync::Arc;

use rookery_edge::auth::bucket_purpose;
use rookery_metadata::{Destination, Ingest, IngestSettings};
use serde_json::{Value, json};

use super::text;
use crate::api::parse::new_name;
use crate::api::view::View as _;
use crate::api::{ApiError, ApiResult};
use crate::resources::definitions::resource::{Edit, Place, Request, Resource};
use crate::resources::definitions::{Settings, Spec};
use crate::resources::ingest::actions::destination::default_folder;
use crate::resources::ingest::actions::message;
use crate::resources::keys::actions::sealing::unreadable;

const SECRET: &str = "s3_secret_access_key";

fn ingest(at: Place<'_>) -> ApiResult<&Arc<Ingest>> {
    let name = at.path.get(2).ok_or_else(|| at.missing())?;
    Ok(at.caller.state.find_ingest(at.broker()?.id, &new_name(name)?)?)
}

pub struct Ingests;

impl Resource for Ingests {
    fn spec(&self) -> Spec {
        let usual = IngestSettings::new(Destination::Folder(String::new()));
        Spec {
            kind: "ingest",
            parent: "broker",
            section: "ingests",
            key: "name",
            parameters: &["ingest"],
            create: "createIngest",
            update: "updateIngest",
            delete: "deleteIngest",
            // It writes to the destination, which a plan must not do.
            skipped: &["check"],
            secrets: &[SECRET],
            sticky: &["destination"],
            defaults: json!({
                "seal_age_ms": usual.seal_age_ms,
                "seal_bytes": usual.seal_bytes,
                "replicated": usual.replicated,
                "outputs": ["segments", "parquet", "views"],
            }),
            ..Spec::default()
        }
    }

    fn names(&self, parent: Place<'_>) -> ApiResult<Vec<String>> {
        Ok(parent.caller.state.ingests_of(parent.broker()?.id).map(|it| it.name.to_string()).collect())
    }

    fn read(&self, at: Place<'_>) -> ApiResult<Value> {
        let ingest = ingest(at)?;
        let mut view = message(at.caller, ingest).value();
        let secret = ingest.secret().map(|sealed| at.caller.sealer.unseal(&bucket_purpose(ingest.id), sealed));
        view[SECRET] =
            String::from_utf8_lossy(&secret.transpose().map_err(|_| unreadable())?.unwrap_or_default()).into();
        Ok(view)
    }

    fn normalize(&self, _: Place<'_>, given: &mut Settings) -> ApiResult<()> {
        if given.get("outputs") == Some(&json!([])) {
            return Err(ApiError::invalid("outputs: name at least one"));
        }
        Ok(())
    }

    fn update(&self, mut edit: Edit<'_>) -> ApiResult<Vec<Request>> {
        let key = ["s3_access_key_id", SECRET];
        if edit.changes_any(&key) || edit.changes_any(&["destination", "s3_endpoint"]) && !edit.keeps(SECRET) {
            edit.resend(&key);
        }
        Ok(edit.into_requests())
    }

    fn export(&self, at: Place<'_>, settings: &mut Settings) -> ApiResult<Option<&'static str>> {
        let ingest = ingest(at)?;
        if default_folder(at.caller, ingest.broker, &ingest.name).is_ok_and(|it| it == ingest.settings.destination) {
            settings.remove("destination");
        }
        Ok(None)
    }
}

pub struct Views;

impl Resource for Views {
    fn spec(&self) -> Spec {
        Spec {
            kind: "view",
            parent: "ingest",
            section: "views",
            key: "name",
            is_case_sensitive: true,
            parameters: &["ingest", "view"],
            create: "setIngestView",
            update: "setIngestView",
            delete: "removeIngestView",
            ..Spec::default()
        }
    }

    fn names(&self, parent: Place<'_>) -> ApiResult<Vec<String>> {
        Ok(ingest(parent)?.views.iter().map(|it| it.version.name.clone()).collect())
    }

    fn read(&self, at: Place<'_>) -> ApiResult<Value> {
        let views = message(at.caller, ingest(at)?).views;
        Ok(views.iter().find(|it| it.name == at.name()).ok_or_else(|| at.missing())?.value())
    }

    fn create(&self, at: Place<'_>, given: &Settings, _: &mut Settings) -> ApiResult<()> {
        check_name(at, given)
    }

    fn update(&self, edit: Edit<'_>) -> ApiResult<Vec<Request>> {
        check_name(edit.at, edit.given)?;
        Ok(edit.into_requests())
    }
}

/// The route takes a view's name from its definition.
fn check_name(at: Place<'_>, given: &Settings) -> ApiResult<()> {
    match rookery_ingest::view::View::parse(text(given, "definition")) {
        Ok(view) if view.name == at.name() => Ok(()),
        Ok(view) => Err(ApiError::invalid(format!(
            "definition: the name in the definition is {}; both names must be equal",
            view.name
        ))),
        Err(mistake) => Err(ApiError::invalid(format!("definition: in its {mistake}"))),
    }
}
