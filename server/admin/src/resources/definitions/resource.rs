//! The trait that each kind of resource implements for `export`, `diff` and `apply`.

use std::sync::Arc;

use rookery_metadata::{Broker, Namespace};
use serde_json::Value;

use super::{Field, Model, Settings};
use crate::api::parse::{self, BrokerRef};
use crate::api::{ApiError, ApiResult, Caller};

/// The facts about a kind of resource that its routes do not give.
#[derive(Default)]
pub struct Spec {
    /// Such as `queue`.
    pub kind: &'static str,
    /// The kind that contains it. Empty at the top of the file.
    pub parent: &'static str,
    /// Its key in the parent, such as `queues`.
    pub section: &'static str,
    /// The field that has its name. Empty if a parent has only one.
    pub key: &'static str,
    /// Whether names differ by their letter case.
    pub is_case_sensitive: bool,
    /// The fields of its routes that take the last names of its path, besides the namespace and the broker.
    pub parameters: &'static [&'static str],
    /// The IDs of its routes. A setting that only `create` has is fixed. Without `delete`, pruning resets its settings.
    pub create: &'static str,
    pub update: &'static str,
    pub delete: &'static str,
    /// Further routes that [`Resource::update`] uses.
    pub other_routes: &'static [&'static str],
    /// Fields of `create` and `update` that are not settings.
    pub skipped: &'static [&'static str],
    /// Further settings. One with the name of a route's field replaces that field.
    pub extra: Vec<Field>,
    pub secrets: &'static [&'static str],
    /// The command that changes its fixed settings; empty if there is none.
    pub fixed_changed_by: &'static str,
    /// Settings that keep their value if the definition leaves them out.
    pub sticky: &'static [&'static str],
    /// Settings that are not stored as such, and so are never compared.
    pub write_only: &'static [&'static str],
    /// Members of [`Resource::read`] that are not settings, but whose changes a plan shows.
    pub observed: &'static [&'static str],
    /// An object with the defaults that are not empty, zero or false.
    pub defaults: Value,
}

/// A kind and a path.
pub(super) type Address = (&'static str, Vec<String>);

pub(super) trait Resource: Sync {
    fn spec(&self) -> Spec;

    /// The names of the resources in `parent` that the caller may see. Only for kinds with a [`Spec::key`].
    fn names(&self, _parent: Place<'_>) -> ApiResult<Vec<String>> {
        Ok(Vec::new())
    }

    /// Its view, with a member for each setting, including secrets. Null stands for the default. Fails with `NotFound` if
    /// it does not exist.
    fn read(&self, at: Place<'_>) -> ApiResult<Value>;

    /// Brings the settings of a definition into the form of [`Resource::read`]. That is needed only where an update with
    /// an equivalent value would fail or have an effect.
    fn normalize(&self, _at: Place<'_>, _given: &mut Settings) -> ApiResult<()> {
        Ok(())
    }

    /// Adjusts the request that creates it. Settings that `body` lacks are updated afterwards.
    fn create(&self, _at: Place<'_>, _given: &Settings, _body: &mut Settings) -> ApiResult<()> {
        Ok(())
    }

    /// The requests that make an edit.
    fn update(&self, edit: Edit<'_>) -> ApiResult<Vec<Request>> {
        Ok(edit.into_requests())
    }

    /// Removes from an export what another cluster should choose by itself. May return a warning.
    fn export(&self, _at: Place<'_>, _settings: &mut Settings) -> ApiResult<Option<&'static str>> {
        Ok(None)
    }

    /// The resources besides its parents that must not be pruned while it exists.
    fn needs(&self, _at: Place<'_>) -> ApiResult<Vec<Address>> {
        Ok(Vec::new())
    }
}

/// A path, as a caller sees it. It has current names, not IDs or former names.
#[derive(Clone, Copy)]
pub(super) struct Place<'a> {
    pub caller: &'a Caller,
    pub path: &'a [String],
}

impl<'a> Place<'a> {
    pub fn name(self) -> &'a str {
        self.path.last().map_or("", String::as_str)
    }

    pub fn missing(self) -> ApiError {
        ApiError::not_found(format!("there is no {:?}", self.path.join("/")))
    }

    pub fn namespace(self) -> ApiResult<&'a Arc<Namespace>> {
        let name = self.path.first().ok_or_else(|| self.missing())?;
        let found = self.caller.known_namespace(&parse::namespace(name)?)?;
        if found.name.as_str().eq_ignore_ascii_case(name) { Ok(found) } else { Err(self.missing()) }
    }

    pub fn broker_ref(self) -> ApiResult<BrokerRef> {
        let [namespace, broker, ..] = self.path else { return Err(self.missing()) };
        BrokerRef::parse(namespace, broker)
    }

    pub fn broker(self) -> ApiResult<&'a Arc<Broker>> {
        let found = self.caller.broker(&self.broker_ref()?)?;
        if found.name.as_str().eq_ignore_ascii_case(&self.path[1]) { Ok(found) } else { Err(self.missing()) }
    }
}

