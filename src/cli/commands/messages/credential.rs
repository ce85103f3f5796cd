//! The identity of an MQTT client on the command line.

use std::path::PathBuf;

use clap::Args;
use rookery_edge::client::Options;
use serde_json::Value;

use crate::cli::Failure;
use crate::cli::connect::read_file;

#[derive(Debug, Default, PartialEq, Args)]
#[command(next_help_heading = "MQTT client")]
pub(super) struct Credential {
    /// Client ID. Default: the one in the token.
    #[arg(long, value_name = "ID")]
    client_id: Option<String>,
    /// The client's token. It is sent as the password. [env: ROOKERY_TOKEN]
    #[arg(long, conflicts_with = "password")]
    token: Option<String>,
    /// A file with the client's token or password, or with what `rookery broker issue` has printed.
    #[arg(long, visible_alias = "password-file", value_name = "FILE", conflicts_with_all = ["token", "password"])]
    token_file: Option<PathBuf>,
    /// User name.
    #[arg(long)]
    user: Option<String>,
    /// The user's password. Prefer a file: other users can see a process's arguments.
    #[arg(long)]
    password: Option<String>,
    /// PEM file with the client's certificate.
    #[arg(long, value_name = "FILE")]
    cert: Option<PathBuf>,
    /// PEM file with its private key. Default: the file of --cert.
    #[arg(long, value_name = "FILE", requires = "cert")]
    key: Option<PathBuf>,
}

impl Credential {
    /// Reads the files, and gives `options` what the flags say.
    pub(super) fn apply(&self, options: &mut Options) -> Result<(), Failure> {
        (options.client_id, options.user_name) = (self.client_id.clone().unwrap_or_default(), self.user.clone());
        options.password = self.token.as_ref().map(|token| token.trim().to_owned()).or_else(|| self.password.clone());
        if let Some(file) = &self.token_file {
            let found = in_file(&read_file(file)?, &options.client_id);
            let (client, secret) = found.map_err(|why| Failure::usage(format!("{}: {why}", file.display())))?;
            (options.client_id, options.password) = (client, Some(secret));
        }
        if let Some(cert) = &self.cert {
            if !options.url.scheme.is_tls() {
                return Err(Failure::usage("--cert needs TLS").hint("write mqtts:// or wss://"));
            }
            options.identity = Some((read_file(cert)?, read_file(self.key.as_ref().unwrap_or(cert))?));
        }
        Ok(())
    }
}

/// The client ID and the secret in the text of a file. `wanted` is the client ID that the user has named, or empty.
fn in_file(text: &str, wanted: &str) -> Result<(String, String), String> {
    if text.contains("-----BEGIN") {
        return Err("this is a certificate: name it with --cert".into());
    }
    let mut all = issued(text).unwrap_or_else(|| vec![(wanted.to_owned(), text.to_owned())]);
    let count = all.len();
    all.retain(|(client, _)| count == 1 || client == wanted);
    match all.pop() {
        Some((client, secret)) => Ok((if wanted.is_empty() { client } else { wanted.to_owned() }, secret)),
        None if wanted.is_empty() => Err(format!("it has {count} credentials: choose one with --client-id")),
        None => Err(format!("it has no credential for client ID {wanted:?}")),
    }
}

/// The client IDs and secrets, if `broker issue` has printed the text: as a table, or as either form of JSON.
fn issued(text: &str) -> Option<Vec<(String, String)>> {
    let pair = |client: &str, secret: &str| Some((client.to_owned(), secret.to_owned()));
    match serde_json::from_str(text) {
        Ok(Value::Object(all)) => all.iter().map(|(client, secret)| pair(client, secret.as_str()?)).collect(),
        Ok(Value::Array(all)) => all.iter().map(|it| pair(it["client_id"].as_str()?, it["token"].as_str()?)).collect(),
        _ => {
            let rows = text.strip_prefix("CLIENT ID  ")?.lines().skip(1);
            rows.map(|row| pair(row.split_once("  ")?.0, row.split_whitespace().last()?)).collect()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_has_a_secret_or_what_issue_has_printed() {
        let table =
            "CLIENT ID  JTI  EXPIRES ON  TOKEN\r\npump 1     01   -           s1\r\nb          02   -           s2";
        for (text, wanted) in [
            ("s1", "pump 1"),
            (table, "pump 1"),
            (r#"{"pump 1": "s1"}"#, ""),
            (r#"[{"client_id": "pump 1", "token": "s1"}]"#, ""),
        ] {
            assert_eq!(in_file(text, wanted), Ok(("pump 1".into(), "s1".into())), "{text}");
        }
        assert_eq!(in_file(table, "").unwrap_err(), "it has 2 credentials: choose one with --client-id");
        assert_eq!(in_file(table, "c").unwrap_err(), r#"it has no credential for client ID "c""#);
    }
}
