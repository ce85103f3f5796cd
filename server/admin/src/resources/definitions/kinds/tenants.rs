//! Accounts and namespaces, with their ceilings.

use std::sync::Arc;

use rookery_metadata::{Account, CeilingScope, Preset};
use serde_json::{Value, json};

use super::{text, texts_by_name};
use crate::api::rest::fields::body;
use crate::api::view::View as _;
use crate::api::{ApiError, ApiResult, Caller};
use crate::resources::ceilings::actions::parse_changes;
use crate::resources::definitions::reconcile::fixed;
use crate::resources::definitions::resource::{Edit, Place, Request, Resource};
use crate::resources::definitions::{Field, Kind, Settings, Spec};
use crate::resources::{accounts, namespaces};

const CEILINGS: Field = body("ceilings", Kind::Limits, "All its ceilings, by the name of a limit, or `brokers`.");

pub struct Accounts;

impl Resource for Accounts {
    fn spec(&self) -> Spec {
        Spec {
            kind: "account",
            section: "accounts",
            key: "name",
            is_case_sensitive: true,
            create: "createAccount",
            update: "updateAccount",
            other_routes: &["updateCeilings"],
            skipped: &["preset"],
            extra: vec![CEILINGS],
            sticky: &["ceilings"],
            defaults: json!({"max_namespaces": Preset::Standard.max_namespaces()}),
            ..Spec::default()
        }
    }

    fn names(&self, parent: Place<'_>) -> ApiResult<Vec<String>> {
        Ok(visible(parent.caller).map(|it| unique_name(parent.caller, it)).collect())
    }

    fn read(&self, at: Place<'_>) -> ApiResult<Value> {
        let account = find_account(at.caller, at.name())?;
        let mut view = accounts::actions::message(account).value();
        view["ceilings"] = ceilings(at.caller, CeilingScope::Account(account.id));
        Ok(view)
    }

    fn normalize(&self, _: Place<'_>, given: &mut Settings) -> ApiResult<()> {
        normalize_ceilings(given)
    }

    fn update(&self, edit: Edit<'_>) -> ApiResult<Vec<Request>> {
        let id = find_account(edit.at.caller, edit.at.name())?.id;
        let mut requests = with_ceilings(edit);
        for request in &mut requests {
            request.values.insert("account_id".to_owned(), id.to_string().into());
            request.values.insert("namespace".to_owned(), "".into());
        }
        Ok(requests)
    }
}

pub struct Namespaces;

impl Resource for Namespaces {
    fn spec(&self) -> Spec {
        Spec {
            kind: "namespace",
            section: "namespaces",
            key: "name",
            create: "createNamespace",
            update: "updateNamespace",
            other_routes: &["updateCeilings"],
            extra: vec![body("account", Kind::Text, "The name or ID of its account. It cannot be changed."), CEILINGS],
            sticky: &["account", "ceilings"],
            defaults: json!({"preset": Preset::Standard.name()}),
            ..Spec::default()
        }
    }

    fn names(&self, Place { caller, .. }: Place<'_>) -> ApiResult<Vec<String>> {
        Ok(caller.state.namespaces().filter(|it| caller.covers(it)).map(|it| it.name.to_string()).collect())
    }

    fn read(&self, at: Place<'_>) -> ApiResult<Value> {
        let namespace = at.namespace()?;
        let mut view = namespaces::actions::message(at.caller, namespace).value();
        view["preset"] = json!((namespace.max_brokers == Preset::Beta.max_brokers()).then(|| Preset::Beta.name()));
        view["account"] = json!(at.caller.state.account(namespace.account).map(|it| unique_name(at.caller, it)));
        view["ceilings"] = ceilings(at.caller, CeilingScope::Namespace(namespace.id));
        Ok(view)
    }

    fn normalize(&self, at: Place<'_>, given: &mut Settings) -> ApiResult<()> {
        if let Some(Value::String(name)) = given.get_mut("account") {
            *name = unique_name(at.caller, find_account(at.caller, name)?);
        }
        normalize_ceilings(given)
    }

    fn create(&self, at: Place<'_>, given: &Settings, body: &mut Settings) -> ApiResult<()> {
        if given.contains_key("account") {
            body.insert("account".to_owned(), find_account(at.caller, text(given, "account"))?.id.to_string().into());
        }
        Ok(())
    }

    fn update(&self, edit: Edit<'_>) -> ApiResult<Vec<Request>> {
        match edit.body.get("account") {
            Some(other) => Err(fixed("account", &edit.current["account"], other)),
            None => Ok(with_ceilings(edit)),
        }
    }

    fn export(&self, at: Place<'_>, settings: &mut Settings) -> ApiResult<Option<&'static str>> {
        if at.namespace()?.account == at.caller.account(None)? {
            settings.remove("account");
        }
        Ok(None)
    }
}

fn visible(caller: &Caller) -> impl Iterator<Item = &Arc<Account>> {
    caller.state.accounts().filter(|it| caller.scope.covers(it.id))
}

/// The account's name, or its ID if another one has the same name.
fn unique_name(caller: &Caller, account: &Account) -> String {
    if find_account(caller, &account.name).is_ok() { account.name.clone() } else { account.id.to_string() }
}

fn find_account<'a>(caller: &'a Caller, name: &str) -> ApiResult<&'a Arc<Account>> {
    let id = name.parse().ok();
    match Vec::from_iter(visible(caller).filter(|it| it.name == name || Some(it.id) == id))[..] {
        [only] => Ok(only),
        [] => Err(ApiError::not_found(format!("there is no account {name:?}"))),
        _ => Err(ApiError::invalid(format!("several accounts have the name {name:?}: write the ID instead"))),
    }
}

fn ceilings(caller: &Caller, scope: CeilingScope) -> Value {
    caller.state.ceilings_of(scope).map(|(name, most)| (name, most.to_string())).collect()
}

/// Tenants cannot send ceilings, not even unchanged ones.
fn normalize_ceilings(given: &mut Settings) -> ApiResult<()> {
    if given.contains_key("ceilings") {
        let parsed = parse_changes(&texts_by_name(given, "ceilings"))?;
        given["ceilings"] = parsed.into_iter().filter_map(|(name, most)| Some((name, most?.to_string()))).collect();
    }
    Ok(())
}

fn with_ceilings(mut edit: Edit<'_>) -> Vec<Request> {
    let Some(Value::Object(mut ceilings)) = edit.body.remove("ceilings") else { return edit.into_requests() };
    for name in texts_by_name(edit.current, "ceilings").into_keys() {
        ceilings.entry(name).or_insert_with(|| "none".into());
    }
    let mut requests = edit.into_requests();
    requests.push(Request::new("updateCeilings", json!({"ceilings": ceilings})));
    requests
}
