//! Reads the stored settings of a destination. The admin API checks new ones in the same way.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rookery_base::ids::BrokerId;
use rookery_base::rng::Rng;
use rookery_edge::auth::{Sealer, seal_headers, unseal_headers};
use rookery_ingest::view::View;
use rookery_metadata::{Name, PushDestination, PushKind, SecretHeaders};
use rookery_sinks::{Address, kafka, postgres};

const PASSWORD: &str = "password";
const KEY: &str = "key";

/// The kind of destination that a URL names. `None` if its scheme is unknown.
pub fn kind_of(url: &str) -> Option<PushKind> {
    match url.split_once(':')?.0.to_ascii_lowercase().as_str() {
        "http" | "https" => Some(PushKind::Http),
        "ingest" => Some(PushKind::Ingest),
        "postgres" | "postgresql" => Some(PushKind::Postgres),
        "kafka" | "kafkas" => Some(PushKind::Kafka),
        _ => None,
    }
}

/// The name in `ingest:NAME`.
///
/// # Errors
/// It is no name.
pub fn ingest_in(url: &str) -> Result<Name, String> {
    Name::parse(url.split_once(':').map_or("", |(_, name)| name)).map_err(|why| format!("ingest: {why}"))
}

/// The secrets of a [`Server`]. Empty: none. They are stored like headers, so key rotation and backups cover them.
#[derive(Default)]
pub struct Secrets {
    pub password: String,
    /// The private key of the client certificate, as PEM.
    pub key: String,
}

impl Secrets {
    pub fn seal(&self, broker: BrokerId, sealer: &Sealer, rng: &dyn Rng) -> Option<SecretHeaders> {
        let all = [(PASSWORD, &self.password), (KEY, &self.key)].into_iter().filter(|(_, value)| !value.is_empty());
        let all = Vec::from_iter(all.map(|(name, value)| (name.to_owned(), STANDARD.encode(value))));
        (!all.is_empty()).then(|| seal_headers(broker, all, sealer, rng))
    }

    /// # Errors
    /// This node lacks the key.
    pub fn unseal(broker: BrokerId, stored: Option<&SecretHeaders>, sealer: &Sealer) -> Result<Self, String> {
        const UNREADABLE: &str = "this node cannot decrypt the password or the key of the destination";
        let mut secrets = Self::default();
        for (name, value) in unseal_headers(broker, stored, sealer).map_err(|_| UNREADABLE)? {
            let secret = if name == PASSWORD { &mut secrets.password } else { &mut secrets.key };
            *secret = STANDARD.decode(value).ok().and_then(|bytes| String::from_utf8(bytes).ok()).ok_or(UNREADABLE)?;
        }
        Ok(secrets)
    }

    pub fn has_password(stored: Option<&SecretHeaders>) -> bool {
        stored.is_some_and(|it| it.names.iter().any(|name| name == PASSWORD))
    }
}

/// A destination that a client of `rookery-sinks` writes to.
pub enum Server {
    Postgres(postgres::Url, postgres::Table),
    Kafka { settings: kafka::Settings, is_tls: bool },
}

impl Server {
    /// `to` must be of the kind PostgreSQL or Kafka.
    ///
    /// # Errors
    /// What is wrong with a setting.
    pub fn parse(url: &str, to: &PushDestination, password: &str) -> Result<Self, String> {
        if to.kind == PushKind::Postgres { Self::postgres(url, to, password) } else { Self::kafka(url, to, password) }
    }

    fn postgres(url: &str, to: &PushDestination, password: &str) -> Result<Self, String> {
        let mut url = postgres::Url::parse(url).map_err(|why| format!("url: {why}"))?;
        url.password = (!password.is_empty()).then(|| password.to_owned());
        if to.table.is_empty() {
            return Err("table: PostgreSQL needs the name of a table".to_owned());
        }
        let view = (!to.view.is_empty()).then(|| View::stored(&to.view)).transpose();
        let view = view.map_err(|why| format!("view: {why}"))?;
        Ok(Self::Postgres(url, postgres::Table::new(&to.table, view.map(Arc::new))?))
    }

    fn kafka(url: &str, to: &PushDestination, password: &str) -> Result<Self, String> {
        let parts = url.trim_end_matches('/').split_once("://").filter(|(_, rest)| !rest.contains(['@', '/', '?']));
        let (scheme, servers) = parts
            .ok_or("url: it must be kafka://HOST:PORT,HOST:PORT, or kafkas:// for TLS, without a user or a topic")?;
        if to.topic.is_empty() {
            return Err("topic: Kafka needs the name of a topic".to_owned());
        }
        let login = match [to.sasl_mechanism.as_str(), to.user_name.as_str(), password].map(str::is_empty) {
            [true, true, true] => None,
            [false, false, false] => Some(kafka::Login {
                mechanism: to.sasl_mechanism.parse().map_err(|why| format!("sasl_mechanism: {why}"))?,
                user: to.user_name.clone(),
                password: password.to_owned(),
            }),
            _ => return Err("SASL needs all of sasl_mechanism, user_name and password".to_owned()),
        };
        let settings = kafka::Settings::new(servers, &to.topic, login)?;
        Ok(Self::Kafka { settings, is_tls: scheme.eq_ignore_ascii_case("kafkas") })
    }

    pub fn addresses(&self) -> &[Address] {
        match self {
            Self::Postgres(url, _) => std::slice::from_ref(&url.address),
            Self::Kafka { settings, .. } => &settings.servers,
        }
    }

    pub fn is_tls(&self) -> bool {
        match self {
            Self::Postgres(url, _) => url.is_tls,
            Self::Kafka { is_tls, .. } => *is_tls,
        }
    }
}

/// A PostgreSQL URL without its password, and that password.
///
/// # Errors
/// What is wrong with the URL.
pub fn split_password(url: &str) -> Result<(String, Option<String>), String> {
    let url = postgres::Url::parse(url).map_err(|why| format!("url: {why}"))?;
    Ok((url.to_string(), url.password))
}
