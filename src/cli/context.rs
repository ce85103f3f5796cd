//! `rookery context`: clusters with names, so that nobody has to repeat endpoints and tokens.

mod file;
mod session;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf, absolute};

use clap::builder::ArgPredicate;
use clap::{Args, Subcommand};
use rookery_telemetry::tell;
use serde_json::{Value, json};
use tonic::transport::Uri;

pub(super) use self::file::{Context, Contexts};
pub(super) use self::session::SessionContext;
use super::Failure;
use super::connect::{dev_info, variable};
use super::output::{self, Output};

/// The variable with the name of a context.
pub(super) const VARIABLE: &str = "ROOKERY_CONTEXT";

/// Manage contexts.
#[derive(Debug, Args)]
pub(super) struct ContextOptions {
    #[command(subcommand)]
    command: ContextCommand,
    /// Output format.
    #[arg(long, value_enum, default_value = "table", ignore_case = true, global = true)]
    output: Output,
}

#[derive(Debug, Subcommand)]
enum ContextCommand {
    /// Add a context: a name for a cluster and its credentials. The first one becomes the current context.
    Add(New),
    /// Choose the cluster that commands administer.
    Use {
        /// The name of its context.
        #[arg(required_unless_present = "none")]
        name: Option<String>,
        /// Use none: commands then need --endpoint, or the directory of `rookery dev`.
        #[arg(long, conflicts_with = "name")]
        none: bool,
    },
    /// List the contexts, without their secrets.
    List,
    /// Remove a context. Nothing happens to its cluster.
    Remove {
        /// Its name.
        name: String,
    },
}

/// A new context.
#[derive(Debug, Default, Args)]
struct New {
    /// Letters, digits, `.`, `_` and `-`.
    name: String,
    /// The address of the administration API: http://HOST:PORT, or https:// with TLS. May be repeated: if a node does not
    /// respond, commands try the next one.
    #[arg(long, value_name = "URL", required_unless_present = "dev_dir")]
    endpoint: Vec<String>,
    /// The API token. It is stored in a file that only you can read.
    #[arg(long, conflicts_with = "api_token_file")]
    api_token: Option<String>,
    /// A file with the API token. Only its path is stored.
    #[arg(long, value_name = "FILE")]
    api_token_file: Option<PathBuf>,
    /// For https://: a PEM file with the CA to trust, instead of the system's.
    #[arg(long, value_name = "FILE")]
    api_ca: Option<PathBuf>,
    /// The default namespace for commands.
    #[arg(long, visible_alias = "ns")]
    namespace: Option<String>,
    /// The directory of a `rookery dev`: the context gets its nodes, its API token and its namespace.
    #[arg(long, value_name = "DIR", conflicts_with_all = ["endpoint", "api_token", "api_token_file", "api_ca"])]
    dev_dir: Option<PathBuf>,
}

pub(super) fn run(options: ContextOptions) -> Result<(), Failure> {
    let file = contexts_file()?;
    let mut contexts = Contexts::load(&file)?;
    let warning = overridden(variable).filter(|_| matches!(options.command, ContextCommand::Use { .. }));
    let done = match options.command {
        ContextCommand::List => {
            let list: Vec<Value> =
                contexts.context.iter().map(|(name, context)| shown(&contexts, name, context)).collect();
            output::list(options.output, &["name", "current", "endpoints", "namespace", "ca", "token"], &list);
            return Ok(());
        }
        ContextCommand::Add(new) => {
            let name = new.name.clone();
            add(&mut contexts, new)?;
            match contexts.current.as_ref() == Some(&name) {
                true => format!("context {name} is added, and used from now on"),
                false => format!("context {name} is added; `rookery context use {name}` chooses it"),
            }
        }
        ContextCommand::Use { name: Some(name), .. } => {
            contexts.current = Some(existing(&contexts, &name, &file)?.0.to_owned());
            format!("context {name} is used from now on")
        }
        ContextCommand::Use { name: None, .. } => {
            contexts.current = None;
            "no context is used from now on".to_owned()
        }
        ContextCommand::Remove { name } => {
            existing(&contexts, &name, &file)?;
            contexts.context.remove(&name);
            contexts.current = contexts.current.filter(|current| *current != name);
            format!("context {name} is removed")
        }
    };
    contexts.save(&file)?;
    output::done(options.output, &done);
    if let Some(warning) = warning {
        tell(&warning);
    }
    Ok(())
}

