//! Arguments that the commands of several resources have.

use std::net::IpAddr;

use clap::Args;

use crate::auth::Lifetime;

/// A broker and its namespace.
#[derive(Clone, Debug, Args)]
pub struct WhichBroker {
    /// Name or ID of the broker.
    pub name: String,
    /// Name or ID of its namespace.
    #[arg(long, visible_alias = "ns")]
    pub namespace: String,
}

/// The broker that something belongs to.
#[derive(Clone, Debug, Args)]
pub struct Of {
    /// Name or ID of the broker.
    #[arg(long)]
    pub broker: String,
    /// Name or ID of the broker's namespace.
    #[arg(long, visible_alias = "ns")]
    pub namespace: String,
}

/// Under which condition something is changed or deleted.
#[derive(Clone, Debug, Args)]
pub struct Condition {
    /// Only if nobody has changed it since: its `modified_on` as you read it.
    #[arg(long, value_name = "TIME", default_value = "", hide_default_value = true)]
    pub unchanged_since: String,
}

/// The number that the API expects: -1 means never.
pub fn seconds(lifetime: Option<Lifetime>) -> Option<i64> {
    lifetime.map(|lifetime| match lifetime {
        Lifetime::Never => -1,
        Lifetime::Seconds(seconds) => i64::try_from(seconds).unwrap_or(i64::MAX),
    })
}

/// Adds `port` to an address without a port.
pub fn with_port(at: &str, port: u16) -> String {
    let at = at.trim();
    match at.parse::<IpAddr>() {
        Ok(IpAddr::V6(ip)) => format!("[{ip}]:{port}"),
        _ if at.ends_with(']') || !at.contains(':') => format!("{at}:{port}"),
        _ => at.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_found_without_its_port() {
        let full = ["10.0.0.1", "a.example.com", "::1", "[::1]", "b:1", "[::1]:2", " c "].map(|at| with_port(at, 7946));
        let expected = ["10.0.0.1:7946", "a.example.com:7946", "[::1]:7946", "[::1]:7946", "b:1", "[::1]:2", "c:7946"];
        assert_eq!(full, expected);
    }
}
