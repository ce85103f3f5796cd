//! The OpenAPI document, made from the table of routes.

use serde_json::{Map, Value, json};

use super::BASE;
use super::codes::CODES;
use super::fields::{Field, Kind, Place};
use super::messages::describe;
use super::results::components;
use super::routes::{ROUTES, Route, hubs};

/// A pattern for a part of a path: an ID, or a name as in [`Kind::Name`].
const NAME_OR_ID: &str = "^([0-9a-f]{32}|[A-Za-z]([A-Za-z0-9-]{0,61}[A-Za-z0-9])?)$";

/// The OpenAPI 3.1 document of this API.
pub fn document() -> Value {
    let mut paths = Map::new();
    for route in hubs::with(ROUTES) {
        let path = paths.entry(format!("/{}", route.path)).or_insert_with(|| json!({}));
        path[route.method.to_ascii_lowercase()] = operation(route);
    }
    describe(&mut paths);
    let mut schemas = components();
    schemas["Failure"] = failure();
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Rookery",
            "version": env!("CARGO_PKG_VERSION"),
            "description": "The administration of namespaces, brokers and credentials, and messages.",
        },
        "servers": [{"url": BASE}],
        "security": [{"token": []}],
        "paths": paths,
        "components": {
            "securitySchemes": {
                "token": {"type": "http", "scheme": "bearer", "description": "An API token (`rookery token create NAME`)."},
            },
            "schemas": schemas,
        },
    })
}

fn operation(route: &Route) -> Value {
    let names = route.path.split('/').filter_map(|part| part.strip_prefix('{')?.strip_suffix('}'));
    let mut parameters: Vec<Value> = names.map(part_of_path).collect();
    parameters.extend(route.fields.iter().filter(|field| field.place == Place::Query).map(parameter));
    if route.writes() {
        parameters.push(json!({
            "name": "Idempotency-Key",
            "in": "header",
            "description": "Any text that you choose for this request. If its answer was lost, send the same request with the same key again: it is not carried out twice.",
            "schema": {"type": "string", "maxLength": 255, "pattern": "^[\\t -~]*[!-~][\\t -~]*$"},
        }));
    }
    if route.guarded() {
        parameters.push(json!({
            "name": "If-Match",
            "in": "header",
            "description": "The `etag` of an earlier answer. If it was changed since, nothing is done.",
            "schema": {"type": "string", "pattern": "^(\"[^\"]*\"|\\*)$"},
        }));
    }
    let mut operation = json!({
        "operationId": route.id,
        "summary": route.doc,
        "parameters": parameters,
        "responses": {
            "200": {"description": "Done.", "content": {"application/json": {"schema": success(route)}}},
            "4XX": refused("The request is wrong, or not possible now. `errors` says why."),
            "5XX": refused("The cluster cannot do this now. `errors` says whether it may have been done."),
        },
    });
    if let Some(body) = body(route.fields) {
        operation["requestBody"] = body;
    }
    operation
}

pub fn part_of_path(name: &str) -> Value {
    let (doc, schema) = match name {
        "account" | "account_id" => ("The ID of an account.", json!({"type": "string", "pattern": "^[0-9a-f]{32}$"})),
        "client" => ("A client ID.", json!({"type": "string", "minLength": 1})),
        "handler" => ("The name of an event handler.", Kind::Name.schema()),
        "hub" => {
            ("The name of a hub.", json!({"type": "string", "pattern": "^[A-Za-z][A-Za-z0-9_`,.\\[\\]-]{0,127}$"}))
        }
        "subscription" => ("The name of a push subscription.", Kind::Name.schema()),
        "topic" => ("A topic, with its slashes.", json!({"type": "string", "minLength": 1})),
        "token" => ("The ID of an API token.", json!({"type": "string", "pattern": "^[0-9a-f]{32}$"})),
        _ => ("A name or an ID.", json!({"type": "string", "pattern": NAME_OR_ID})),
    };
    json!({"name": name, "in": "path", "required": true, "description": doc, "schema": schema})
}

pub fn parameter(field: &Field) -> Value {
    json!({
        "name": field.name,
        "in": "query",
        "required": field.required,
        "description": field.doc,
        "schema": field.kind.schema(),
    })
}

fn body(fields: &[Field]) -> Option<Value> {
    let fields: Vec<&Field> = fields.iter().filter(|field| field.place == Place::Body).collect();
    let schema = |field: &&Field| {
        let mut schema = field.kind.schema();
        schema["description"] = field.doc.into();
        (field.name.to_owned(), schema)
    };
    let required: Vec<_> = fields.iter().filter(|field| field.required).map(|field| field.name).collect();
    (!fields.is_empty()).then(|| {
        let schema = json!({
            "type": "object",
            "properties": fields.iter().map(schema).collect::<Map<_, _>>(),
            "required": required,
            "additionalProperties": false,
        });
        json!({"required": !required.is_empty(), "content": {"application/json": {"schema": schema}}})
    })
}

fn success(route: &Route) -> Value {
    let mut schema = json!({
        "type": "object",
        "properties": {
            "success": {"const": true},
            "errors": {"type": "array", "maxItems": 0},
            "messages": {"type": "array", "items": {"type": "string"}},
            "result": route.answer.schema(),
        },
        "required": ["success", "errors", "messages", "result"],
    });
    if route.fields.iter().any(|field| field.name == "per_page") {
        let number = json!({"type": "integer"});
        let members = ["page", "per_page", "count", "total_count", "total_pages"];
        schema["properties"]["result_info"] = json!({
            "type": "object",
            "properties": members.map(|name| (name.to_owned(), number.clone())).into_iter().collect::<Map<_, _>>(),
            "required": members,
        });
    }
    schema
}

pub fn refused(doc: &str) -> Value {
    json!({"description": doc, "content": {"application/json": {"schema": {"$ref": "#/components/schemas/Failure"}}}})
}

fn failure() -> Value {
    let codes: Vec<_> = CODES.iter().map(|code| json!({"const": code.number, "description": code.meaning})).collect();
    json!({
        "type": "object",
        "properties": {
            "success": {"const": false},
            "errors": {
                "type": "array",
                "items": {
                    "type": "object",
                    "properties": {"code": {"oneOf": codes}, "message": {"type": "string"}},
                    "required": ["code", "message"],
                },
            },
            "messages": {"type": "array", "items": {"type": "string"}},
            "result": {"type": "null"},
        },
        "required": ["success", "errors", "messages", "result"],
    })
}
