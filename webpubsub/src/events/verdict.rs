//! The answer of a connect handler. Its names count in any letter case, because serializers of C# and Go capitalize them.

use std::fmt;

use serde::de::{DeserializeOwned, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

use super::Pairs;
use crate::ids;
use crate::token::Identity;

/// What a connect handler answers. Each part replaces what the token says.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(try_from = "Members")]
pub struct Verdict {
    user_id: Option<String>,
    groups: Option<Vec<String>>,
    roles: Option<Vec<String>>,
    /// The subprotocol that it chose.
    pub subprotocol: Option<String>,
    /// What the CONNACK has.
    pub mqtt: Option<MqttVerdict>,
}

/// The part of a [`Verdict`] for MQTT.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(try_from = "Members")]
pub struct MqttVerdict {
    /// The code of a refusal, in the client's version of MQTT.
    pub code: Option<i64>,
    /// The reason of a refusal.
    pub reason: Option<String>,
    user_properties: Option<Vec<Property>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "Members")]
struct Property {
    name: String,
    value: String,
}

impl MqttVerdict {
    /// The user properties of the CONNACK.
    pub fn user_properties(&self) -> Pairs {
        self.user_properties.iter().flatten().map(|it| (it.name.clone(), it.value.clone())).collect()
    }
}

impl Verdict {
    /// Reads the body of an answer, which may be empty.
    ///
    /// # Errors
    /// What is wrong with it.
    pub fn read(body: &[u8]) -> Result<Self, String> {
        if body.trim_ascii().is_empty() {
            return Ok(Self::default());
        }
        let read = serde_json::from_slice::<Option<Self>>(body);
        read.map(Option::unwrap_or_default).map_err(|why| format!("the connect handler's response is not valid: {why}"))
    }

    /// The client as the token and the handler describe it.
    pub fn over(&self, token: Identity) -> Identity {
        // A handler may repeat the header `ce-userId`.
        let alias = token.user.as_deref().map(ids::for_header);
        Identity {
            user: self.user_id.clone().filter(|_| self.user_id != alias).or(token.user).filter(|user| !user.is_empty()),
            roles: self.roles.clone().unwrap_or(token.roles),
            groups: self.groups.clone().filter(|groups| !groups.is_empty()).unwrap_or(token.groups),
        }
    }
}

impl TryFrom<Members> for Verdict {
    type Error = String;

    fn try_from(all: Members) -> Result<Self, String> {
        Ok(Self {
            user_id: all.get("userId")?,
            groups: all.get("groups")?,
            roles: all.get("roles")?,
            subprotocol: all.get("subprotocol")?,
            mqtt: all.get("mqtt")?,
        })
    }
}

impl TryFrom<Members> for MqttVerdict {
    type Error = String;

    fn try_from(all: Members) -> Result<Self, String> {
        Ok(Self { code: all.get("code")?, reason: all.get("reason")?, user_properties: all.get("userProperties")? })
    }
}

impl TryFrom<Members> for Property {
    type Error = String;

    fn try_from(all: Members) -> Result<Self, String> {
        let (name, value) = all.get("name")?.zip(all.get("value")?).ok_or("a user property has a name and a value")?;
        Ok(Self { name, value })
    }
}

/// The members of a JSON object. A map would hide that a name is repeated.
struct Members(Vec<(String, Box<RawValue>)>);

impl Members {
    fn get<T: DeserializeOwned + PartialEq>(&self, name: &str) -> Result<Option<T>, String> {
        let mut found = None;
        for (_, written) in self.0.iter().filter(|(known, _)| known.eq_ignore_ascii_case(name)) {
            let value: Option<T> = serde_json::from_str(written.get()).map_err(|why| format!("{name}: {why}"))?;
            if found.is_some_and(|earlier| earlier != value) {
                return Err(format!("it has {name} twice, with different values"));
            }
            found = Some(value);
        }
        Ok(found.flatten())
    }
}

impl<'de> Deserialize<'de> for Members {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_any(Self(Vec::new()))
    }
}

impl<'de> Visitor<'de> for Members {
    type Value = Self;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some(member) = map.next_entry()? {
            self.0.push(member);
        }
        Ok(self)
    }

    /// PHP writes an empty object as `[]`. The parser refuses a list with items, because they stay unread.
    fn visit_seq<A: SeqAccess<'de>>(self, _: A) -> Result<Self, A::Error> {
        Ok(self)
    }
}
