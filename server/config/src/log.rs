//! Section `log`.

mod aliases;

use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::LevelFilter;

use super::defaults::FIELDS;
use super::error::ConfigError;
use super::values::Values;

/// The crates whose code writes log lines in a node: Rookery's own and libraries.
const CRATES: &[&str] = &[
    "rookery",
    "rookery_admin",
    "rookery_base",
    "rookery_broker",
    "rookery_cluster",
    "rookery_config",
    "rookery_delivery",
    "rookery_edge",
    "rookery_hubs",
    "rookery_ingest",
    "rookery_metadata",
    "rookery_net",
    "rookery_node",
    "rookery_raft",
    "rookery_shard",
    "rookery_storage",
    "rookery_telemetry",
    "axum",
    "foca",
    "h2",
    "hyper",
    "hyper_util",
    "mio",
    "openraft",
    "reqwest",
    "rustls",
    "sled",
    "tokio",
    "tokio_util",
    "tonic",
    "tower",
    "tungstenite",
];

/// The log, on standard error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogConfig {
    /// `log.level` as directives of `tracing_subscriber::EnvFilter`, without those in `misread`. Not empty.
    pub level: String,
    /// Parts of `log.level` that are neither a level nor the name of a known crate. Such a part could silence the whole
    /// log.
    pub misread: Vec<String>,
    /// `log.format`.
    pub format: LogFormat,
}

/// How a line of the log looks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogFormat {
    /// For people.
    Text,
    /// One object a line.
    Json,
}

impl LogConfig {
    pub(super) fn from_values(values: &Values) -> Result<Self, ConfigError> {
        let given = values.text("log.level");
        // Directives about spans may contain commas, so they are not split.
        let simple = !given.contains('[');
        let parts: Vec<&str> = match simple {
            true => given.split(',').map(str::trim).filter(|part| !part.is_empty()).collect(),
            false => vec![given],
        };
        EnvFilter::try_new(parts.join(",")).map_err(|error| values.refuse("log.level", error.to_string()))?;
        let format = if values.text("log.format") == "json" { LogFormat::Json } else { LogFormat::Text };
        let (good, misread): (Vec<&str>, Vec<&str>) =
            parts.into_iter().partition(|part| !simple || means_something(part));
        let level = if good.is_empty() { default_level().to_owned() } else { good.join(",") };
        let level = aliases::expand(&level);
        Ok(Self { level, misread: misread.into_iter().map(str::to_owned).collect(), format })
    }

    /// What is wrong with `log.level`, if anything. The log ignores the wrong parts.
    pub fn mistake(&self) -> Option<String> {
        let parts: Vec<String> = self.misread.iter().map(|part| format!("{part:?}")).collect();
        let what = "use error, warn, info, debug, trace or off, or MODULE=LEVEL";
        (!parts.is_empty()).then(|| format!("log.level: {} is not a level: {what}", parts.join(", ")))
    }
}

fn default_level() -> &'static str {
    FIELDS.iter().find(|field| field.key == "log.level").map_or("info", |field| field.default)
}

/// Whether `part` is a level, or names a known crate or the beginning of one.
fn means_something(part: &str) -> bool {
    let target = part.split('=').next().unwrap_or_default();
    let name = target.split("::").next().unwrap_or_default();
    part.parse::<LevelFilter>().is_ok() || CRATES.iter().any(|known| known.starts_with(name))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Config, Flags};

    fn log(level: &str) -> LogConfig {
        let set = [("ROOKERY_LOG_LEVEL".into(), level.into())];
        Config::load(None, set, &Flags::default()).unwrap().log
    }

    #[test]
    fn modules_of_the_workers_keep_their_released_names() {
        let level = log("rookery::broker::worker=debug,rookery::mqtt=trace").level;
        assert!(
            level.contains("rookery_broker::worker=debug") && level.contains("rookery_broker::mqtt=trace"),
            "{level}"
        );
    }

    #[test]
    fn a_mistyped_level_does_not_silence_the_log() {
        for good in
            ["info", "INFO", "off", "info,openraft=warn", "rookery_net::dial=debug", "openraft", "[run{a}]=info"]
        {
            assert_eq!((log(good).level.as_str(), log(good).misread.len()), (good, 0));
        }
        assert_eq!(log("info, openraft=warn").level, "info,openraft=warn");
        for (level, left, misread) in [
            ("inof", "rookery=info", "inof"),
            ("warning", "rookery=info", "warning"),
            ("warn, rokery=debug", "warn", "rokery=debug"),
        ] {
            let log = log(level);
            assert_eq!((log.level.as_str(), log.misread.as_slice()), (left, &[misread.to_owned()][..]));
            assert!(log.mistake().unwrap().contains(misread));
        }
    }
}
