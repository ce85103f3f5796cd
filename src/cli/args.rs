//! Arguments that the commands of several resources have.

use std::net::IpAddr;

use clap::Args;
use rookery_edge::auth::Lifetime;

use super::Failure;
use super::connect::read_file;

/// A broker and its namespace.
#[derive(Clone, Debug, Args)]
pub struct WhichBroker {
    /// Name or ID of the broker.
    pub name: String,
    /// Name or ID of its namespace. May be left out if the context has one, or if there is only one.
    #[arg(long, visible_alias = "ns")]
    pub namespace: String,
}

/// The broker that something belongs to.
#[derive(Clone, Debug, Args)]
pub struct Of {
    /// Name or ID of the broker.
    #[arg(long)]
    pub broker: String,
    /// Name or ID of the broker's namespace. May be left out if the context has one, or if there is only one.
    #[arg(long, visible_alias = "ns")]
    pub namespace: String,
}

/// Under which condition something is changed or deleted.
#[derive(Clone, Debug, Args)]
pub struct Condition {
    /// Apply the change only if the resource's `modified_on` still has this value.
    #[arg(long, value_name = "TIME", default_value = "", hide_default_value = true)]
    pub unchanged_since: String,
}

/// Headers for the requests to a URL.
#[derive(Clone, Debug, Default, Args)]
pub struct HeaderFlags {
    /// A header for the requests to the URL, such as 'Authorization: Bearer TOKEN'; may be repeated. @FILE reads one from
    /// each line. They are stored encrypted, and replace the earlier ones; `none` removes those.
    #[arg(long, value_name = "HEADER")]
    header: Vec<String>,
}

impl HeaderFlags {
    /// The texts for the API.
    pub fn lines(self) -> Result<Vec<String>, Failure> {
        let mut lines = Vec::new();
        for given in self.header {
            match given.strip_prefix('@') {
                Some(file) => lines
                    .extend(read_file(file.as_ref())?.lines().filter(|it| !it.trim().is_empty()).map(str::to_owned)),
                None => lines.push(given),
            }
        }
        Ok(lines)
    }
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