fn contexts_file() -> Result<PathBuf, Failure> {
    let nowhere = || Failure::usage("there is no configuration directory: neither XDG_CONFIG_HOME nor HOME is set");
    file::place(variable).ok_or_else(nowhere)
}

/// A warning if variables choose the server, so that `context use` does not. `env` reads a variable.
fn overridden(env: impl Fn(&str) -> Option<String>) -> Option<String> {
    let set: Vec<&str> = ["ROOKERY_ENDPOINT", VARIABLE].into_iter().filter(|name| env(name).is_some()).collect();
    let names = set.join(" and ");
    (!set.is_empty()).then(|| format!("warning: this has no effect in this shell until you unset {names}"))
}

/// A context for people and programs, without secrets.
fn shown(contexts: &Contexts, name: &str, context: &Context) -> Value {
    let token = match (&context.token, &context.token_file) {
        _ if context.session.is_some() => Some("from `rookery login`".to_owned()),
        (Some(_), _) => Some("stored here".to_owned()),
        (None, file) => file.as_ref().map(|file| file.display().to_string()),
    };
    json!({
        "name": name,
        "current": contexts.current.as_deref() == Some(name),
        "endpoints": context.endpoints,
        "namespace": context.namespace,
        "ca": context.ca,
        "token": token,
    })
}

fn add(contexts: &mut Contexts, new: New) -> Result<(), Failure> {
    let New { name, endpoint, api_token, api_token_file, api_ca, namespace, dev_dir } = new;
    let plain = |letter: char| letter.is_ascii_alphanumeric() || "._-".contains(letter);
    if name.is_empty() || !name.chars().all(plain) {
        return Err(Failure::usage("the name of a context has only letters, digits, `.`, `_` and `-`"));
    }
    if contexts.context.contains_key(&name) {
        let hint = format!("remove it first: `rookery context remove {name}`");
        return Err(Failure::refused(format!("there is a context {name} already")).hint(hint));
    }
    let context = if let Some(folder) = dev_dir {
        of_dev(&folder, namespace)?
    } else {
        let endpoints: Vec<String> = endpoint.iter().map(|url| url.trim().to_owned()).collect();
        endpoints.iter().try_for_each(|url| check(url))?;
        let token = api_token.map(|token| token.trim().to_owned());
        Context { endpoints, ca: whole(api_ca)?, token, token_file: whole(api_token_file)?, namespace, session: None }
    };
    contexts.current.get_or_insert_with(|| name.clone());
    contexts.context.insert(name, context);
    Ok(())
}

fn of_dev(folder: &Path, namespace: Option<String>) -> Result<Context, Failure> {
    let dev = dev_info(folder).ok_or_else(|| {
        Failure::usage(format!("{} is not the directory of a `rookery dev`", folder.display()))
            .hint("start `rookery dev`, then name its directory")
    })?;
    Ok(Context {
        endpoints: dev.nodes.iter().map(|node| format!("http://{}", node.grpc)).collect(),
        token_file: whole(Some(dev.api_token_file))?,
        namespace: namespace.or(Some(dev.namespace)),
        ..Context::default()
    })
}

/// The path from the root, because commands run in other folders. The file must exist.
fn whole(file: Option<PathBuf>) -> Result<Option<PathBuf>, Failure> {
    let missing = |file: &Path, error| Failure::usage(format!("{}: {error}", file.display()));
    let Some(file) = file else { return Ok(None) };
    std::fs::metadata(&file).map_err(|error| missing(&file, error))?;
    absolute(&file).map(Some).map_err(|error| missing(&file, error))
}

fn check(url: &str) -> Result<(), Failure> {
    let uri: Option<Uri> = url.parse().ok();
    let good = uri.is_some_and(|uri| matches!(uri.scheme_str(), Some("http" | "https")) && uri.host().is_some());
    if good {
        Ok(())
    } else {
        Err(Failure::usage(format!("{url:?} is not an endpoint")).hint("write http://HOST:PORT"))
    }
}

