//! The commands of `rookery broker` that are about credentials.

mod csv;
mod issue;
mod ledger;
mod stored;

use std::path::PathBuf;

use clap::{Args, Subcommand};
use rookery_base::plain::plain;
use rookery_edge::auth::Lifetime;
use rookery_proto::admin::brokers_client::BrokersClient;
use rookery_proto::admin::{
    IssueReply, IssueRequest, RevokeReply, RevokeRequest, ShowRevocationsRequest, UnrevokeRequest,
};
use serde_json::Value;

use self::issue::Job;
use crate::cli::Failure;
use crate::cli::args::{WhichBroker, seconds};
use crate::cli::connect::{Api, call, read_file, request_id};
use crate::cli::output::{self, Output};
use crate::cli::pages::{Paging, read_pages};

/// The credentials to revoke, or whose revocation to withdraw.
#[derive(Clone, Debug, Args)]
#[group(required = true, multiple = true)]
pub struct Named {
    /// The ID of a credential (its claim `jti`), the token itself, or a client ID, which means every credential issued
    /// for it so far.
    #[arg(value_name = "CREDENTIAL")]
    credentials: Vec<String>,
    /// The same as CREDENTIAL; may be repeated.
    #[arg(long, value_name = "CREDENTIAL")]
    jti: Vec<String>,
}

impl Named {
    fn all(self) -> Vec<String> {
        self.credentials.into_iter().chain(self.jti).map(|text| text.trim().to_owned()).collect()
    }
}

#[derive(Debug, Subcommand)]
pub enum CredentialCommand {
    /// Issue credentials for clients. They are shown only once.
    Issue {
        #[command(flatten)]
        which: WhichBroker,
        /// How many credentials with generated client IDs.
        #[arg(long, short, default_value_t = 1, conflicts_with = "client_id")]
        number: u32,
        /// A client ID to issue a credential for; may be repeated.
        #[arg(long, value_name = "ID")]
        client_id: Vec<String>,
        /// Make each credential valid for any client ID. --client-id then gives it a name, for `${username}` and `revoke`.
        #[arg(long)]
        any_client_id: bool,
        /// Like --any-client-id, but only for client IDs with this prefix.
        #[arg(long, value_name = "PREFIX", value_parser = clap::builder::NonEmptyStringValueParser::new())]
        client_id_prefix: Option<String>,
        /// How long they are valid: 90s, 15m, 48h, 30d, 1w. A shorter limit of the broker wins. -1: no expiry, whatever
        /// the broker's limit is.
        #[arg(long, visible_alias = "exp", value_name = "DURATION", allow_hyphen_values = true)]
        expiration: Option<Lifetime>,
        /// A topic filter that they may publish to; may be repeated. `${clientid}` stands for the client ID. If neither
        /// --publish nor --subscribe is given, all topics are allowed.
        #[arg(long, value_name = "FILTER")]
        publish: Vec<String>,
        /// A topic filter that they may subscribe to; may be repeated.
        #[arg(long, value_name = "FILTER")]
        subscribe: Vec<String>,
        /// With --output json: print a list with IDs and expiry instead of a map from client ID to token.
        #[arg(long)]
        details: bool,
        /// A TOKEN has about 300 characters. A PASSWORD has 26, for devices that cannot hold a token. MTLS: a certificate
        /// with its private key. Default: a token, or a certificate if the broker accepts only certificates.
        #[arg(long = "type", value_parser = ["TOKEN", "PASSWORD", "MTLS"], ignore_case = true)]
        kind: Option<String>,
        /// For a certificate: a PEM file with a signing request, whose key it is for. Its client needs --client-id.
        #[arg(long, value_name = "FILE", requires = "client_id")]
        csr: Option<PathBuf>,
        /// A CSV file with client IDs to issue credentials for. If it has several columns, the first line must name one
        /// `client_id`.
        #[arg(long, value_name = "FILE", conflicts_with_all = ["number", "client_id"])]
        csv_in: Option<PathBuf>,
        /// Write the credentials to this new CSV file instead of showing them. If the command is interrupted, run it again:
        /// it continues where it stopped.
        #[arg(long, value_name = "FILE")]
        csv_out: Option<PathBuf>,
    },
    /// Revoke credentials: no node accepts them any more, and connections that use them are closed.
    ///
    /// This does not reach clients with a token of a hub: see `rookery hub key regenerate`.
    Revoke {
        #[command(flatten)]
        which: WhichBroker,
        #[command(flatten)]
        credentials: Named,
    },
    /// Withdraw revocations.
    Unrevoke {
        #[command(flatten)]
        which: WhichBroker,
        #[command(flatten)]
        credentials: Named,
    },
    /// List revoked credentials.
    ShowRevocations {
        #[command(flatten)]
        which: WhichBroker,
        #[command(flatten)]
        paging: Paging,
    },
    /// List the passwords that were issued, without their text. Tokens are not stored, so they are not listed.
    ShowCredentials {
        #[command(flatten)]
        which: WhichBroker,
        /// Only those of this client.
        #[arg(long, value_name = "ID")]
        client_id: Option<String>,
        #[command(flatten)]
        selection: stored::Selection,
        #[command(flatten)]
        paging: Paging,
    },
    /// Delete passwords permanently: no node accepts them any more, and connections that use them are closed.
    DeleteCredentials {
        #[command(flatten)]
        which: WhichBroker,
        #[command(flatten)]
        credentials: stored::Doomed,
    },
}

