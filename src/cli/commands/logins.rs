//! `rookery broker login`.

use std::path::Path;

use clap::Args;
use rookery_proto::admin::logins_client::LoginsClient;
use rookery_proto::admin::{DescribeLoginRequest, Login, RemoveLoginRequest, SetLoginRequest};

use crate::cli::Failure;
use crate::cli::args::{HeaderFlags, WhichBroker};
use crate::cli::connect::{Api, call, read_file, request_id};
use crate::cli::output;

/// Where clients can log in besides the cluster.
#[derive(Debug, Args)]
pub struct LoginRules {
    /// HTTP authentication: call your server at this URL whenever a client connects.
    #[arg(long, value_name = "URL", conflicts_with_all = ["keys", "issuer", "audience", "client_id_claim", "topics_claim"])]
    ask: Option<String>,
    #[command(flatten)]
    headers: HeaderFlags,
    /// JWT authentication: accept tokens signed by a key of this JSON Web Key Set (JWKS), a URL or a file.
    #[arg(long, value_name = "URL|FILE")]
    keys: Option<String>,
    /// The issuer (`iss`) that tokens must have; may be repeated. With the URL of a key set, this or --audience is needed.
    #[arg(long, value_name = "TEXT", requires = "keys")]
    issuer: Vec<String>,
    /// What the audience (`aud`) of tokens must contain.
    #[arg(long, value_name = "TEXT", requires = "keys")]
    audience: Option<String>,
    /// The claim that is the client ID [sub]. Empty: clients choose their client IDs.
    #[arg(long, value_name = "CLAIM", requires = "keys")]
    client_id_claim: Option<String>,
    /// The claim with the topics that a token allows [topicAcl].
    #[arg(long, value_name = "CLAIM", requires = "keys")]
    topics_claim: Option<String>,
    /// A topic filter to publish to, if the token or the response has no topics; may be repeated. It may contain
    /// `${clientid}`, `${username}`, `${sub}` and `${claim.NAME}`. If neither --publish nor --subscribe is given, all
    /// topics are allowed.
    #[arg(long, value_name = "FILTER")]
    publish: Vec<String>,
    /// A topic filter to subscribe to, with the same rules as --publish.
    #[arg(long, value_name = "FILTER")]
    subscribe: Vec<String>,
    /// Let clients choose their IDs. A client is then authenticated as a name: the claim of --client-id-claim, or the user name.
    #[arg(long)]
    any_client_id: bool,
    /// Turn external authentication off, and close the connections that used it.
    #[arg(long, conflicts_with_all = ["ask", "keys", "publish", "subscribe", "any_client_id"])]
    off: bool,
}

pub fn run(api: &Api, which: WhichBroker, rules: LoginRules) -> Result<(), Failure> {
    let WhichBroker { name: broker, namespace } = which;
    let LoginRules {
        ask,
        headers,
        keys,
        issuer,
        audience,
        client_id_claim,
        topics_claim,
        publish,
        subscribe,
        any_client_id,
        off,
    } = rules;
    let headers = headers.lines()?;
    if !headers.is_empty() && ask.is_none() {
        return Err(Failure::usage("--header needs --ask"));
    }
    let found = if off {
        let message = RemoveLoginRequest { namespace, broker, request_id: request_id() };
        call!(api, LoginsClient.remove(message))?
    } else if ask.is_none() && keys.is_none() {
        if !publish.is_empty() || !subscribe.is_empty() || any_client_id {
            return Err(Failure::usage("--any-client-id, --publish and --subscribe need --ask or --keys"));
        }
        let message = DescribeLoginRequest { namespace, broker };
        call!(api, LoginsClient.describe(message))?
    } else {
        let is_url = |text: &str| text.starts_with("https://") || text.starts_with("http://");
        let (keys_url, keys) = match keys {
            Some(url) if is_url(&url) => (url, String::new()),
            Some(file) => (String::new(), read_file(Path::new(&file))?),
            None => Default::default(),
        };
        let message = SetLoginRequest {
            namespace,
            broker,
            url: ask.unwrap_or_default(),
            headers,
            keys_url,
            keys,
            issuer: issuer.first().cloned().unwrap_or_default(),
            other_issuers: issuer.into_iter().skip(1).collect(),
            audience: audience.unwrap_or_default(),
            client_id_claim,
            topics_claim: topics_claim.unwrap_or_default(),
            publish,
            subscribe,
            any_client_id,
            request_id: request_id(),
        };
        call!(api, LoginsClient.set(message))?
    };
    show(api, found);
    Ok(())
}

fn show(api: &Api, login: Login) {
    if login == Login::default() && api.output == output::Output::Table {
        return output::done(api.output, "clients log in only with what the cluster issued");
    }
    output::describe(api.output, &login);
}