fn existing<'a>(contexts: &'a Contexts, name: &str, file: &Path) -> Result<(&'a str, &'a Context), Failure> {
    let found = contexts.context.get_key_value(name).map(|(name, context)| (name.as_str(), context));
    found.ok_or_else(|| {
        Failure::usage(format!("there is no context {name:?} in {}: {}", file.display(), contexts.names()))
            .hint("`rookery context add` creates one")
    })
}

/// The context for a command. `name` comes first, then the variable `ROOKERY_CONTEXT`, then `context use`. `None` if
/// nobody has chosen one. `env` reads a variable.
pub(super) fn chosen(name: Option<&str>, env: impl Fn(&str) -> Option<String>) -> Result<Option<Context>, Failure> {
    let name = name.map(str::to_owned).or_else(|| env(VARIABLE));
    let Some(file) = file::place(env) else {
        return match name {
            Some(name) => Err(Failure::usage(format!("there is no context {name:?}: HOME is not set"))),
            None => Ok(None),
        };
    };
    if name.is_none() && file::is_out_of_reach(&file) {
        return Ok(None);
    }
    let contexts = Contexts::load(&file)?;
    match name.as_ref().or(contexts.current.as_ref()) {
        Some(name) => Ok(Some(existing(&contexts, name, &file)?.1.clone())),
        None => Ok(None),
    }
}

/// The program's commands. Where they need a namespace, that of the context is the default.
pub(super) fn with_default_namespace(
    command: clap::Command,
    words: &[String],
    env: impl Fn(&str) -> Option<String>,
) -> clap::Command {
    let has_context = |command: &clap::Command| command.get_arguments().any(|arg| arg.get_id() == "context");
    let named = words.get(1).and_then(|word| command.find_subcommand(word));
    if !named.is_some_and(|command| has_context(command) && has_namespace(command)) {
        return command;
    }
    match default_namespace(words, env) {
        // clap keeps defaults until the process ends.
        Some(namespace) => defaulting(command, namespace.leak()),
        None => command,
    }
}

fn has_namespace(command: &clap::Command) -> bool {
    command.get_arguments().any(|arg| arg.get_id() == "namespace") || command.get_subcommands().any(has_namespace)
}

/// The namespace of the context that a command with these `words` will use. An error in the file is reported later, when
/// the command looks for its server.
pub(super) fn default_namespace(words: &[String], env: impl Fn(&str) -> Option<String>) -> Option<String> {
    let value = |flag: &str| {
        let at = words
            .iter()
            .position(|word| word.strip_prefix(flag).is_some_and(|rest| rest.is_empty() || rest.starts_with('=')))?;
        words[at].split_once('=').map(|(_, value)| value).or_else(|| words.get(at + 1).map(String::as_str))
    };
    let name = value("--context");
    let elsewhere = ["--endpoint", "--data-dir", "--dev-dir"].iter().any(|flag| value(flag).is_some());
    // If both variables are set, the command is refused later, and says so instead of asking for a namespace.
    let by_variable = || env("ROOKERY_ENDPOINT").is_some() && env(VARIABLE).is_none();
    if elsewhere || name.is_none() && by_variable() {
        return None;
    }
    chosen(name, env).ok()??.namespace
}

pub(super) fn defaulting(command: clap::Command, namespace: &'static str) -> clap::Command {
    let command = command.mut_subcommands(|inner| defaulting(inner, namespace));
    let has = |id: &str| command.get_arguments().find(|arg| arg.get_id() == id);
    let names_hub = has("hub").is_some();
    match (has("namespace").map(clap::Arg::is_required_set), has("broker").is_some()) {
        (Some(true), _) => command.mut_arg("namespace", |arg| arg.required(false).default_value(namespace)),
        (Some(false), _) if names_hub => command.mut_arg("namespace", |arg| arg.default_value(namespace)),
        (Some(false), true) => {
            command.mut_arg("namespace", |arg| arg.default_value_if("broker", ArgPredicate::IsPresent, Some(namespace)))
        }
        _ => command,
    }
}
