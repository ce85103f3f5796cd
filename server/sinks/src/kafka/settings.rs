//! The settings of a Kafka destination. PURE.

use std::str::FromStr;

use crate::Address;

const DEFAULT_PORT: u16 = 9092;
/// Maximum number of bootstrap servers.
pub(super) const MAX_SERVERS: usize = 16;
/// Kafka's limit for the name of a topic.
const MAX_TOPIC_BYTES: usize = 249;

/// A SASL mechanism.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mechanism {
    Plain,
    ScramSha256,
    ScramSha512,
}

impl Mechanism {
    pub fn name(self) -> &'static str {
        match self {
            Self::Plain => "PLAIN",
            Self::ScramSha256 => "SCRAM-SHA-256",
            Self::ScramSha512 => "SCRAM-SHA-512",
        }
    }
}

impl FromStr for Mechanism {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        [Self::Plain, Self::ScramSha256, Self::ScramSha512]
            .into_iter()
            .find(|mechanism| mechanism.name().eq_ignore_ascii_case(text))
            .ok_or_else(|| "the SASL mechanism must be PLAIN, SCRAM-SHA-256 or SCRAM-SHA-512".to_owned())
    }
}

#[derive(Clone)]
pub struct Login {
    pub mechanism: Mechanism,
    pub user: String,
    pub password: String,
}

#[derive(Clone)]
pub struct Settings {
    /// The bootstrap servers.
    pub servers: Vec<Address>,
    pub topic: String,
    pub login: Option<Login>,
}

impl Settings {
    /// `servers` is a list such as `a.example.com:9093,b.example.com`.
    ///
    /// # Errors
    /// Which setting is not valid.
    pub fn new(servers: &str, topic: &str, login: Option<Login>) -> Result<Self, String> {
        let servers: Option<Vec<_>> = servers.split(',').map(|server| address(server.trim())).collect();
        let servers = servers.ok_or("give the Kafka servers as HOST:PORT, separated by commas")?;
        if servers.len() > MAX_SERVERS {
            return Err(format!("give at most {MAX_SERVERS} Kafka servers"));
        }
        let is_legal = topic.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
        if !is_legal || topic.len() > MAX_TOPIC_BYTES || matches!(topic, "" | "." | "..") {
            return Err(format!("a Kafka topic has 1 to {MAX_TOPIC_BYTES} letters, digits, '.', '_' and '-'"));
        }
        if login.as_ref().is_some_and(|login| login.user.contains('\0') || login.password.contains('\0')) {
            return Err("the user name and the password must not contain a zero byte".to_owned());
        }
        Ok(Self { servers, topic: topic.to_owned(), login })
    }
}

fn address(text: &str) -> Option<Address> {
    match text.rsplit_once(':') {
        Some((host, port)) if !text.ends_with(']') => Address::new(host, port.parse().ok()?),
        _ => Address::new(text, DEFAULT_PORT),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn servers_and_topics_are_checked() {
        let servers = Settings::new("a:1, b,[::1],[::1]:2", "t", None).unwrap().servers;
        assert_eq!(Vec::from_iter(servers.iter().map(Address::to_string)), ["a:1", "b:9092", "[::1]:9092", "[::1]:2"]);
        for servers in ["", "a,", "a:0", "a:65536", "SSL://a:1", "user@a:1", &["a"; 17].join(",")] {
            assert!(Settings::new(servers, "t", None).is_err(), "{servers}");
        }
        for topic in ["", "..", "a/b", &"t".repeat(250)] {
            assert!(Settings::new("a", topic, None).is_err(), "{topic}");
        }
    }
}
