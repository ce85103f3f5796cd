//! Finds the administration API and the API token: from flags, from the environment, from a context, or from the folder
//! of `rookery dev`.

pub(super) mod errors;
mod foreign;

use std::cell::Cell;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use clap::Args;
use futures_util::future::LocalBoxFuture;
use futures_util::{FutureExt as _, TryFutureExt as _};
use rookery_base::clock::{Clock as _, SystemClock};
use rookery_base::rng::{Rng as _, SystemRng};
use rookery_edge::client::{read_text, system_authorities};
use rookery_node::lifecycle::owner;
use tokio::runtime::Builder;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint};
use tonic::{Code, Request, Response, Status};

use self::errors::{cause, failure, is_broken, is_lasting, may_retry, unreachable};
use self::foreign::foreign;
use super::Failure;
use super::context::{self, Context};
use super::output::Output;
use crate::dev::DevInfo;

/// Time limit for a TCP connection with TLS.
const CONNECT: Duration = Duration::from_secs(3);
/// Time limit for a call. The server gives up earlier: after 5 s on a write, and after 10 s on nodes that do not apply
/// a change.
const CALL: Duration = Duration::from_secs(20);
/// How often a call is repeated while the cluster elects a leader.
const RETRIES: u32 = 5;
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// The address of the API and the caller's token. A flag must override all environment variables, so clap does not read
/// the variables.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct ApiOptions {
    /// The cluster: a name from `rookery context list`. Default: the one in use. [env: ROOKERY_CONTEXT]
    #[arg(long, value_name = "NAME", global = true, help_heading = "Server", conflicts_with_all = ["dev_dir", "data_dir"])]
    context: Option<String>,
    /// The address of the administration API: http://HOST:PORT, or https:// with TLS. Default: that of the context, or
    /// the nodes of `rookery dev`. [env: ROOKERY_ENDPOINT]
    #[arg(long, value_name = "URL", global = true, help_heading = "Server")]
    endpoint: Option<String>,
    /// The API token. Prefer a file: other users can see a process's arguments. [env: ROOKERY_API_TOKEN]
    #[arg(long, global = true, help_heading = "Server")]
    api_token: Option<String>,
    /// A file with the API token. [env: ROOKERY_API_TOKEN_FILE]
    #[arg(long, value_name = "FILE", global = true, help_heading = "Server")]
    api_token_file: Option<PathBuf>,
    /// For https://: a PEM file with the CA to trust, instead of the system's. [env: ROOKERY_CA]
    #[arg(long, value_name = "FILE", global = true, help_heading = "Server")]
    api_ca: Option<PathBuf>,
    /// Instead of an API token: the data directory of a node that runs on this machine. Whoever can read the directory can
    /// administer the cluster.
    #[arg(long, value_name = "DIR", global = true, help_heading = "Server")]
    data_dir: Option<PathBuf>,
    /// The directory of `rookery dev`. [default: rookery-data]
    #[arg(long, value_name = "DIR", global = true, help_heading = "Server")]
    pub(crate) dev_dir: Option<PathBuf>,
    /// Output format.
    #[arg(long, value_enum, default_value = "table", ignore_case = true, global = true)]
    pub(crate) output: Output,
    /// Which endpoint answered last. It is kept here too, because some commands make a new [`Api`] for each call.
    #[arg(skip)]
    answered: Arc<AtomicUsize>,
}

/// Reads a text file that the user named.
pub(crate) fn read_file(file: &Path) -> Result<String, Failure> {
    read_text(file).map_err(|problem| Failure::usage(format!("{}: {problem}", file.display())))
}

/// Reads an environment variable; `None` if it is empty.
pub(crate) fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().map(|text| text.trim().to_owned()).filter(|text| !text.is_empty())
}

/// The default folder of `rookery dev`.
pub(crate) const DEV_DIR: &str = "rookery-data";

/// The servers to try, and the API token.
#[derive(Debug, PartialEq, Eq)]
struct Target {
    endpoints: Vec<String>,
    token: Token,
    /// A file with the authority to trust.
    ca: Option<PathBuf>,
}

#[derive(Debug, PartialEq, Eq)]
enum Token {
    Text(String),
    File(PathBuf),
}

