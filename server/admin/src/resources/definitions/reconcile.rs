//! Makes one resource match its definition. A plan runs the same code as a dry run.

use rookery_proto::admin;
use serde_json::{Value, json};

use super::guesses::Guesses;
use super::model::{body_fields, route, tidy};
use super::pem::remove_private_keys;
use super::resource::{Edit, Place, Request};
use super::{Model, Settings};
use crate::api::rest::given::Given;
use crate::api::{Access, ApiError, ApiErrorKind, ApiResult, Caller, parse};

/// A parsed definition.
pub struct Wanted {
    pub model: &'static Model,
    pub path: Vec<String>,
    pub is_partial: bool,
    settings: Settings,
    kept: Vec<String>,
}

impl Wanted {
    pub fn parse(admin::Definition { kind, path, settings, kept, partial }: admin::Definition) -> ApiResult<Self> {
        let model = Model::of(&kind).ok_or_else(|| ApiError::invalid(format!("this node knows no kind {kind:?}")))?;
        if path.len() != model.depth() || path.iter().any(String::is_empty) {
            return Err(ApiError::invalid(format!("the path of a {kind} has {} names", model.depth())));
        }
        // Routes ignore such spaces, so the resource would be found here, and pruned as unlisted.
        if kind != "user" && path.iter().any(|name| name.trim() != name) {
            return Err(ApiError::invalid("a name cannot begin or end with a space"));
        }
        if partial && kind != "namespace" {
            return Err(ApiError::invalid("only a namespace can be partial"));
        }
        if let Some(name) = kept.iter().find(|name| !model.is_secret(name)) {
            return Err(ApiError::invalid("only a secret can be kept").in_field(name));
        }
        let mut settings: Settings = match settings.as_str() {
            "" => Settings::new(),
            text => serde_json::from_str(text).map_err(|_| ApiError::invalid("settings must be a JSON object"))?,
        };
        for (name, value) in &mut settings {
            let field =
                model.field(name).ok_or_else(|| ApiError::invalid("this node knows no such setting").in_field(name))?;
            *value = field
                .kind
                .read(value.take())
                .map_err(|expected| ApiError::invalid(format!("{name} must be {expected}")))?;
            tidy(value);
            if *value == "" && model.spec.sticky.contains(&field.name) {
                return Err(ApiError::invalid("it cannot be empty").in_field(name));
            }
        }
        remove_private_keys(&mut settings);
        Ok(Self { model, path, is_partial: partial, settings, kept })
    }

    /// The setting under which a secret is stored.
    fn stored_name<'a>(&self, secret: &'a str) -> &'a str {
        if self.model.spec.kind == "user" { "hash" } else { secret }
    }

    /// Whether `current` has a secret that this definition does not keep.
    fn compares_secret(&self, current: &Settings) -> bool {
        current.iter().any(|(name, value)| {
            self.model.is_secret(name)
                && is_set(value)
                && !self.kept.iter().any(|it| self.stored_name(it) == name.as_str())
        })
    }

    pub fn parent(&self) -> &[String] {
        &self.path[..self.path.len() - usize::from(self.model.is_named())]
    }
}

pub enum Outcome {
    Unchanged,
    Created,
    Updated { before: Settings, after: Settings },
}

pub struct Reconciler {
    /// Its state includes all changes so far.
    caller: Caller,
    reply: admin::ApplyDefinitionsReply,
    has_called: bool,
    pub guesses: Guesses,
}

impl Reconciler {
    pub fn new(caller: Caller) -> Self {
        let guesses = Guesses::new(caller.clone());
        Self { caller, reply: admin::ApplyDefinitionsReply::default(), has_called: false, guesses }
    }

    /// Changes only a copy of the metadata.
    pub fn dry_run(caller: &Caller) -> Self {
        Self { caller: caller.dry_run(), ..Self::new(caller.clone()) }
    }

    pub fn at<'a>(&'a self, path: &'a [String]) -> Place<'a> {
        Place { caller: &self.caller, path }
    }

    pub async fn reconcile(&mut self, wanted: &Wanted) -> ApiResult<Outcome> {
        let current = wanted.model.read(self.at(&wanted.path))?;
        let is_guess = self.count_guess(wanted, current.as_ref())?;
        let outcome = self.create_or_update(wanted, current).await?;
        let changes_secret = matches!(&outcome, Outcome::Updated { before, after }
            if wanted.model.spec.secrets.iter().any(|name| before.get(*name) != after.get(*name)));
        // A real change replaces the secret, and has its own audit record.
        if is_guess && !(changes_secret && self.caller.is_dry_run()) {
            self.guesses.forgive_last();
        }
        Ok(outcome)
    }

