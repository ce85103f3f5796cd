//! `rookery login` and `logout`: a session from single sign-on, kept in a context.

mod redirect;

use std::path::PathBuf;
use std::process::{Command, Stdio};

use clap::Args;
use rookery_base::plain::plain;
use rookery_proto::admin::sign_in_client::SignInClient;
use rookery_proto::admin::{BeginSignInRequest, FinishSignInRequest, SignOutReply, SignOutRequest};
use rookery_telemetry::tell;
use tonic::{Code, Response, Status};

use self::redirect::Receiver;
use crate::cli::connect::{Api, block_on, call, read_file, variable};
use crate::cli::context::SessionContext;
use crate::cli::{Failure, output};

#[derive(Debug, Args)]
pub struct LoginCommand {
    #[command(flatten)]
    cluster: Cluster,
    /// For https://: a PEM file with the CA to trust, instead of the system's.
    #[arg(long, value_name = "FILE")]
    api_ca: Option<PathBuf>,
    /// Which of your roles to use: '*', account:ID, NAMESPACE or NAMESPACE/BROKER. Default: the widest.
    #[arg(long)]
    scope: Option<String>,
    /// The provider sends the browser to http://127.0.0.1:PORT/callback. With 0, any free port is used.
    #[arg(long, default_value_t = 7940)]
    port: u16,
    /// Only print the URL to open.
    #[arg(long)]
    no_browser: bool,
    /// For jobs without a browser: a file with an ID token that the provider issued for the cluster's client ID.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["port", "no_browser"])]
    id_token_file: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub struct LogoutCommand {
    #[command(flatten)]
    cluster: Cluster,
}

#[derive(Debug, Args)]
struct Cluster {
    /// The context that keeps the session. Default: the one in use. [env: ROOKERY_CONTEXT]
    #[arg(long, value_name = "NAME")]
    context: Option<String>,
    /// The address of the administration API. If no context has it, `login` adds one. [env: ROOKERY_ENDPOINT]
    #[arg(long, value_name = "URL")]
    endpoint: Option<String>,
}

pub fn login(command: LoginCommand) -> Result<(), Failure> {
    let place = SessionContext::find(command.cluster.context, command.cluster.endpoint, command.api_ca)?;
    let api = Api::of_context(&place.context, String::new())?;
    let proof = match &command.id_token_file {
        Some(file) => FinishSignInRequest { id_token: read_file(file)?, ..<_>::default() },
        None => authorize(&api, command.port, !command.no_browser)?,
    };
    let request = &FinishSignInRequest { scope: command.scope.unwrap_or_default(), ..proof };
    let reply = api.call_once(|via| async {
        SignInClient::new(via).finish(request.clone()).await.map_err(|status| match status.code() {
            // The usual advice for these is about API tokens.
            Code::Unauthenticated | Code::PermissionDenied => Status::failed_precondition(status.message()),
            _ => status,
        })
    })?;
    let is_current = place.store(Some(reply.secret))?;
    let token = reply.token.unwrap_or_default();
    let mut roles = reply.roles.iter().map(|it| format!("{} of {}", it.role, it.scope));
    let role = roles.next().unwrap_or_default();
    output::print(&plain(&format!("signed in as {}, {role}, until {}", token.name, token.expires_on())));
    if reply.roles.len() > 1 {
        tell(&plain(&format!("--scope chooses another of your roles: {}", Vec::from_iter(roles).join(", "))));
    }
    if !is_current {
        tell(&format!("the session is in context {0}; `rookery context use {0}` chooses it", place.name));
    }
    let overriding = ["ROOKERY_API_TOKEN", "ROOKERY_API_TOKEN_FILE"].into_iter().find(|it| variable(it).is_some());
    if let (Some(name), Some(_)) = (overriding, variable("ROOKERY_ENDPOINT")) {
        tell(&format!("warning: commands in this shell use {name} instead, until you unset it"));
    }
    Ok(())
}

/// Sends the user to the provider, and waits for the code.
fn authorize(api: &Api, port: u16, opens_browser: bool) -> Result<FinishSignInRequest, Failure> {
    let receiver = Receiver::bind(port)?;
    let redirect_uri = receiver.uri.clone();
    let begun = call!(api, SignInClient.begin(BeginSignInRequest { redirect_uri: redirect_uri.clone() }))?;
    tell(&format!("sign in at {}", plain(&begun.url)));
    // The program that opens URLs would also run a local file that the server names.
    if opens_browser && ["https://", "http://"].iter().any(|scheme| begun.url.starts_with(scheme)) {
        let usual = if cfg!(target_os = "macos") { "open" } else { "xdg-open" };
        let mut browser = Command::new(variable("BROWSER").unwrap_or_else(|| usual.to_owned()));
        if browser.arg(&begun.url).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().is_err() {
            tell("no browser could be started: open this URL yourself");
        }
    }
    let code = block_on(receiver.code(begun.state))?;
    Ok(FinishSignInRequest { code, verifier: begun.verifier, redirect_uri, ..<_>::default() })
}

pub fn logout(LogoutCommand { cluster }: LogoutCommand) -> Result<(), Failure> {
    let place = SessionContext::find(cluster.context, cluster.endpoint, None)?;
    let Some(session) = place.context.session.clone() else {
        output::print(&format!("context {} has no session", place.name));
        return Ok(());
    };
    let ended = Api::of_context(&place.context, session)?.call(|via| async {
        match SignInClient::new(via).sign_out(SignOutRequest {}).await {
            // It has expired, or was revoked.
            Err(status) if status.code() == Code::Unauthenticated => Ok(Response::new(SignOutReply {})),
            other => other,
        }
    });
    place.store(None)?;
    ended.map_err(|why| why.hint("the session is removed from this machine, but may be valid until it expires"))?;
    output::print("signed out");
    Ok(())
}
