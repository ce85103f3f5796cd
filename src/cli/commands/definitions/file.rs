//! Reads a YAML file into definitions with line numbers.

use std::path::Path;

use prost::Message as _;
use rookery_admin::api::grpc::MAX_REQUEST_BYTES;
use rookery_admin::resources::definitions::{Field, Kind, Model, Settings};
use rookery_base::plain::plain;
use rookery_ingest::yaml::{self, Content, Node, Rules, YamlError};
use rookery_proto::admin::Definition;
use rookery_telemetry::tell;
use serde_json::Value;

use super::references::{References, read_limited, read_text};
use super::values::{flag, has_reference, is_null, member, scalar, secret, value};
use crate::cli::Failure;

const YAML: Rules = Rules { subject: "set of definitions", max_key_bytes: 512 };
/// Reading ends after this many errors.
const MAX_ERRORS: usize = 20;
/// Maximum size of the definitions in one message, in bytes. The rest is for their framing.
pub const MESSAGE_BYTES: usize = MAX_REQUEST_BYTES - (4 << 10);

pub struct File {
    name: String,
    /// In the order in which they are applied.
    pub(super) entries: Vec<Entry>,
}

/// A resource in the file.
pub struct Entry {
    pub definition: Definition,
    line: usize,
    settings: Vec<Setting>,
}

/// A setting that the file states.
struct Setting {
    name: &'static str,
    line: usize,
    has_reference: bool,
    /// See [`parts`]. Each has its line.
    parts: Vec<(String, usize)>,
}

impl Entry {
    pub fn has_reference(&self, setting: &str) -> bool {
        self.settings.iter().any(|it| it.name == setting && it.has_reference)
    }

    /// Whether the file certainly gives no value for this secret.
    pub fn omits_secret(&self, secret: &str) -> bool {
        let other_source = match (self.definition.kind.as_str(), secret) {
            ("user", "hash") => "password",
            ("push", "password") => "url",
            _ => secret,
        };
        self.settings.iter().all(|it| it.name != secret && it.name != other_source)
    }

    /// The line of the setting that an error of the API names or quotes. By default, the line of the resource.
    pub fn line_of(&self, error: &str) -> usize {
        let first_word = error.split([' ', ':', '=']).next().unwrap_or_default();
        let mut parts = self.settings.iter().flat_map(|it| &it.parts);
        let part = parts.find(|(text, _)| text == first_word || error.contains(&format!("{text:?}")));
        let is_named = |name: &str| name == first_word || first_word == "header" && name.ends_with("headers");
        let setting = self.settings.iter().find(|it| is_named(it.name));
        setting.map(|it| it.line).or(part.map(|(_, line)| *line)).unwrap_or(self.line)
    }
}

/// The names of a setting's limits, or the texts in its lists.
fn parts(kind: Kind, node: &Node) -> Vec<(String, usize)> {
    match &node.content {
        Content::Map(limits) if kind == Kind::Limits => {
            limits.iter().map(|(name, it)| (name.clone(), it.line)).collect()
        }
        Content::Map(members) => members.iter().flat_map(|(_, it)| parts(kind, it)).collect(),
        Content::List(items) => items.iter().filter_map(|it| Some((it.text().ok()?.to_owned(), it.line))).collect(),
        Content::Scalar { .. } => Vec::new(),
    }
}

impl File {
    /// Reads the file and all that it refers to. `-` is standard input.
    pub fn read(path: &Path) -> Result<Self, Failure> {
        let (name, text) = if path == Path::new("-") {
            ("standard input".to_owned(), read_limited(std::io::stdin()))
        } else {
            (path.display().to_string(), read_text(path))
        };
        let text = text.map_err(|why| Failure::usage(format!("{name}: {why}")))?;
        let file = Self { name, entries: Vec::new() };
        let explained = |YamlError { line, key, problem }| match key.rsplit('.').next() {
            Some(last) if !last.is_empty() => (line, format!("{last}: {problem}")),
            _ => (line, problem),
        };
        match parse(&text, path.parent().unwrap_or(Path::new(""))) {
            Ok(entries) => Ok(Self { entries, ..file }),
            Err(errors) => Err(file.refuse(errors.into_iter().map(explained).collect())),
        }
    }