pub fn run(api: &Api, command: CredentialCommand) -> Result<(), Failure> {
    match command {
        CredentialCommand::Issue {
            which: WhichBroker { name, namespace },
            number,
            client_id,
            any_client_id,
            client_id_prefix,
            expiration,
            publish,
            subscribe,
            details,
            kind,
            csr,
            csv_in,
            csv_out,
        } => {
            let csr = csr.map(|file| read_file(&file)).transpose()?.unwrap_or_default();
            let request = IssueRequest {
                namespace,
                broker: name,
                expiration: seconds(expiration),
                publish,
                subscribe,
                r#type: kind.unwrap_or_default().to_ascii_uppercase(),
                csr,
                any_client_id,
                client_id_prefix: client_id_prefix.unwrap_or_default(),
                ..IssueRequest::default()
            };
            let number = number as usize;
            issue::run(api, Job { request, number, client_ids: client_id, csv_in, csv_out, details })?;
        }
        CredentialCommand::Revoke { which: WhichBroker { name, namespace }, credentials } => {
            let jtis = credentials.all();
            let message = RevokeRequest { namespace, broker: name, jtis: jtis.clone(), request_id: request_id() };
            let reply = call!(api, BrokersClient.revoke(message))?;
            match api.output {
                Output::Json => output::json(&reply),
                Output::Table => output::print(&lines(&jtis, |named| revoked(named, &reply))),
            }
            if api.output == Output::Table && !reply.notice.is_empty() {
                output::print(&plain(&reply.notice));
            }
        }
        CredentialCommand::Unrevoke { which: WhichBroker { name, namespace }, credentials } => {
            let jtis = credentials.all();
            let message = UnrevokeRequest { namespace, broker: name, jtis: jtis.clone(), request_id: request_id() };
            let reply = call!(api, BrokersClient.unrevoke(message))?;
            let line = |named: &str| match reply.not_revoked.iter().any(|not| not == named) {
                true => format!("was not revoked: {}", short(named)),
                false => format!("no longer revoked: {}", short(named)),
            };
            match api.output {
                Output::Json => output::json(&reply),
                Output::Table => output::print(&lines(&jtis, line)),
            }
        }
        CredentialCommand::ShowRevocations { which: WhichBroker { name, namespace }, paging } => {
            let message = ShowRevocationsRequest { namespace, broker: name, ..<_>::default() };
            let all = read_pages!(api, paging, BrokersClient.show_revocations(message).revocations)?;
            output::list(api.output, &["jti", "client_id", "revoked_on"], &all);
        }
        CredentialCommand::ShowCredentials { which, client_id, selection, paging } => {
            stored::show(api, which, client_id, selection, &paging)?
        }
        CredentialCommand::DeleteCredentials { which, credentials } => stored::delete(api, which, credentials)?,
    }
    Ok(())
}

/// Says what was revoked for one argument.
fn revoked(named: &str, reply: &RevokeReply) -> String {
    let (shown, has) = (short(named), |list: &[String]| list.iter().any(|id| id == named));
    let typing = "nothing was revoked: check the spelling";
    match (has(&reply.client_ids), has(&reply.older_ids)) {
        (false, false) => format!("revoked: {shown}"),
        (true, false) => {
            format!("revoked: every credential issued so far for client ID {shown}. If no client has this ID, {typing}")
        }
        (true, true) => format!(
            "revoked: every credential issued so far for client ID {shown}, and the credential {shown} if an earlier release \
             issued it. If there is neither, {typing}"
        ),
        (false, true) => format!(
            "revoked: the credential {shown}, if an earlier release issued it. If {shown} is a client ID, revoke it again once \
             every node runs this release"
        ),
    }
}

/// Shortens long texts, so that a token is not printed in full.
fn short(named: &str) -> String {
    let most = 64;
    if named.chars().count() <= most {
        plain(named).into_owned()
    } else {
        named.chars().take(16).chain("...".chars()).collect()
    }
}

fn lines(named: &[String], line: impl Fn(&str) -> String) -> String {
    named.iter().map(|named| line(named)).collect::<Vec<_>>().join("\n")
}

/// In JSON: a map from client ID to token, for scripts and `rookery bench`. For people: a table with IDs, in order.
pub fn show_credentials(output: Output, details: bool, issued: &IssueReply) {
    match output {
        Output::Json if !details => {
            // A JSON map of the library would sort the clients. They must stay in the order of the request.
            let quoted = |text: &String| Value::String(text.clone()).to_string();
            let pairs = issued.credentials.iter().map(|c| format!("  {}: {}", quoted(&c.client_id), quoted(&c.token)));
            output::print(&format!("{{\n{}\n}}", pairs.collect::<Vec<_>>().join(",\n")));
        }
        // PEM readers take certificate and key from the same file, and skip any text outside the PEM blocks.
        Output::Table if issued.credentials.iter().any(|c| c.token.starts_with("-----BEGIN")) => {
            for c in &issued.credentials {
                let until = c.expires_on.as_ref().map_or("no expiry".to_owned(), |on| format!("until {on}"));
                output::print(&format!("# client ID {}, credential {}, {until}", plain(&c.client_id), c.jti));
                output::print(c.token.trim_end());
            }
        }
        _ => output::list(output, &["client_id", "jti", "expires_on", "token"], &issued.credentials),
    }
}