impl ApiOptions {
    /// The context, if the command may need one. A mistake in the file with the contexts must not disturb commands that
    /// are given everything.
    fn chosen_context(&self, env: impl Fn(&str) -> Option<String>) -> Result<Option<Context>, Failure> {
        let has_endpoint = self.endpoint.is_some() || env("ROOKERY_ENDPOINT").is_some();
        let by_flag = self.endpoint.is_some() || self.ignores_variables();
        if !by_flag && has_endpoint && env(context::VARIABLE).is_some() {
            return Err(Failure::usage("ROOKERY_ENDPOINT and ROOKERY_CONTEXT are both set, but only one can count")
                .hint("unset one of them, or choose with --endpoint or --context"));
        }
        let has_token = self.api_token.is_some()
            || self.api_token_file.is_some()
            || ["ROOKERY_API_TOKEN", "ROOKERY_API_TOKEN_FILE"].iter().any(|name| env(name).is_some());
        if self.dev_dir.is_some() || self.context.is_none() && has_endpoint && has_token {
            return Ok(None);
        }
        context::chosen(self.context.as_deref(), env)
    }

    /// Uses flags first, then the environment, then the context, then the folder of `rookery dev`. `--dev-dir` and
    /// `--context` count as flags, so they override the environment. The nodes of a context never get the token of the
    /// environment, which may belong to another cluster.
    fn target(
        &self,
        dev: Option<&DevInfo>,
        context: Option<&Context>,
        env: impl Fn(&str) -> Option<String>,
    ) -> Result<Target, Failure> {
        let env = |name: &str| if self.ignores_variables() { None } else { env(name) };
        let endpoint = self.endpoint.as_ref().map(|url| url.trim().to_owned()).or_else(|| env("ROOKERY_ENDPOINT"));
        let of_context = context.is_some() && endpoint.is_none();
        let env = |name: &str| if of_context { None } else { env(name) };
        let dev = dev.filter(|_| context.is_none() || endpoint.is_some());
        let endpoints = match (&endpoint, context, dev) {
            (Some(url), ..) => vec![url.clone()],
            (None, Some(context), _) => context.endpoints.clone(),
            (None, None, Some(dev)) => dev.nodes.iter().map(|node| format!("http://{}", node.grpc)).collect(),
            (None, None, None) => {
                let looked = self.dev_folder().join("dev.json");
                return Err(Failure::usage(format!("no server is given, and there is no {}", looked.display())).hint(
                    "on a node's machine, name its data directory with --data-dir DIR; elsewhere, set --endpoint or ROOKERY_ENDPOINT, add a cluster with `rookery context add`, or run this in the directory where `rookery dev` was started",
                ));
            }
        };
        // The token of a context may be sent only to its own nodes.
        let own = context.filter(|context| endpoint.as_ref().is_none_or(|url| context.endpoints.contains(url)));
        let kept = own.and_then(|context| {
            let file = || context.token_file.clone().map(Token::File);
            context.session.clone().or_else(|| context.token.clone()).map(Token::Text).or_else(file)
        });
        // The same is true of the token of `rookery dev`.
        let is_dev = |url: &String| is_node_of(dev, url);
        let from_dev = dev.filter(|_| endpoint.as_ref().is_none_or(is_dev)).map(|dev| dev.api_token_file.clone());
        let text = |text: &str| Token::Text(text.trim().to_owned());
        let token = self.api_token.as_deref().map(text).or_else(|| self.api_token_file.clone().map(Token::File));
        let token = token.or_else(|| env("ROOKERY_API_TOKEN").map(Token::Text));
        let token = token.or_else(|| env("ROOKERY_API_TOKEN_FILE").map(|file| Token::File(file.into())));
        let token = token.or(kept).or_else(|| from_dev.map(Token::File)).ok_or_else(|| {
            Failure::usage("no API token is given").hint(match of_context || self.ignores_variables() {
                true => "run `rookery login`, or name a file with --api-token-file: ROOKERY_API_TOKEN may belong to another cluster",
                false => "set ROOKERY_API_TOKEN, or name a file with --api-token-file; on a node's machine, --data-dir DIR needs none",
            })
        })?;
        let ca = self.api_ca.clone().or_else(|| env("ROOKERY_CA").map(PathBuf::from));
        Ok(Target { endpoints, token, ca: ca.or_else(|| own.and_then(|context| context.ca.clone())) })
    }

