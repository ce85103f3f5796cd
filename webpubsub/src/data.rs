//! What a message carries.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::de::IgnoredAny;

/// Largest frame of a client, and largest body of a request or an answer, bytes.
pub const MAX_MESSAGE_BYTES: usize = 1 << 20;
/// Longest time to live of a message, seconds.
pub const MAX_TTL: u32 = 300;
/// Headers of requests and events that begin with this carry metadata.
pub const METADATA_HEADER: &str = "x-webpubsub-metadata-";

/// The `dataType` of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Json,
    Text,
    Binary,
    Protobuf,
}

impl Kind {
    const ALL: [Self; 4] = [Self::Json, Self::Text, Self::Binary, Self::Protobuf];

    /// Its name in the JSON subprotocols.
    pub const fn name(self) -> &'static str {
        ["json", "text", "binary", "protobuf"][self as usize]
    }

    /// Its content type in HTTP and MQTT.
    pub const fn content_type(self) -> &'static str {
        ["application/json", "text/plain", "application/octet-stream", "application/x-protobuf"][self as usize]
    }

    /// The kind with this name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.name().eq_ignore_ascii_case(name))
    }

    /// The kind with this content type, which may have parameters.
    pub fn of(content_type: &str) -> Option<Self> {
        let essence = content_type.split(';').next()?.trim();
        Self::ALL.into_iter().find(|kind| kind.content_type().eq_ignore_ascii_case(essence))
    }
}

/// Bytes that are what their kind says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Checked<'a> {
    Json(&'a str),
    Text(&'a str),
    Binary(&'a [u8]),
    Protobuf(&'a [u8]),
}

impl<'a> Checked<'a> {
    /// The bytes as their content type says. Without one, or if it is not true, they are binary.
    pub fn new(content_type: Option<&str>, bytes: &'a [u8]) -> Self {
        let text = || std::str::from_utf8(bytes).ok();
        let checked = match content_type.and_then(Kind::of) {
            Some(Kind::Json) => text().filter(|text| serde_json::from_str::<IgnoredAny>(text).is_ok()).map(Self::Json),
            Some(Kind::Text) => text().map(Self::Text),
            Some(Kind::Protobuf) => Some(Self::Protobuf(bytes)),
            Some(Kind::Binary) | None => None,
        };
        checked.unwrap_or(Self::Binary(bytes))
    }

    /// Its kind.
    pub fn kind(self) -> Kind {
        match self {
            Self::Json(_) => Kind::Json,
            Self::Text(_) => Kind::Text,
            Self::Binary(_) => Kind::Binary,
            Self::Protobuf(_) => Kind::Protobuf,
        }
    }
}

/// Texts that travel with a message, by name.
pub type Metadata = BTreeMap<String, String>;

/// The content of a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Data {
    /// Its kind.
    pub kind: Kind,
    /// JSON as it was written, text as UTF-8, or the bytes.
    pub bytes: Bytes,
    /// Within the limits of [`check_metadata`].
    pub metadata: Metadata,
}

impl Data {
    /// An empty text.
    pub const EMPTY: Self = Self { kind: Kind::Text, bytes: Bytes::new(), metadata: Metadata::new() };
}

/// Whether a header may have this name.
pub fn is_header_name(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte))
}

/// Checks that metadata can be sent as headers.
///
/// # Errors
/// The rule.
pub fn check_metadata(metadata: &Metadata) -> Result<(), &'static str> {
    let is_value = |value: &str| value.len() <= 1024 && value.bytes().all(|byte| (b' '..=b'~').contains(&byte));
    let fits = metadata.iter().all(|(name, value)| name.len() <= 256 && is_header_name(name) && is_value(value))
        && metadata.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>() <= 8192;
    fits.then_some(()).ok_or("metadata is ASCII: names of up to 256 bytes, values of up to 1024, and 8192 in all")
}

/// The metadata in headers, whose names are in lower case.
pub fn metadata_of<'a>(headers: impl Iterator<Item = (&'a str, &'a str)>) -> Metadata {
    headers.filter_map(|(name, value)| Some((name.strip_prefix(METADATA_HEADER)?.into(), value.into()))).collect()
}
