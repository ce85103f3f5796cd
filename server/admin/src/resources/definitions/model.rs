//! The settings of each kind of resource, derived from its routes.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use serde_json::{Map, Value, json};

use super::pem::remove_private_keys;
use super::resource::{Address, Place, Resource};
use super::{Field, Kind, Spec, kinds};
use crate::api::rest::{Route, fields};
use crate::api::{ApiError, ApiErrorKind, ApiResult};
use crate::resources::catalog;

/// Values by the names of their settings.
pub type Settings = Map<String, Value>;

/// A kind of resource with its settings.
pub struct Model {
    pub spec: Spec,
    /// Its settings, without its name.
    pub fields: Vec<Field>,
    pub(super) resource: &'static dyn Resource,
}

pub(super) fn route(id: &str) -> Option<&'static Route> {
    static ROUTES: LazyLock<BTreeMap<&'static str, Route>> =
        LazyLock::new(|| catalog().routes.into_iter().map(|route| (route.id, route)).collect());
    ROUTES.get(id)
}

pub(super) fn body_fields(id: &'static str) -> impl Iterator<Item = Field> {
    route(id).into_iter().flat_map(|route| &route.fields).filter(|it| it.place == fields::Place::Body).copied()
}

impl Model {
    /// All kinds, in the order in which they are applied.
    pub fn all() -> &'static [Self] {
        static ALL: LazyLock<Vec<Model>> = LazyLock::new(|| kinds::ALL.iter().map(|it| Model::new(*it)).collect());
        &ALL
    }

    pub fn of(kind: &str) -> Option<&'static Self> {
        Self::all().iter().find(|model| model.spec.kind == kind)
    }

    /// The kinds directly in `parent`.
    pub fn within(parent: &'static str) -> impl Iterator<Item = &'static Self> {
        Self::all().iter().filter(move |model| model.spec.parent == parent)
    }

    fn new(resource: &'static dyn Resource) -> Self {
        let spec = resource.spec();
        let mut fields: Vec<Field> = Vec::new();
        for field in body_fields(spec.create).chain(body_fields(spec.update)).chain(spec.extra.iter().copied()) {
            if field.name != spec.key
                && !spec.skipped.contains(&field.name)
                && fields.iter().all(|it| it.name != field.name)
            {
                fields.push(spec.extra.iter().copied().find(|it| it.name == field.name).unwrap_or(field));
            }
        }
        Self { spec, fields, resource }
    }

    /// Its position in [`Model::all`].
    pub fn rank(&self) -> usize {
        Self::all().iter().take_while(|model| model.spec.kind != self.spec.kind).count()
    }

    /// Whether a parent has a list of them, and not only one.
    pub fn is_named(&self) -> bool {
        !self.spec.key.is_empty()
    }

    /// The length of its paths.
    pub fn depth(&self) -> usize {
        Self::of(self.spec.parent).map_or(0, Self::depth) + usize::from(self.is_named())
    }

    pub fn field(&self, name: &str) -> Option<&Field> {
        self.fields.iter().find(|field| field.name == name)
    }

    pub fn is_secret(&self, name: &str) -> bool {
        self.spec.secrets.contains(&name)
    }

    /// Whether a setting cannot be changed after the creation.
    pub fn is_fixed(&self, name: &str) -> bool {
        let has = |route| body_fields(route).any(|field| field.name == name);
        has(self.spec.create) && !has(self.spec.update)
    }

    pub fn default_of(&self, field: &Field) -> Value {
        self.spec.defaults.get(field.name).cloned().unwrap_or_else(|| match field.kind {
            Kind::Text | Kind::Name | Kind::Pattern(_) | Kind::Any | Kind::Filter | Kind::Word(_) | Kind::Hook => {
                json!("")
            }
            Kind::Texts | Kind::Filters | Kind::List(_) => json!([]),
            Kind::Number { .. } => json!(0),
            Kind::Seconds => json!(-1),
            Kind::Flag => json!(false),
            Kind::Limits => json!({}),
            Kind::Object(_) => Value::Null,
        })
    }

    /// The settings that a file must state.
    pub fn without_defaults(&self, mut settings: Settings) -> Settings {
        settings.values_mut().for_each(tidy);
        settings.retain(|name, value| {
            !value.is_null() && self.field(name).is_some_and(|field| *value != self.default_of(field))
        });
        settings
    }

    /// A key that is equal for all spellings of a path.
    pub(super) fn address(&self, path: &[String]) -> Address {
        let mut path = path.to_vec();
        path.iter_mut()
            .rev()
            .skip(usize::from(self.spec.is_case_sensitive))
            .for_each(|name| name.make_ascii_lowercase());
        (self.spec.kind, path)
    }

    /// All present settings, including secrets. `None` if the resource does not exist.
    pub(super) fn read(&self, at: Place<'_>) -> ApiResult<Option<Settings>> {
        let mut view = match self.resource.read(at) {
            Err(error) if error.kind == ApiErrorKind::NotFound => return Ok(None),
            view => view?,
        };
        let mut settings =
            Settings::from_iter(self.spec.observed.iter().map(|name| ((*name).to_owned(), view[*name].take())));
        for field in self.fields.iter().filter(|field| !self.spec.write_only.contains(&field.name)) {
            let lacks = || ApiError::internal(format!("bug: the view of a {} lacks {}", self.spec.kind, field.name));
            let mut value = view.get_mut(field.name).ok_or_else(lacks)?.take();
            tidy(&mut value);
            settings.insert(field.name.to_owned(), if value.is_null() { self.default_of(field) } else { value });
        }
        remove_private_keys(&mut settings);
        Ok(Some(settings))
    }

    /// The paths of the resources in `parent`. An unnamed one counts only if a setting differs from its default.
    pub(super) fn paths(&self, parent: Place<'_>) -> ApiResult<Vec<Vec<String>>> {
        if !self.is_named() {
            let exists = self.read(parent)?.is_some_and(|settings| !self.without_defaults(settings).is_empty());
            return Ok(Vec::from_iter(exists.then(|| parent.path.to_vec())));
        }
        let mut names = self.resource.names(parent)?;
        names.sort();
        names.dedup();
        Ok(names.into_iter().map(|name| [parent.path, &[name]].concat()).collect())
    }
}

/// Removes differences that mean nothing: empty members of objects, and the line ends of a text with several lines.
pub(super) fn tidy(value: &mut Value) {
    match value {
        Value::String(text) if text.trim_end().contains('\n') => *text = text.trim_end().replace("\r\n", "\n"),
        Value::Array(items) => items.iter_mut().for_each(tidy),
        Value::Object(members) => {
            members.retain(|_, it| !it.is_null() && *it != "" && !it.as_array().is_some_and(Vec::is_empty));
        }
        _ => {}
    }
}