    /// Whether calls go to the node of a data folder on this machine.
    pub(crate) fn calls_own_node(&self) -> bool {
        self.data_dir.is_some() && self.endpoint.is_none()
    }

    /// Whether a flag names a server or an API token.
    pub(crate) fn has_flags(&self) -> bool {
        let has_token = self.api_token.is_some() || self.api_token_file.is_some();
        has_token || self.context.is_some() || self.endpoint.is_some() || self.data_dir.is_some()
    }

    /// Whether a context or `ROOKERY_ENDPOINT` names another cluster or namespace than that of `dev`.
    pub(crate) fn points_away_from(&self, dev: Option<&DevInfo>) -> Result<bool, Failure> {
        let context = self.chosen_context(variable)?.unwrap_or_default();
        if let Some(url) = variable("ROOKERY_ENDPOINT").filter(|_| !self.ignores_variables()) {
            return Ok(!is_node_of(dev, &url));
        }
        let has_other_namespace = context.namespace.zip(dev).is_some_and(|(its, dev)| its != dev.namespace);
        Ok(has_other_namespace || !context.endpoints.iter().all(|url| is_node_of(dev, url)))
    }

    /// As with `--data-dir`.
    pub(crate) fn of_node(data: &Path) -> Self {
        Self { data_dir: Some(data.to_owned()), ..Self::default() }
    }

    /// As with `--dev-dir`.
    pub(crate) fn of_dev(folder: &Path) -> Self {
        Self { dev_dir: Some(folder.to_owned()), ..Self::default() }
    }

    /// The options for one node of the `rookery dev` in this folder.
    pub(crate) fn at_dev_node(&self, grpc: &str) -> Self {
        Self {
            endpoint: Some(format!("http://{grpc}")),
            dev_dir: Some(self.dev_folder().to_owned()),
            ..Self::default()
        }
    }

    fn ignores_variables(&self) -> bool {
        self.dev_dir.is_some() || self.context.is_some()
    }

    /// Administers as the owner of the node with the data folder `data`. Also returns the certificate authority to
    /// trust.
    fn as_owner(&self, data: &Path) -> Result<(Target, Option<String>), Failure> {
        let owner = owner(data, SystemClock.wall(), &SystemRng).map_err(Failure::usage)?;
        let endpoint = self.endpoint.as_ref().map(|url| url.trim().to_owned()).or(owner.endpoint);
        let endpoint = endpoint.ok_or_else(|| {
            Failure::usage(format!("the node with the data directory {} was never started", data.display()))
                .hint("start its service, or `rookery serve` if it has none; if it is starting, try again")
        })?;
        let (token, ca) = (Token::Text(owner.token), self.api_ca.clone());
        Ok((Target { endpoints: vec![endpoint], token, ca }, Some(owner.ca_pem)))
    }

    pub(crate) fn dev_folder(&self) -> &Path {
        self.dev_dir.as_deref().unwrap_or(Path::new(DEV_DIR))
    }
}

impl Token {
    fn read(self) -> Result<String, Failure> {
        match self {
            Self::Text(text) => Ok(text),
            Self::File(file) => read_file(&file),
        }
    }
}

/// A connection to the API that adds the token to each call.
pub(crate) type Authorized = InterceptedService<Channel, Bearer>;

/// Adds the token to a call.
#[derive(Clone)]
pub(crate) struct Bearer(MetadataValue<Ascii>);

impl tonic::service::Interceptor for Bearer {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        request.metadata_mut().insert("authorization", self.0.clone());
        Ok(request)
    }
}

/// The API's addresses and the caller's token.
pub(crate) struct Api {
    endpoints: Vec<Endpoint>,
    bearer: Bearer,
    /// Which endpoint answered last. The next call begins there, because one that is switched off costs [`CONNECT`].
    answered: Arc<AtomicUsize>,
    pub(crate) output: Output,
}

impl Api {
    /// Finds the server and the token. Does not connect yet.
    pub(crate) fn find(options: &ApiOptions) -> Result<Self, Failure> {
        let (target, pem) = match &options.data_dir {
            Some(data) => options.as_owner(data)?,
            None => {
                let context = options.chosen_context(variable)?;
                (options.target(dev_info(options.dev_folder()).as_ref(), context.as_ref(), variable)?, None)
            }
        };
        Self::at(target, pem, options)
    }

