//! Writes definitions as a file, and their secrets as a second one.

use std::collections::HashMap;
use std::io::{self, Write as _};
use std::path::{Path, absolute};

use rookery_admin::api::view::Json;
use rookery_admin::resources::definitions::{Field, Kind, Model, Settings};
use rookery_base::plain::plain_json;
use rookery_proto::admin::Definition;
use serde_json::{Value, json};

use super::emit::document;
use super::label;
use super::staged::{Readers, Staged};
use super::units::Unit;
use crate::cli::Failure;
use crate::cli::output::Output;

type Members = Vec<(String, Json)>;

/// Without `to`, the file goes to standard output.
pub fn save(
    definitions: &[Definition],
    format: Output,
    to: Option<&Path>,
    secrets: Option<&Path>,
) -> Result<(), Failure> {
    let secrets_file = secrets.map(|path| reference_path(to, path)).transpose()?;
    let mut writer = Writer { children: HashMap::new(), secrets_file, secrets: Vec::new() };
    for definition in definitions {
        let model = Model::of(&definition.kind).ok_or_else(|| too_new(&definition.kind))?;
        let parent = definition.path.iter().take(model.depth() - usize::from(model.is_named())).cloned().collect();
        writer.children.entry((model.spec.kind, parent)).or_default().push(definition);
    }
    let root = writer.sections("", &[])?;
    let text = match format {
        Output::Table => document(&root),
        Output::Json => {
            plain_json(&serde_json::to_string_pretty(&Json::Object(root)).map_err(Failure::refused)?) + "\n"
        }
    };
    let failed = |path: &Path, error: io::Error| Failure::refused(format!("{}: {error}", path.display()));
    // Neither file is replaced until both are written.
    let mut staged = Vec::new();
    for (path, text, readers) in
        [(secrets, &document(&writer.secrets), Readers::Owner), (to, &text, Readers::Unchanged)]
    {
        if let Some(path) = path {
            staged.push((path, Staged::write(path, text, readers).map_err(|error| failed(path, error))?));
        }
    }
    for (path, file) in staged {
        file.commit().map_err(|error| failed(path, error))?;
    }
    if to.is_some() {
        return Ok(());
    }
    // A file that is cut off must not look like a success: `--prune` would delete the rest.
    match io::stdout().write_all(text.as_bytes()) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(Failure::refused(error)),
        _ => Ok(()),
    }
}

/// The path by which `file` refers to `secrets`.
fn reference_path(file: Option<&Path>, secrets: &Path) -> Result<String, Failure> {
    let Some(file) = file else { return Ok(secrets.display().to_string()) };
    let file = absolute(file).map_err(Failure::usage)?;
    let secrets = absolute(secrets).map_err(Failure::usage)?;
    if file == secrets {
        return Err(Failure::usage("--to and --secrets must name different files"));
    }
    let relative = file.parent().and_then(|folder| secrets.strip_prefix(folder).ok());
    Ok(relative.unwrap_or(&secrets).display().to_string())
}

fn too_new(name: &str) -> Failure {
    Failure::refused(format!("this program does not know {name:?}")).hint("use the same release as the cluster")
}

struct Writer<'a> {
    /// By their kind and the path of their parent.
    children: HashMap<(&'static str, Vec<String>), Vec<&'a Definition>>,
    secrets_file: Option<String>,
    secrets: Members,
}

impl Writer<'_> {
    fn sections(&mut self, kind: &'static str, path: &[String]) -> Result<Members, Failure> {
        let mut sections = Members::new();
        for model in Model::within(kind) {
            let Some(all) = self.children.remove(&(model.spec.kind, path.to_vec())) else { continue };
            let mut items = all.into_iter().map(|it| self.resource(model, it)).collect::<Result<Vec<_>, _>>()?;
            sections.push((
                model.spec.section.to_owned(),
                if model.is_named() { Json::List(items) } else { items.remove(0) },
            ));
        }
        Ok(sections)
    }

    fn resource(&mut self, model: &Model, definition: &Definition) -> Result<Json, Failure> {
        let name = Json::Value(json!(definition.path.last()));
        if model.fields.is_empty() {
            return Ok(name);
        }
        let mut members = Members::from_iter(model.is_named().then(|| (model.spec.key.to_owned(), name)));
        members.extend(definition.partial.then(|| ("partial".to_owned(), Json::Value(true.into()))));
        let settings: Settings = match definition.settings.as_str() {
            "" => Settings::new(),
            text => serde_json::from_str(text).map_err(Failure::refused)?,
        };
        if let Some(unknown) = settings.keys().chain(&definition.kept).find(|name| model.field(name).is_none()) {
            return Err(too_new(unknown));
        }
        for field in &model.fields {
            let value = match settings.get(field.name) {
                Some(value) if model.is_secret(field.name) => self.secret(definition, field.name, value)?,
                Some(value) => readable(field, value),
                None if definition.kept.iter().any(|name| name == field.name) => Json::Value(json!({"keep": true})),
                None => continue,
            };
            members.push((field.name.to_owned(), value));
        }
        members.extend(self.sections(model.spec.kind, &definition.path)?);
        Ok(Json::Object(members))
    }

    /// Puts a secret into the second file, and returns the reference to it.
    fn secret(
        &mut self,
        Definition { kind, path, .. }: &Definition,
        name: &str,
        value: &Value,
    ) -> Result<Json, Failure> {
        let Some(file) = &self.secrets_file else {
            return Err(
                Failure::usage(format!("{} has a secret", label(kind, path))).hint("name a second file with --secrets")
            );
        };
        let key = format!("{kind}/{}/{name}", path.join("/"));
        let text = match value {
            Value::Array(lines) => Vec::from_iter(lines.iter().filter_map(Value::as_str)).join("\n").into(),
            text => text.clone(),
        };
        let reference = json!({"file": file, "key": key});
        self.secrets.push((key, Json::Value(text)));
        Ok(Json::Value(reference))
    }
}

/// The value with units, and with its members in their usual order.
fn readable(field: &Field, value: &Value) -> Json {
    match (field.kind, value) {
        (Kind::Limits, Value::Object(limits)) => Json::Object(
            limits.iter().map(|(name, text)| (name.clone(), limit(name, text.as_str().unwrap_or_default()))).collect(),
        ),
        (Kind::Object(fields), _) => Json::Object(
            fields.iter().filter_map(|it| Some((it.name.to_owned(), readable(it, value.get(it.name)?)))).collect(),
        ),
        (Kind::List(&kind), Value::Array(items)) => {
            Json::List(items.iter().map(|it| readable(&Field { kind, ..*field }, it)).collect())
        }
        (_, Value::Array(items)) => Json::List(items.iter().cloned().map(Json::Value).collect()),
        _ => value.as_u64().map_or_else(|| Json::Value(value.clone()), |number| quantity(Unit::of(field), number)),
    }
}

fn limit(name: &str, text: &str) -> Json {
    match text.parse() {
        Ok(number) => quantity(Unit::of_name(name), number),
        Err(_) if text == "on" || text == "off" => Json::Value((text == "on").into()),
        Err(_) => Json::Value(text.into()),
    }
}

fn quantity(unit: Option<Unit>, number: u64) -> Json {
    Json::Value(unit.and_then(|it| it.format(number)).map_or(number.into(), Value::String))
}