    /// Returns whether the definition is compared with a stored secret.
    fn count_guess(&mut self, wanted: &Wanted, current: Option<&Settings>) -> ApiResult<bool> {
        let is_guess = current.is_some_and(|it| wanted.compares_secret(it));
        if is_guess {
            self.guesses.count(wanted.model, Place { caller: &self.caller, path: &wanted.path })?;
        }
        Ok(is_guess)
    }

    async fn create_or_update(&mut self, wanted: &Wanted, current: Option<Settings>) -> ApiResult<Outcome> {
        let given = self.desired_settings(wanted, current.as_ref()).await?;
        let Some(before) = current else {
            return self.create(wanted, given).await.map(|()| Outcome::Created);
        };
        if !self.update(wanted, &before, &given, wanted.is_partial).await? {
            return Ok(Outcome::Unchanged);
        }
        // The definition may only spell a value differently.
        let after = self.existing(wanted)?;
        Ok(if before == after { Outcome::Unchanged } else { Outcome::Updated { before, after } })
    }

    pub async fn delete(&mut self, model: &'static Model, path: &[String]) -> ApiResult<()> {
        if model.spec.parent.is_empty() {
            return Err(ApiError::invalid("accounts and namespaces are not pruned"));
        }
        if model.read(self.at(path))?.is_none() {
            return Ok(());
        }
        if model.spec.delete.is_empty() {
            let defaults =
                Wanted { model, path: path.to_vec(), is_partial: false, settings: Settings::new(), kept: Vec::new() };
            return self.reconcile(&defaults).await.map(drop);
        }
        self.call(model, path, Request::new(model.spec.delete, Value::Null)).await
    }

    /// Stores users of the same broker as `first` with one call.
    pub async fn import_users(&mut self, first: &Wanted, all: &[Wanted]) -> ApiResult<()> {
        let mut users = Vec::new();
        for wanted in all {
            let current = wanted.model.read(self.at(&wanted.path))?;
            self.count_guess(wanted, current.as_ref())?;
            let mut user = self.desired_settings(wanted, None).await?;
            user.insert("name".to_owned(), self.at(&wanted.path).name().into());
            users.push(user);
        }
        self.call(first.model, &first.path, Request::new("importUsers", json!({"users": users}))).await
    }

    pub async fn finish(mut self) -> admin::ApplyDefinitionsReply {
        // An earlier try may have made the change, and ended before all nodes had it (P2).
        if !self.has_called && self.caller.everywhere.everywhere(self.caller.state.applied()).await.is_err() {
            self.reply.unconfirmed.push("committed, but not all nodes have confirmed".to_owned());
        }
        self.reply
    }

    fn existing(&self, wanted: &Wanted) -> ApiResult<Settings> {
        let lost =
            || ApiError::invalid("the cluster stores this name in another form: write it as `rookery export` does");
        wanted.model.read(self.at(&wanted.path))?.ok_or_else(lost)
    }

    /// The normalized settings of a definition, with the secrets that it keeps.
    async fn desired_settings(&self, wanted: &Wanted, current: Option<&Settings>) -> ApiResult<Settings> {
        let at = self.at(&wanted.path);
        let is_user = wanted.model.spec.kind == "user";
        let mut given = wanted.settings.clone();
        for name in &wanted.kept {
            let stored_as = wanted.stored_name(name);
            let stored = current.and_then(|all| all.get(stored_as)).filter(|it| is_set(it));
            let why = "the cluster has no such secret to keep: refer to a file or a variable";
            let stored = stored.ok_or_else(|| ApiError::invalid(why).in_field(name))?;
            if given.insert(stored_as.to_owned(), stored.clone()).is_some() {
                return Err(ApiError::invalid("a secret cannot be both kept and given").in_field(name));
            }
        }
        let _turn = match is_user && given.contains_key("password") {
            true => Some(self.caller.service().hashing().take(self.caller.state.holder(at.broker()?.id), 1).await),
            false => None,
        };
        wanted.model.resource.normalize(at, &mut given)?;
        Ok(given)
    }