    /// The nodes of a context, with this API token. A sign-in has an empty one.
    pub(super) fn of_context(context: &Context, token: String) -> Result<Self, Failure> {
        let target = Target { endpoints: context.endpoints.clone(), token: Token::Text(token), ca: context.ca.clone() };
        Self::at(target, None, &ApiOptions::default())
    }

    /// `pem` is the CA to trust if the target names none.
    fn at(Target { endpoints, token, ca }: Target, pem: Option<String>, options: &ApiOptions) -> Result<Self, Failure> {
        let token = token.read()?;
        if rookery_jwt::Token::split(&token)
            .is_ok_and(|it| it.claims.json().is_ok_and(|it: serde_json::Value| it.get("topicAcl").is_some()))
        {
            return Err(Failure::refused("this is the token of an MQTT client, not an API token")
                .hint("`rookery token create` creates one"));
        }
        let bearer = format!("Bearer {token}")
            .trim_end()
            .parse()
            .map_err(|_| Failure::usage("the API token is not one line"))?;
        let ca = match ca {
            _ if !endpoints.iter().any(|url| scheme(url) == "https") => None,
            Some(file) => Some(read_file(&file)?),
            None => pem,
        };
        let endpoints = endpoints.iter().map(|url| endpoint(url, ca.as_deref()));
        let endpoints = endpoints.collect::<Result<_, _>>()?;
        Ok(Self { endpoints, bearer: Bearer(bearer), answered: options.answered.clone(), output: options.output })
    }

    /// The API of one node, whose certificate the CA `ca_pem` has signed.
    pub(crate) fn of_node(url: &str, token: &str, ca_pem: &str) -> Result<Self, Failure> {
        let target = Target { endpoints: vec![url.to_owned()], token: Token::Text(token.to_owned()), ca: None };
        Self::at(target, Some(ca_pem.to_owned()), &ApiOptions::default())
    }

    /// Makes a call at the first node that answers. Repeats it while the cluster has no leader or when an answer is
    /// lost. So a write must have a request ID, the same one each time ([`request_id`]).
    pub(crate) fn call<R, F>(&self, call: impl Fn(Authorized) -> F) -> Result<R, Failure>
    where
        F: Future<Output = Result<Response<R>, Status>>,
    {
        block_on(self.call_async(true, call))
    }

    /// As [`Self::call`], for a change that has no request ID and must not be made twice: if an answer is lost, the
    /// outcome is unknown. Another node is tried only if nothing was changed.
    pub(crate) fn call_once<R, F>(&self, call: impl Fn(Authorized) -> F) -> Result<R, Failure>
    where
        F: Future<Output = Result<Response<R>, Status>>,
    {
        block_on(self.call_async(false, call))
    }

    /// The same API, for a call that waits this much longer than others.
    pub(crate) fn waiting(self, longer: Duration) -> Self {
        Self {
            endpoints: self.endpoints.into_iter().map(|it| it.timeout(CALL.saturating_add(longer))).collect(),
            ..self
        }
    }

    /// The next call begins at another endpoint.
    pub(super) fn move_on(&self) {
        self.answered
            .store((self.answered.load(Ordering::Relaxed) + 1) % self.endpoints.len().max(1), Ordering::Relaxed);
    }

    pub(crate) async fn call_async<R, F>(&self, repeatable: bool, call: impl Fn(Authorized) -> F) -> Result<R, Failure>
    where
        F: Future<Output = Result<Response<R>, Status>>,
    {
        let reply = Cell::new(None);
        let attempt = |via| call(via).map_ok(|response| reply.set(Some(response.into_inner()))).boxed_local();
        self.try_endpoints(repeatable, &attempt).await?;
        Ok(reply.take().expect("the successful attempt has stored its reply"))
    }

