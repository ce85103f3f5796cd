//! The IDs of users and connections in the headers of events.
//!
//! A header cannot carry every ID, so some IDs have a percent-encoded *alias*. Azure's SDKs do not decode it, and pass it
//! on to the REST API, which therefore takes both forms. The hexadecimal digits of an alias are in lower case. Most URL
//! encoders write upper case, so an ID that an application has encoded itself is not mistaken for an alias.

use crate::url::decoded;

/// Why no client may have an ID for which [`is_alias`] holds, for error messages.
pub const ALIAS_RULE: &str =
    "this ID is the percent-encoded form in which event handlers get another ID; use it decoded";

/// The ID as a handler gets it. No two IDs give the same text, whether the handler decodes it or not.
pub fn for_header(id: &str) -> String {
    let (bytes, mut text) = (id.as_bytes(), String::with_capacity(id.len()));
    for (at, byte) in bytes.iter().enumerate() {
        let is_escaped = match byte {
            // HTTP drops the blanks around a value.
            b' ' => at == 0 || at + 1 == bytes.len(),
            b'%' => bytes.get(at + 1..at + 3).is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit)),
            _ => !byte.is_ascii_graphic(),
        };
        if is_escaped { text.push_str(&format!("%{byte:02x}")) } else { text.push(char::from(*byte)) }
    }
    text
}

/// The ID that a caller means by `name`, which is an ID or its alias.
pub fn resolve(name: &str) -> String {
    let id = decoded(name);
    if for_header(&id) == name { id.into_owned() } else { name.to_owned() }
}

/// Whether the text stands for another ID. REST calls for a client with such an ID would reach the other client.
pub fn is_alias(text: &str) -> bool {
    resolve(text) != text
}