    pub(super) fn at(&self, line: usize, message: &str) -> String {
        format!("{}:{line}: {}", self.name, plain(message))
    }

    /// Prints errors with their lines. The last one is the result.
    pub(super) fn refuse(&self, mut errors: Vec<(usize, String)>) -> Failure {
        errors.sort();
        let (line, message) = errors.pop().unwrap_or_default();
        for (line, message) in &errors {
            tell(&format!("rookery: {}", self.at(*line, message)));
        }
        Failure::usage(self.at(line, &message)).hint("nothing was changed")
    }
}

/// References to files begin at `folder`.
pub fn parse(text: &str, folder: &Path) -> Result<Vec<Entry>, Vec<YamlError>> {
    let root = yaml::read(text, YAML).map_err(|error| vec![error])?;
    let mut reader = Reader { references: References::new(folder), entries: Vec::new(), errors: Vec::new() };
    reader.errors.extend(root.only(&Vec::from_iter(Model::within("").map(|it| it.spec.section))).err());
    reader.children("", &[], &root);
    reader.entries.sort_by_cached_key(|it| Model::of(&it.definition.kind).map(Model::rank));
    if reader.errors.is_empty() { Ok(reader.entries) } else { Err(reader.errors) }
}

struct Reader {
    references: References,
    entries: Vec<Entry>,
    errors: Vec<YamlError>,
}

impl Reader {
    fn children(&mut self, kind: &'static str, path: &[String], parent: &Node) {
        for model in Model::within(kind) {
            let Some(section) = parent.get(model.spec.section).filter(|it| !is_null(it)) else { continue };
            let items = if model.is_named() { section.items() } else { Ok(std::slice::from_ref(section)) };
            for node in items.map_err(|error| self.errors.push(error)).unwrap_or_default() {
                if self.errors.len() < MAX_ERRORS
                    && let Err(error) = self.resource(model, path, node)
                {
                    self.errors.push(error);
                }
            }
        }
    }

    fn resource(&mut self, model: &'static Model, parent: &[String], node: &Node) -> Result<(), YamlError> {
        let mut path = parent.to_vec();
        if model.fields.is_empty() {
            path.push(scalar(node)?.to_owned());
        } else {
            node.only(&keys(model))?;
            if model.is_named() {
                path.push(scalar(node.need(model.spec.key)?)?.to_owned());
            }
        }
        let partial = node.get("partial").map(flag).transpose()?.unwrap_or(false);
        let definition =
            Definition { kind: model.spec.kind.to_owned(), path: path.clone(), partial, ..Definition::default() };
        let mut entry = Entry { definition, line: node.line, settings: Vec::new() };
        let mut settings = Settings::new();
        for field in &model.fields {
            match self.setting(model, field, node, &mut entry) {
                Ok(value) => settings.extend(value.map(|it| (field.name.to_owned(), it))),
                Err(error) => self.errors.push(error),
            }
        }
        entry.definition.settings = Value::Object(settings).to_string();
        if entry.definition.encoded_len() > MESSAGE_BYTES {
            return Err(node.error(format!("its settings have more than {} KiB", MESSAGE_BYTES >> 10)));
        }
        self.entries.push(entry);
        self.children(model.spec.kind, &path, node);
        Ok(())
    }

    fn setting(
        &mut self,
        model: &Model,
        field: &Field,
        resource: &Node,
        entry: &mut Entry,
    ) -> Result<Option<Value>, YamlError> {
        let Some(node) = member(resource, field)? else { return Ok(None) };
        entry.settings.push(Setting {
            name: field.name,
            line: node.line,
            has_reference: has_reference(node),
            parts: parts(field.kind, node),
        });
        if !model.is_secret(field.name) {
            return value(field, node, &mut self.references).map(Some);
        }
        let secret = secret(field, node, &mut self.references)?;
        if secret.is_none() {
            entry.definition.kept.push(field.name.to_owned());
        }
        Ok(secret)
    }
}

/// All keys that a resource may have.
fn keys(model: &Model) -> Vec<&'static str> {
    let mut keys = Vec::from_iter(model.is_named().then_some(model.spec.key));
    keys.extend((model.spec.kind == "namespace").then_some("partial"));
    keys.extend(model.fields.iter().map(|field| field.name));
    keys.extend(Model::within(model.spec.kind).map(|child| child.spec.section));
    keys
}