    /// Makes `call` at one endpoint after another. A generic function would be compiled again for each command.
    async fn try_endpoints<'a>(
        &self,
        repeatable: bool,
        call: &(dyn Fn(Authorized) -> LocalBoxFuture<'a, Result<(), Status>> + 'a),
    ) -> Result<(), Failure> {
        let (mut maybe_done, mut lost_majority) = (false, false);
        let mut last = Failure::unreachable("there is no server to call");
        for attempt in 0..RETRIES {
            if attempt > 0 {
                tokio::time::sleep(RETRY_PAUSE).await;
            }
            let first = self.answered.load(Ordering::Relaxed);
            let count = self.endpoints.len();
            // Once a node has answered with an error, the user sees that error, and not that another node is down.
            let (mut reached, mut causes) = (false, Vec::new());
            for (at, endpoint) in self.endpoints.iter().enumerate().cycle().skip(first).take(count) {
                let channel = match endpoint.connect().await {
                    Ok(channel) => channel,
                    Err(_) if reached => continue,
                    Err(error) => {
                        causes.push(cause(endpoint, &error));
                        last = unreachable(&causes);
                        continue;
                    }
                };
                match call(InterceptedService::new(channel, self.bearer.clone())).await {
                    Ok(()) => {
                        self.answered.store(at, Ordering::Relaxed);
                        return Ok(());
                    }
                    Err(status) => {
                        reached = true;
                        maybe_done |= !matches!(status.code(), Code::Unavailable) || is_broken(&status);
                        if (is_broken(&status) || status.code() == Code::Internal)
                            && let Some(other) = foreign(endpoint.uri()).await
                        {
                            return Err(other);
                        }
                        last = failure(&status);
                        if !may_retry(&status) {
                            return Err(last);
                        }
                        if maybe_done && !repeatable {
                            return Err(Failure::unknown(status.message()).into_unknown());
                        }
                        // Another node may still be connected to a majority.
                        lost_majority |= is_lasting(&status);
                    }
                }
            }
            if lost_majority || attempt == 0 && !maybe_done && last.is_refused_connection() {
                break;
            }
        }
        Err(if maybe_done { last.into_unknown() } else { last })
    }
}

/// Calls a method of a service with [`Api::call`]. A retry sends the same message.
macro_rules! call {
    ($api:expr, $client:ident.$method:ident($message:expr)) => {{
        let message = &$message;
        $api.call(|via| {
            let mut client = $client::new(via).max_decoding_message_size($crate::cli::pages::MAX_REPLY_BYTES);
            async move { client.$method(Clone::clone(message)).await }
        })
    }};
}
pub(crate) use call;

/// Runs the asynchronous part of a command.
pub(crate) fn block_on<T>(work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    // The runtime's code is compiled for each type of future, so all commands give it the same type.
    let mut result = None;
    let work = async { result = Some(work.await) }.boxed_local();
    Builder::new_current_thread().enable_all().build().map_err(Failure::refused)?.block_on(work);
    result.expect("the future has ended")
}

/// A new request ID. It makes it safe to repeat a write.
pub(crate) fn request_id() -> String {
    format!("{:032x}", SystemRng.u128())
}

/// What `rookery dev` wrote to `folder` about its cluster.
pub(crate) fn dev_info(folder: &Path) -> Option<DevInfo> {
    let text = std::fs::read_to_string(folder.join("dev.json")).ok()?;
    serde_json::from_str(&text).ok()
}

fn is_node_of(dev: Option<&DevInfo>, url: &str) -> bool {
    dev.is_some_and(|dev| dev.nodes.iter().any(|node| url.ends_with(&node.grpc)))
}

fn scheme(url: &str) -> String {
    url.split_once("://").map(|(scheme, _)| scheme.to_ascii_lowercase()).unwrap_or_default()
}

fn endpoint(url: &str, ca: Option<&str>) -> Result<Endpoint, Failure> {
    let bad = |why: String| Failure::usage(format!("{url:?} is not an endpoint: {why}")).hint("write http://HOST:PORT");
    let scheme = scheme(url);
    if scheme != "http" && scheme != "https" {
        return Err(bad("it must begin with http:// or https://".into()));
    }
    let endpoint = Endpoint::from_shared(url.to_owned()).map_err(|error| bad(error.to_string()))?;
    let endpoint = endpoint.connect_timeout(CONNECT).timeout(CALL);
    if scheme != "https" {
        return Ok(endpoint);
    }
    let pem = match ca {
        Some(pem) => pem.as_bytes().to_vec(),
        None => system_authorities().map_err(Failure::usage)?.1,
    };
    let tls = ClientTlsConfig::new().ca_certificate(Certificate::from_pem(pem));
    endpoint.tls_config(tls).map_err(|error| bad(error.to_string()))
}

#[cfg(test)]
mod tests;