    async fn create(&mut self, wanted: &Wanted, mut given: Settings) -> ApiResult<()> {
        let Wanted { model, path, .. } = wanted;
        let mut body = given.clone();
        body.retain(|name, _| body_fields(model.spec.create).any(|field| field.name == name));
        model.resource.create(self.at(path), &given, &mut body)?;
        given.retain(|name, _| !body.contains_key(name));
        if model.is_named() {
            body.insert(model.spec.key.to_owned(), self.at(path).name().into());
        }
        self.call(model, path, Request { route: model.spec.create, values: body }).await?;
        let created = self.existing(wanted)?;
        self.update(wanted, &created, &given, true).await.map(drop)
    }

    /// Returns whether a setting differed. With `is_partial`, settings that are not given keep their values.
    async fn update(
        &mut self,
        wanted: &Wanted,
        current: &Settings,
        given: &Settings,
        is_partial: bool,
    ) -> ApiResult<bool> {
        let Wanted { model, path, kept, .. } = wanted;
        let body = changed_settings(model, current, given, is_partial)?;
        if body.is_empty() {
            return Ok(false);
        }
        let requests = model.resource.update(Edit { model, at: self.at(path), current, given, kept, body })?;
        // Otherwise a caller who does not know a secret could have it sent to their own server.
        if let Some(name) = kept.iter().find(|name| requests.iter().any(|request| request.values.contains_key(*name))) {
            let why = "this change requires the secret again: replace {keep: true} with {env: NAME} or {file: PATH}";
            return Err(ApiError::invalid(why).in_field(name));
        }
        for request in requests {
            self.call(model, path, request).await?;
        }
        Ok(true)
    }

    async fn call(
        &mut self,
        model: &Model,
        path: &[String],
        Request { route: id, mut values }: Request,
    ) -> ApiResult<()> {
        let route = route(id).ok_or_else(|| ApiError::internal(format!("bug: there is no route {id}")))?;
        let own = model.spec.parameters.iter().rev().zip(path.iter().rev());
        for (parameter, name) in own.chain(["namespace", "broker"].iter().zip(path)) {
            values.entry(*parameter).or_insert_with(|| name.as_str().into());
        }
        let mut call = self.caller.next_call();
        call.account = parse::account(values.get("account").and_then(Value::as_str).unwrap_or_default())?;
        self.has_called = true;
        match (route.run)(call, Given::from_values(&route.fields, &values)).await {
            Err(error) if error.kind != ApiErrorKind::NotEverywhere => return Err(error),
            _ if self.caller.is_dry_run() => {}
            Err(error) => self.reply.unconfirmed.push(error.message),
            Ok((reply, _)) => self.reply.warnings.extend(warnings(&json!(reply))),
        }
        self.caller = self.caller.again(Access::USER).await?;
        Ok(())
    }
}

fn is_set(secret: &Value) -> bool {
    *secret != "" && *secret != json!([])
}

/// The new values of the settings that differ.
fn changed_settings(model: &Model, current: &Settings, given: &Settings, is_partial: bool) -> ApiResult<Settings> {
    let mut changed = Settings::new();
    for field in &model.fields {
        let Some(old) = current.get(field.name) else { continue };
        let new = match given.get(field.name) {
            Some(value) => value.clone(),
            None if is_partial || model.spec.sticky.contains(&field.name) => continue,
            None => model.default_of(field),
        };
        if new == *old {
            continue;
        }
        if model.is_fixed(field.name) {
            return Err(match model.spec.fixed_changed_by {
                "" => fixed(field.name, old, &new),
                command => ApiError::precondition(format!(
                    "{} is {old}, and a file cannot change it to {new}: keep that value, or run `{command}` first",
                    field.name
                )),
            });
        }
        changed.insert(field.name.to_owned(), new);
    }
    Ok(changed)
}

/// The error for a change of a fixed setting.
pub fn fixed(name: &str, old: &Value, new: &Value) -> ApiError {
    ApiError::precondition(format!(
        "{name} is fixed at {old} and cannot become {new}: keep that value, or choose a new name for a second resource"
    ))
}

/// The warnings in a reply, or in its rows.
fn warnings(reply: &Value) -> Vec<String> {
    match reply {
        Value::Array(rows) => rows.iter().flat_map(warnings).collect(),
        one => serde_json::from_value(one["warnings"].clone()).unwrap_or_default(),
    }
}
