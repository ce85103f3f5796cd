//! The OpenAPI document, made from the routes.

use serde_json::{Map, Value, json};

use super::codes::CODES;
use super::fields::{ACCOUNT, Field, Place};
use super::{BASE, Route};
use crate::api::Catalog;

/// The OpenAPI 3.1 document of this API.
pub fn document(catalog: &Catalog) -> Value {
    let (mut paths, mut schemas) = (catalog.documented.clone(), Map::new());
    for route in &catalog.routes {
        let path = paths.entry(&route.path).or_insert_with(|| json!({}));
        path[route.method.to_ascii_lowercase()] = operation(route, (route.schema)(&mut schemas));
    }
    schemas.insert("Failure".to_owned(), failure());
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

fn operation(route: &Route, result: Value) -> Value {
    let account = route.path.contains("{account}").then_some(&ACCOUNT);
    let in_url = account.into_iter().chain(&route.fields).filter(|field| field.place != Place::Body);
    let mut parameters: Vec<Value> = in_url.map(parameter).collect();
    if route.method != "GET" && !route.public {
        parameters.push(json!({
            "name": "Idempotency-Key",
            "in": "header",
            "description": "Any string that you choose for this request. If its response was lost, send the same request with the same key again: it is not carried out twice.",
            "schema": {"type": "string", "maxLength": 255, "pattern": "^[\\t -~]*[!-~][\\t -~]*$"},
        }));
    }
    if route.if_match {
        parameters.push(json!({
            "name": "If-Match",
            "in": "header",
            "description": "The `etag` of an earlier response. If it was changed since, nothing is done.",
            "schema": {"type": "string", "pattern": "^(\"[^\"]*\"|\\*)$"},
        }));
    }
    let mut operation = json!({
        "operationId": route.id,
        "summary": route.doc,
        "parameters": parameters,
        "responses": {
            "200": {"description": "Done.", "content": {"application/json": {"schema": success(result, route.is_paged)}}},
            "4XX": refused("The request is wrong, or not possible now. `errors` says why."),
            "5XX": refused("The cluster cannot do this now. `errors` says whether it may have been done."),
        },
    });
    if route.public {
        operation["security"] = json!([]);
    }
    if let Some(body) = body(&route.fields) {
        operation["requestBody"] = body;
    }
    operation
}

pub fn parameter(field: &Field) -> Value {
    json!({
        "name": field.name,
        "in": if field.place == Place::Path { "path" } else { "query" },
        "required": field.required || field.place == Place::Path,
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

fn success(result: Value, is_paged: bool) -> Value {
    let mut schema = json!({
        "type": "object",
        "properties": {
            "success": {"const": true},
            "errors": {"type": "array", "maxItems": 0},
            "messages": {"type": "array", "items": {"type": "string"}},
            "result": result,
        },
        "required": ["success", "errors", "messages", "result"],
    });
    if is_paged {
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
