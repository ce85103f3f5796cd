//! The commands of `rookery broker` that are about credentials.

use rookery_proto::admin::brokers_client::BrokersClient;
use rookery_proto::admin::{
    IssueReply, IssueRequest, Revocation, RevokeReply, RevokeRequest, ShowRevocationsRequest, UnrevokeRequest,
};
use serde_json::{Map, Value, json};

use super::issue::{self, Job};
use super::{BrokerCommand, Which, seconds, stored};
use crate::cli::Failure;
use crate::cli::connect::{Api, read_file, request_id};
use crate::cli::output::{self, Output};
use crate::cli::pages::read_pages;
use crate::plain::plain;

pub(super) fn run(api: &Api, command: BrokerCommand) -> Result<(), Failure> {
    match command {
        BrokerCommand::Issue {
            which: Which { name, namespace },
            number,
            client_id,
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
                ..IssueRequest::default()
            };
            let number = number as usize;
            issue::run(api, Job { request, number, client_ids: client_id, csv_in, csv_out, details })?;
        }
        BrokerCommand::Revoke { which: Which { name, namespace }, credentials } => {
            let jtis = credentials.all();
            let message = RevokeRequest { namespace, broker: name, jtis: jtis.clone(), request_id: request_id() };
            let reply = api.call(|via| {
                let message = message.clone();
                async move { BrokersClient::new(via).revoke(message).await }
            })?;
            match api.output {
                Output::Json => output::json(&json!({"client_ids": reply.client_ids, "older_ids": reply.older_ids})),
                Output::Table => output::print(&lines(&jtis, |named| revoked(named, &reply))),
            }
        }
        BrokerCommand::Unrevoke { which: Which { name, namespace }, credentials } => {
            let jtis = credentials.all();
            let message = UnrevokeRequest { namespace, broker: name, jtis: jtis.clone(), request_id: request_id() };
            let reply = api.call(|via| {
                let message = message.clone();
                async move { BrokersClient::new(via).unrevoke(message).await }
            })?;
            let line = |named: &str| match reply.not_revoked.iter().any(|not| not == named) {
                true => format!("was not revoked: {}", short(named)),
                false => format!("no longer revoked: {}", short(named)),
            };
            match api.output {
                Output::Json => output::json(&json!({"not_revoked": reply.not_revoked})),
                Output::Table => output::print(&lines(&jtis, line)),
            }
        }
        BrokerCommand::ShowRevocations { which: Which { name, namespace }, paging } => {
            let message = ShowRevocationsRequest { namespace, broker: name, ..<_>::default() };
            let all = read_pages!(api, paging, BrokersClient.show_revocations(message).revocations)?;
            let object = |r: &Revocation| {
                let client = (!r.client_id.is_empty()).then_some(&r.client_id);
                json!({"jti": r.jti, "client_id": client, "revoked_on": r.revoked_on})
            };
            let objects: Vec<Value> = all.iter().map(object).collect();
            output::list(api.output, &["jti", "client_id", "revoked_on"], &objects);
        }
        BrokerCommand::ShowCredentials { which, client_id, paging } => stored::show(api, which, client_id, &paging)?,
        BrokerCommand::DeleteCredentials { which, credentials } => stored::delete(api, which, credentials)?,
        _ => {}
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
pub(super) fn show_credentials(output: Output, details: bool, issued: &IssueReply) {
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
                let until = c.expires_on.as_ref().map_or("without an end".to_owned(), |on| format!("until {on}"));
                output::print(&format!("# client ID {}, credential {}, {until}", plain(&c.client_id), c.jti));
                output::print(c.token.trim_end());
            }
        }
        _ => {
            let object = |c: &rookery_proto::admin::Credential| {
                let fields = [("client_id", &c.client_id), ("jti", &c.jti), ("token", &c.token)];
                let mut map: Map<_, _> =
                    fields.into_iter().map(|(key, text)| (key.to_owned(), Value::from(text.as_str()))).collect();
                map.insert("expires_on".to_owned(), c.expires_on.clone().into());
                Value::Object(map)
            };
            let objects: Vec<Value> = issued.credentials.iter().map(object).collect();
            output::list(output, &["client_id", "jti", "expires_on", "token"], &objects);
        }
    }
}
