//! `rookery import`: makes a plan from the files of another broker, shows it, and carries it out.

mod acl;
mod bridges;
mod conf;
mod plan;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use rookery_base::plain::plain;
use rookery_proto::admin::access_client::AccessClient;
use rookery_proto::admin::brokers_client::BrokersClient;
use rookery_proto::admin::links_client::LinksClient;
use rookery_proto::admin::{CreateLinkRequest, ListLinksRequest, UpdateAccessRequest, UpdateBrokerRequest};
use rookery_telemetry::tell;
use serde_json::json;

use self::conf::Files;
use self::plan::Plan;
use crate::cli::Failure;
use crate::cli::args::Of;
use crate::cli::commands::users::import;
use crate::cli::connect::{Api, ApiOptions, call, request_id};
use crate::cli::output::{self, Output};
use crate::cli::table::decode;

#[derive(Debug, Subcommand)]
pub enum ImportCommand {
    /// Import the users, ACLs, limits and bridges of a mosquitto into a broker. The command can be repeated.
    Mosquitto {
        /// Its mosquitto.conf. A file that it names is also looked for beside it.
        file: PathBuf,
        #[command(flatten)]
        of: Of,
        #[command(flatten)]
        choices: Choices,
        /// Only show what would be imported. This needs no cluster.
        #[arg(long)]
        dry_run: bool,
    },
}

/// What to take from a configuration.
#[derive(Debug, Default, Args)]
pub struct Choices {
    /// Take the settings of the listener with this port, if the listeners differ.
    #[arg(long, value_name = "PORT")]
    listener: Option<u16>,
    /// Do not import its bridges. While the mosquitto runs, both would use the same client IDs.
    #[arg(long)]
    no_bridges: bool,
    /// Import `allow_anonymous true` even if mosquitto listens only on localhost.
    #[arg(long)]
    anonymous: bool,
}

pub fn run(
    options: &ApiOptions,
    ImportCommand::Mosquitto { file, of, choices, dry_run }: ImportCommand,
) -> Result<(), Failure> {
    let (disk, name) = (Beside(file.parent().unwrap_or(&file)), file.file_name().unwrap_or_default().to_string_lossy());
    let plan =
        Plan::read(&disk, &name, &choices).map_err(|why| Failure::usage(format!("{why}; nothing was imported")))?;
    let hint = format!(
        "clients that do not use the broker's host name need listeners.default_broker = \"{}.{}\"",
        of.broker, of.namespace
    );
    if options.output == Output::Table {
        for (title, lines) in [("To import:", &plan.makes), ("Not imported:", &plan.left_out)] {
            output::print(&lines.iter().fold(title.to_owned(), |all, line| format!("{all}\n  {}", plain(line))));
        }
    }
    if !dry_run {
        carry_out(&Api::find(options)?, &of, &plan)?;
    }
    match options.output {
        Output::Json => output::json(&json!({"makes": plan.makes, "left_out": plan.left_out, "imported": !dry_run})),
        Output::Table if dry_run => output::print("nothing was changed"),
        Output::Table => output::print(&format!("imported; {}", plain(&hint))),
    }
    Ok(())
}

/// Rules come before those whom they limit, so that nobody has all topics meanwhile.
fn carry_out(api: &Api, of: &Of, plan: &Plan) -> Result<(), Failure> {
    let Of { broker, namespace } = of.clone();
    let mut access = UpdateAccessRequest { namespace, broker, request_id: request_id(), ..plan.access.clone() };
    // Anonymous clients may need a certificate, and must not take the names of users.
    let anonymous = (access.anonymous_topics.take(), access.anonymous_any_name.take());
    call!(api, AccessClient.update(access))?;
    if plan.broker != UpdateBrokerRequest::default() {
        let Of { broker, namespace } = of.clone();
        let message = UpdateBrokerRequest { namespace, broker, request_id: request_id(), ..plan.broker.clone() };
        call!(api, BrokersClient.update(message))?;
    }
    import(api, of, &plan.users, false)?;
    ((access.anonymous_topics, access.anonymous_any_name), access.request_id) = (anonymous, request_id());
    let others = call!(api, AccessClient.update(access))?.users.saturating_sub(plan.users.len() as u64);
    if others > 0 {
        tell(&format!("{others} users of the broker are not in these files, and stay as they are"));
    }
    make_links(api, of, &plan.links)
}

fn make_links(api: &Api, of: &Of, links: &[CreateLinkRequest]) -> Result<(), Failure> {
    let asked = ListLinksRequest { namespace: of.namespace.clone(), broker: of.broker.clone(), ..<_>::default() };
    let existing = call!(api, LinksClient.list(asked))?.links;
    for link in links {
        if let Some(it) = existing.iter().find(|it| it.name == link.name) {
            tell(&format!("link {} exists already, and was not changed; its state is {}", link.name, plain(&it.state)));
            continue;
        }
        let Of { broker, namespace } = of.clone();
        let message = CreateLinkRequest { namespace, broker, request_id: request_id(), ..link.clone() };
        let hint = format!("everything before link {} is imported; the command can be repeated", link.name);
        call!(api, LinksClient.create(message)).map_err(|failure| failure.hint(hint))?;
    }
    Ok(())
}

/// The files of this machine, from the folder of the configuration. That may have been copied from a container.
struct Beside<'a>(&'a Path);

impl Beside<'_> {
    fn find(&self, name: &str) -> PathBuf {
        let parts = Vec::from_iter(name.split(['/', '\\']).filter(|part| !part.is_empty()));
        let shortened = (0..parts.len()).map(|from| self.0.join(parts[from..].join("/")));
        std::iter::once(self.0.join(name)).chain(shortened).find(|it| it.exists()).unwrap_or_else(|| self.0.join(name))
    }
}

impl Files for Beside<'_> {
    fn text(&self, name: &str) -> Result<String, String> {
        let path = self.find(name);
        let text = std::fs::read(&path).map_err(|error| error.to_string()).and_then(|bytes| decode(&bytes));
        text.map_err(|why| format!("cannot read {}: {why}", path.display()))
    }

    fn list(&self, folder: &str) -> Result<Vec<String>, String> {
        let names = std::fs::read_dir(self.find(folder))
            .and_then(|all| all.map(|it| Ok(it?.file_name().to_string_lossy().into_owned())).collect());
        names.map_err(|why| format!("cannot read the directory {folder}: {why}"))
    }
}
