//! The REST port: queries and bodies of the administration API, and the lines of `POST /publish`.

use std::sync::LazyLock;

use rookery_admin::api::Catalog;
use rookery_admin::fuzz;
use rookery_admin::resources::catalog;
use rookery_webpubsub::url::{Query, encoded};
use serde_json::{Map, Value, json};

use super::{Accepted, ensure, fields, texts};

static CATALOG: LazyLock<Catalog> = LazyLock::new(catalog);
/// What the OpenAPI document says of each operation that has parameters or a body.
static OPERATIONS: LazyLock<Vec<Operation>> = LazyLock::new(|| {
    let members = |object: &Value| object.as_object().cloned().unwrap_or_default().into_values();
    let all = members(&fuzz::document(&CATALOG)["paths"]).flat_map(|path| members(&path)).map(Operation::of);
    // Messages have endpoints of their own.
    let has_route = |it: &Operation| !it.query.contains_key("qos");
    all.filter(|it| !(it.query.is_empty() && it.body.is_empty()) && has_route(it)).collect()
});

struct Operation {
    id: String,
    /// The schemas of its parameters and of the members of its body, by name.
    query: Map<String, Value>,
    body: Map<String, Value>,
    required: Vec<String>,
}

impl Operation {
    fn of(described: Value) -> Self {
        let list = |value: &Value| value.as_array().cloned().unwrap_or_default().into_iter();
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let parameters = || list(&described["parameters"]).filter(|it| it["in"] == "query");
        let body = &described["requestBody"]["content"]["application/json"]["schema"];
        let required = parameters().filter(|it| it["required"] == true).map(|it| it["name"].clone());
        Self {
            id: text(&described["operationId"]),
            query: parameters().map(|it| (text(&it["name"]), it["schema"].clone())).collect(),
            body: body["properties"].as_object().cloned().unwrap_or_default(),
            required: required.chain(list(&body["required"])).map(|name| text(&name)).collect(),
        }
    }
}

/// The name of an operation, a query and a body. If the request is accepted, it has the required fields, nothing in it
/// is ignored or changed, and its values are those that the OpenAPI document allows.
pub fn request(input: &[u8]) -> Accepted {
    let [id, query, body] = fields(input);
    let Some(operation) = OPERATIONS.iter().find(|operation| operation.id == id) else { return Ok(false) };
    let Some(values) = fuzz::values(&CATALOG, &id, &query, body.as_bytes()) else { return Ok(false) };
    let mut holds = operation.required.iter().all(|name| values.contains_key(name));
    holds &= values.iter().all(|(name, value)| {
        operation.body.get(name).or(operation.query.get(name)).is_some_and(|schema| is_allowed(value, schema))
    });
    // An empty filter stands for a `#` that the client has left out.
    let mut parameters = Query::parse(&query).0.into_iter().filter(|(_, text)| !text.is_empty());
    holds &= parameters.all(|(name, _)| values.keys().any(|known| known.eq_ignore_ascii_case(&name)));
    let members: Map<String, Value> = serde_json::from_str(body.trim_start_matches('\u{feff}')).unwrap_or_default();
    holds &= members.iter().all(|(name, sent)| {
        let is_word = operation.body.get(name).is_some_and(|schema| schema.get("enum").is_some());
        let stays = (sent.is_string() && !is_word) || sent.is_array() || sent.is_boolean();
        values.get(name).is_some_and(|value| !stays || value == sent)
    });
    ensure(holds, || format!("{id}?{query} {body} gives {values:?}")).map(|()| true)
}

/// For each operation, a request with all of its fields.
pub fn request_seeds() -> Vec<Vec<u8>> {
    let seed = |operation: &Operation| {
        let parameter = |(name, schema): (&String, &Value)| {
            let example = example(schema);
            let one = example.get(0).unwrap_or(&example);
            format!("{name}={}", encoded(&one.as_str().map_or_else(|| one.to_string(), str::to_owned)))
        };
        let query: Vec<String> = operation.query.iter().map(parameter).collect();
        let body: Value = operation.body.iter().map(|(name, schema)| (name.clone(), example(schema))).collect();
        texts(&[&[&operation.id, &query.join("&"), &body.to_string()]])
    };
    OPERATIONS.iter().flat_map(seed).collect()
}

/// The first type that a schema names.
fn kind(schema: &Value) -> &str {
    let schema = schema["anyOf"].get(0).unwrap_or(schema);
    schema["type"].get(0).unwrap_or(&schema["type"]).as_str().unwrap_or_default()
}

fn example(schema: &Value) -> Value {
    match kind(schema) {
        "string" => schema["enum"].get(0).cloned().unwrap_or(json!("shop")),
        "array" if kind(&schema["items"]) == "object" => json!([example(&schema["items"])]),
        "array" => json!(["up/+", "down"]),
        "integer" => schema["maximum"].clone(),
        "number" => json!(90.5),
        "boolean" => json!(true),
        _ if schema["properties"].get("url").is_some() => json!({"url": "https://hook.example"}),
        _ if schema["properties"].is_object() => {
            schema["properties"].as_object().into_iter().flatten().map(|(name, it)| (name, example(it))).collect()
        }
        _ => json!({"max_qos": 1, "retain": false}),
    }
}

/// Whether `value` is what the actions get for a field with this schema.
fn is_allowed(value: &Value, schema: &Value) -> bool {
    match kind(schema) {
        "string" => value.is_string() && schema["enum"].as_array().is_none_or(|words| words.contains(value)),
        "array" => value.as_array().is_some_and(|list| list.iter().all(|item| is_allowed(item, &schema["items"]))),
        "integer" => (schema["minimum"].as_u64()..=schema["maximum"].as_u64()).contains(&value.as_u64()),
        "number" => *value == -1 || (Some(1)..=schema["anyOf"][0]["maximum"].as_u64()).contains(&value.as_u64()),
        "boolean" => value.is_boolean(),
        // A hook becomes its URL.
        _ if schema["properties"].get("url").is_some() => {
            value.as_str().is_some_and(|url| url.is_empty() || url.starts_with("http"))
        }
        _ if schema["properties"].is_object() => value.as_object().is_some_and(|members| {
            members.iter().all(|(name, it)| schema["properties"].get(name).is_some_and(|of| is_allowed(it, of)))
        }),
        _ => value.as_object().is_some_and(|limits| limits.values().all(Value::is_string)),
    }
}

/// A line of `POST /publish`. A subscriber's event is one line, and publishing that line gives the same message.
pub fn line(input: &[u8]) -> Accepted {
    let Some((message, event)) = fuzz::line(input) else { return Ok(false) };
    let mut again = fuzz::line(&event).map(|(again, _)| again);
    // An event has any payload in UTF-8 as text.
    again.iter_mut().for_each(|again| again.properties.payload_format = message.properties.payload_format);
    let is_one_line = !event.iter().any(|byte| b"\r\n".contains(byte));
    ensure(is_one_line && again.as_ref() == Some(&message), || format!("{message:?} became {again:?}")).map(|()| true)
}

/// Lines with every member.
pub fn line_seeds() -> Vec<Vec<u8>> {
    texts(&[
        &[r#"{"topic":"a/b","payload":"on","qos":2,"retain":true,"expiry":60,"user_properties":[["k","v"]]}"#],
        &[r#"{"topic":"a","payload":{"on": [1, "x"]},"content_type":"application/json","correlation_data":"c"}"#],
        &[r#"{"topic":"a","payload_base64":"/wAK","response_topic":"r","correlation_data_base64":"gA=="}"#],
    ])
}
