//! The JSON Schema of the file.

use rookery_admin::resources::definitions::{Field, Kind, Model};
use rookery_metadata::{BrokerLimits, check_ceiling_name};
use serde_json::{Value, json};

use super::units::Unit;

pub fn of_file() -> Value {
    let text = |description: &str| json!({"type": "string", "description": description});
    let file =
        json!({"file": text("A path, relative to this file."), "key": text("A key, if that file is a YAML mapping.")});
    let keep = json!({"keep": {"const": true, "description": "Keep the secret that the cluster has."}});
    let mut schema = object(sections(""), &[]);
    schema["$schema"] = "http://json-schema.org/draft-07/schema#".into();
    schema["title"] = "A file for rookery apply".into();
    schema["definitions"] = json!({
        "reference": {"anyOf": [object(json!({"env": text("An environment variable.")}), &["env"]), object(file, &["file"])]},
        "keep": object(keep, &["keep"]),
    });
    schema
}

fn object(properties: Value, required: &[&str]) -> Value {
    let mut schema = json!({"type": "object", "required": required, "additionalProperties": false});
    schema["properties"] = properties;
    schema
}

fn sections(parent: &'static str) -> Value {
    let section = |model: &Model| match model.is_named() {
        true => json!({"type": ["array", "null"], "items": resource(model)}),
        false => resource(model),
    };
    Model::within(parent).map(|model| (model.spec.section, section(model))).collect()
}

fn resource(model: &Model) -> Value {
    let name = json!({"type": "string", "minLength": 1, "description": format!("Identifies the {}.", model.spec.kind)});
    if model.fields.is_empty() {
        return name;
    }
    let mut properties = sections(model.spec.kind);
    let mut required = required(&model.fields);
    if model.is_named() {
        properties[model.spec.key] = name;
        required.push(model.spec.key);
    }
    if model.spec.kind == "namespace" {
        let description =
            "The settings, brokers and hubs that this file leaves out stay as they are, even with --prune.";
        properties["partial"] = json!({"type": "boolean", "description": description});
    }
    for field in &model.fields {
        properties[field.name] = setting(model, field);
    }
    object(properties, &required)
}

fn required(fields: &[Field]) -> Vec<&'static str> {
    fields.iter().filter(|field| field.required).map(|field| field.name).collect()
}

fn setting(model: &Model, field: &Field) -> Value {
    if model.is_secret(field.name) {
        return json!({"anyOf": [{"$ref": "#/definitions/reference"}, {"$ref": "#/definitions/keep"}], "description": field.doc});
    }
    let mut schema = value(field);
    if let Some(default) = model.spec.defaults.get(field.name).filter(|it| !it.is_null()) {
        schema["default"] = default.clone();
    }
    if model.is_fixed(field.name) && model.spec.fixed_changed_by.is_empty() {
        schema["description"] = format!("Fixed at creation. {}", field.doc).into();
    } else if model.spec.sticky.contains(&field.name) {
        schema["description"] = format!("{} If it is left out, it stays as it is.", field.doc).into();
    }
    schema
}

fn value(field: &Field) -> Value {
    let list = |kind| json!({"type": "array", "items": value(&Field { kind, ..*field })});
    let mut schema = match field.kind {
        Kind::Text => json!({"anyOf": [{"type": "string"}, {"$ref": "#/definitions/reference"}]}),
        Kind::Filter => json!({"type": "string"}),
        Kind::Texts | Kind::Filters => list(Kind::Text),
        Kind::List(kind) => list(*kind),
        Kind::Object(fields) => object(fields.iter().map(|it| (it.name, value(it))).collect(), &required(fields)),
        Kind::Limits => limits(field.name == "ceilings"),
        kind if Unit::of(field).is_some() => json!({"anyOf": [kind.schema(), {"type": "string", "pattern": "^[0-9]"}]}),
        kind => kind.schema(),
    };
    schema["description"] = field.doc.into();
    schema
}

fn limits(are_ceilings: bool) -> Value {
    let mut properties = json!({});
    if are_ceilings {
        properties["brokers"] = json!({"type": "integer", "minimum": 0, "description": "The number of brokers."});
    }
    for limit in BrokerLimits::default().entries() {
        if !are_ceilings || check_ceiling_name(limit.key).is_ok() {
            properties[limit.key] = match limit.words {
                [] => json!({"type": ["integer", "string"], "minimum": 0, "pattern": "^[0-9]"}),
                ["off", "on"] => json!({"enum": [false, true, "off", "on"]}),
                words => json!({"enum": words}),
            };
            properties[limit.key]["description"] = limit.doc.into();
        }
    }
    object(properties, &[])
}
