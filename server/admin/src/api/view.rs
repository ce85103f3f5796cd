//! The JSON form of a message. One table for each message, written with `view!`, gives the answers of the REST API, their
//! schemas in the OpenAPI document, and the JSON of the command line.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Serialize, Serializer};
use serde_json::{Map, Value, json};

use super::Listed;

/// Something that answers show.
pub trait View {
    /// Whether objects always have a member of this type.
    const REQUIRED: bool = true;
    /// Whether it is a page of a list.
    const PAGED: bool = false;

    fn json(&self) -> Json;

    /// The JSON schema of [`View::json`]. Objects that have a name are added to `named`, and referred to.
    fn schema(named: &mut Map<String, Value>) -> Value;

    /// For a page: how many rows the whole list has.
    fn total(&self) -> Option<usize> {
        None
    }

    /// [`View::json`] as a value that can be changed and indexed.
    fn value(&self) -> Value {
        json!(self.json())
    }
}

/// Implements [`View`] for a struct, as an object with these members. Doc comments go into the OpenAPI document.
///
/// - `name` is the field as it is.
/// - `name: Kind` is `Kind(field)`, for kinds such as [`Time`] and [`OrNull`].
/// - `name = expression` is computed.
/// - `extends expression` puts the members of another view first.
macro_rules! view {
    ($type:ty $(as $title:literal)?, |$it:ident| $(extends $base:expr,)? {
        $($(#[doc = $doc:literal])* $name:ident $(: $kind:path)? $(= $value:expr)?),* $(,)?
    }) => {
        impl $crate::api::view::View for $type {
            fn json(&self) -> $crate::api::view::Json {
                let $it = self;
                $crate::api::view::Json::object([$($base.json())?], vec![$(
                    (stringify!($name), $crate::api::view::View::json(&view!(@get $it.$name $(: $kind)? $(= $value)?)))
                ),*])
            }

            fn schema(named: &mut serde_json::Map<String, serde_json::Value>) -> serde_json::Value {
                let mut object = $crate::api::view::ObjectSchema::new(named);
                $(object.extends(|$it: &Self| $base);)?
                $(object.member(
                    stringify!($name),
                    concat!($($doc),*),
                    |$it: &Self| view!(@get $it.$name $(: $kind)? $(= $value)?),
                );)*
                object.finish(concat!($($title)?))
            }
        }
    };
    (@get $it:ident.$name:ident) => { Clone::clone(&$it.$name) };
    (@get $it:ident.$name:ident: $kind:path) => { $kind(Clone::clone(&$it.$name)) };
    (@get $it:ident.$name:ident = $value:expr) => { $value };
}
pub(crate) use view;

/// JSON whose objects keep the order of their members, so that people find the ID and the name first.
#[derive(Clone, Debug)]
pub enum Json {
    Object(Vec<(String, Json)>),
    List(Vec<Json>),
    Value(Value),
    /// A member that its object leaves out.
    Absent,
}

impl Json {
    pub fn object<const N: usize>(bases: [Self; N], members: Vec<(&str, Self)>) -> Self {
        let inherited = bases.into_iter().flat_map(Self::into_members);
        let own = members.into_iter().filter(|(_, value)| !matches!(value, Self::Absent));
        Self::Object(inherited.chain(own.map(|(name, value)| (unescaped(name), value))).collect())
    }

    /// Empty if it is no object.
    pub fn into_members(self) -> Vec<(String, Self)> {
        if let Self::Object(members) = self { members } else { Vec::new() }
    }
}

impl Serialize for Json {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Object(members) => serializer.collect_map(members.iter().map(|(name, value)| (name, value))),
            Self::List(items) => serializer.collect_seq(items),
            Self::Value(value) => value.serialize(serializer),
            Self::Absent => serializer.serialize_none(),
        }
    }
}

/// The schema of an object, while `view!` collects its members. The closures only tell it their types.
pub struct ObjectSchema<'a> {
    named: &'a mut Map<String, Value>,
    schema: Value,
    required: Vec<String>,
}

impl<'a> ObjectSchema<'a> {
    pub fn new(named: &'a mut Map<String, Value>) -> Self {
        Self { named, schema: json!({"type": "object"}), required: Vec::new() }
    }