/// A call of a route. The names of the resource are added to its values.
pub(super) struct Request {
    pub route: &'static str,
    pub values: Settings,
}

impl Request {
    /// `values` is an object, or null.
    pub fn new(route: &'static str, values: Value) -> Self {
        Self { route, values: if let Value::Object(values) = values { values } else { Settings::new() } }
    }
}

/// How an existing resource differs from its definition.
pub(super) struct Edit<'a> {
    pub model: &'static Model,
    pub at: Place<'a>,
    pub current: &'a Settings,
    /// The settings of the definition, including the secrets that it keeps.
    pub given: &'a Settings,
    pub kept: &'a [String],
    /// The body of the update. At first, it has the settings that differ.
    pub body: Settings,
}

impl Edit<'_> {
    pub fn changes_any(&self, names: &[&str]) -> bool {
        names.iter().any(|name| self.body.contains_key(*name))
    }

    pub fn keeps(&self, secret: &str) -> bool {
        self.kept.iter().any(|name| name == secret)
    }

    /// Also sends these settings, if the definition has them.
    pub fn resend(&mut self, names: &[&str]) {
        let given = self.given.iter().filter(|(name, _)| names.contains(&name.as_str()));
        self.body.extend(given.map(|(name, value)| (name.clone(), value.clone())));
    }

    /// For a list that the route leaves unchanged if it is empty, and clears if it has only `word`.
    pub fn clear_with(&mut self, list: &str, word: &str) {
        if let Some(Value::Array(items)) = self.body.get_mut(list)
            && items.is_empty()
        {
            items.push(word.into());
        }
    }

    /// Stored headers do not follow their URL to another server.
    pub fn send_headers(&mut self, url: &str, headers: &str) {
        if self.changes_any(&[url]) && !self.keeps(headers) {
            self.resend(&[headers]);
        }
        self.clear_with(headers, "none");
    }

    /// The update, unless its body is empty. An object is removed with the flag `no_NAME`.
    pub fn into_requests(self) -> Vec<Request> {
        let or_removal = |(name, value): (String, Value)| match value {
            Value::Null => (format!("no_{name}"), Value::Bool(true)),
            value => (name, value),
        };
        let values = Settings::from_iter(self.body.into_iter().map(or_removal));
        if values.is_empty() { Vec::new() } else { vec![Request { route: self.model.spec.update, values }] }
    }

    /// As [`Edit::into_requests`], with two further routes for the setting `paused`.
    pub fn into_requests_with_pause(mut self, pause: &'static str, resume: &'static str) -> Vec<Request> {
        let paused = self.body.remove("paused").and_then(|it| it.as_bool());
        let mut requests = self.into_requests();
        match paused {
            Some(true) => requests.insert(0, Request::new(pause, Value::Null)),
            Some(false) => requests.push(Request::new(resume, Value::Null)),
            None => {}
        }
        requests
    }
}