    pub fn extends<S, T: View>(&mut self, _: fn(&S) -> T) {
        self.schema["allOf"] = json!([T::schema(self.named)]);
    }

    pub fn member<S, T: View>(&mut self, name: &str, doc: &str, _: fn(&S) -> T) {
        let schema = T::schema(self.named);
        self.add(unescaped(name), doc.trim(), schema, T::REQUIRED);
    }

    fn add(&mut self, name: String, doc: &str, mut schema: Value, is_required: bool) {
        if !doc.is_empty() {
            schema["description"] = doc.into();
        }
        self.schema["properties"][&name] = schema;
        self.required.extend(is_required.then_some(name));
    }

    pub fn finish(mut self, title: &str) -> Value {
        self.schema["required"] = self.required.into();
        if title.is_empty() {
            return self.schema;
        }
        self.named.insert(title.to_owned(), self.schema);
        json!({"$ref": format!("#/components/schemas/{title}")})
    }
}

/// `type` for `r#type`.
fn unescaped(name: &str) -> String {
    name.trim_start_matches("r#").to_owned()
}

/// 32 hexadecimal digits.
pub struct Id(pub String);
/// RFC 3339 with microseconds and `Z`.
pub struct Time(pub String);
/// A text, or null if it is empty.
pub struct OrNull(pub String);
/// A member that is left out if there is no value.
pub struct Omitted<T>(pub Option<T>);

/// The bytes, if they are text.
pub fn if_text(bytes: &[u8]) -> Omitted<String> {
    Omitted(std::str::from_utf8(bytes).ok().map(str::to_owned))
}

/// The bytes in Base64, if they are no text.
pub fn if_binary(bytes: &[u8]) -> Omitted<String> {
    Omitted(std::str::from_utf8(bytes).is_err().then(|| STANDARD.encode(bytes)))
}

macro_rules! plain_views {
    ($($type:ty, |$it:pat_param| $value:expr, $schema:tt;)*) => {$(
        impl View for $type {
            fn json(&self) -> Json {
                let $it = self;
                Json::Value(json!($value))
            }

            fn schema(_: &mut Map<String, Value>) -> Value {
                json!($schema)
            }
        }
    )*};
}

plain_views! {
    (), |_| Value::Null, {"type": "null"};
    Value, |it| it, {};
    bool, |it| it, {"type": "boolean"};
    u32, |it| it, {"type": "integer"};
    u64, |it| it, {"type": "integer"};
    i64, |it| it, {"type": "integer"};
    f64, |it| it, {"type": "number"};
    String, |it| it, {"type": "string"};
    BTreeMap<String, String>, |it| it, {"type": "object", "additionalProperties": {"type": "string"}};
    Id, |it| it.0, {"type": "string", "pattern": "^[0-9a-f]{32}$"};
    Time, |it| it.0, {"type": "string", "format": "date-time"};
    OrNull, |it| Some(&it.0).filter(|text| !text.is_empty()), {"type": ["string", "null"]};
}

impl<T: View> View for Option<T> {
    fn json(&self) -> Json {
        self.as_ref().map_or(Json::Value(Value::Null), T::json)
    }

    fn schema(named: &mut Map<String, Value>) -> Value {
        let mut schema = T::schema(named);
        schema["type"] = json!([schema["type"], "null"]);
        schema
    }
}

impl<T: View> View for Omitted<T> {
    const REQUIRED: bool = false;

    fn json(&self) -> Json {
        self.0.as_ref().map_or(Json::Absent, T::json)
    }

    fn schema(named: &mut Map<String, Value>) -> Value {
        T::schema(named)
    }
}

impl<T: View> View for Vec<T> {
    fn json(&self) -> Json {
        Json::List(self.iter().map(T::json).collect())
    }

    fn schema(named: &mut Map<String, Value>) -> Value {
        json!({"type": "array", "items": T::schema(named)})
    }
}

impl<T: View> View for Listed<T> {
    const PAGED: bool = true;

    fn json(&self) -> Json {
        self.rows.json()
    }

    fn schema(named: &mut Map<String, Value>) -> Value {
        Vec::<T>::schema(named)
    }

    fn total(&self) -> Option<usize> {
        Some(self.total)
    }
}
