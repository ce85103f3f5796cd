//! `rookery broker restore`.

use std::fmt::Display;
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use rookery_admin::api::rfc3339;
use rookery_admin::resources::brokers::actions::moves::phase_of;
use rookery_base::clock::{Clock as _, SystemClock};
use rookery_base::plain::plain;
use rookery_config::Location;
use rookery_metadata::MovePhase;
use rookery_node::backups::{self, Extract, Totals};
use rookery_proto::admin::broker_backups_client::BrokerBackupsClient;
use rookery_proto::admin::brokers_client::BrokersClient;
use rookery_proto::admin::{
    BeginRestoreRequest, Broker, DeleteBrokerRequest, DescribeBrokerRequest, FinishRestoreRequest, RestorePartRequest,
};
use rookery_telemetry::tell;

use super::show::object;
use crate::cli::Failure;
use crate::cli::commands::cluster::backup::storage_with;
use crate::cli::connect::{Api, ApiOptions, call, request_id};
use crate::cli::output::{self, Output};
use crate::cli::terminal::{during, progress};

/// Bytes of a part in one gRPC message.
const MESSAGE_BYTES: usize = 128 << 10;
/// How long a running restore waits for the cluster, and the pause between its tries.
const PATIENCE: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(100);

#[derive(Debug, Args)]
pub struct RestoreOptions {
    /// A backup of the broker or of a whole cluster: a file, `s3://BUCKET/KEY`, or a directory for its newest backup.
    #[arg(value_name = "BACKUP")]
    file: PathBuf,
    /// Name or ID of the broker in the backup, if that has several.
    #[arg(long = "broker", value_name = "BROKER")]
    saved_broker: Option<String>,
    /// Name or ID of its namespace in the backup.
    #[arg(long = "namespace", visible_alias = "ns", value_name = "NAMESPACE")]
    saved_namespace: Option<String>,
    /// Restore the broker under this name. Its host name changes too.
    #[arg(long, value_name = "NAME")]
    new_name: Option<String>,
    /// Restore it into this namespace. Default: the one with the name that the backup has.
    #[arg(long, value_name = "NAMESPACE")]
    new_namespace: Option<String>,
    /// Its home region. Default: as in the backup.
    #[arg(long, value_name = "REGION", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    home: Option<String>,
    /// The failure that it tolerates there; default: zone.
    #[arg(long, value_parser = ["zone", "region"], ignore_case = true, requires = "home")]
    survive: Option<String>,
    /// Let all nodes serve the broker.
    #[arg(long, conflicts_with_all = ["home", "survive"])]
    no_home: bool,
    /// Leave out its custom domains.
    #[arg(long)]
    without_domains: bool,
    /// Also bring back the credentials, keys and users that were revoked, changed or deleted after the backup.
    #[arg(long)]
    undo_revocations: bool,
    /// Allow what reaches beyond the namespace: bridges from and to other namespaces, ingests that use the nodes' directories
    /// or credentials, and a change of the account.
    #[arg(long)]
    trust: bool,
    /// Decrypt the backup with a key from `file:PATH`, `env:NAME` or `command:PROGRAM ARGUMENTS`.
    #[arg(long, value_name = "SOURCE", env = "ROOKERY_BACKUP_KEY", hide_env_values = true)]
    backup_key: Option<String>,
}

impl RestoreOptions {
    fn unreadable(&self, error: impl Display) -> Failure {
        Failure::refused(plain(&format!("{}: {error}", self.file.display())))
    }

    fn open(&self) -> Result<Extract, Failure> {
        let storage = storage_with(self.backup_key.as_deref())?;
        let given = Location::parse(&self.file).map_err(|error| self.unreadable(error))?;
        let file = backups::find(&storage, &given).map_err(|error| self.unreadable(error))?;
        Extract::open(storage, &file, self.saved_namespace.as_deref(), self.saved_broker.as_deref())
            .map_err(|error| self.unreadable(error))
    }

    fn request(&self, backup: &Extract) -> Result<BeginRestoreRequest, Failure> {
        let Totals { sessions, queued_messages, queued_bytes, retained_messages, retained_bytes, .. } = backup.totals;
        let totals = [
            ("sessions", sessions),
            ("queued_messages", queued_messages),
            ("queued_bytes", queued_bytes),
            ("retained_messages", retained_messages),
            ("retained_bytes", retained_bytes),
        ];
        Ok(BeginRestoreRequest {
            namespace: self.new_namespace.clone().unwrap_or_else(|| backup.namespace.name.to_string()),
            name: self.new_name.clone().unwrap_or_else(|| backup.broker.name.to_string()),
            backup: backup.head().map_err(|error| self.unreadable(error))?,
            home: self.home.clone().unwrap_or_default(),
            survive: self.survive.clone().unwrap_or_default(),
            no_home: self.no_home,
            without_domains: self.without_domains,
            undo_revocations: self.undo_revocations,
            trust: self.trust,
            saved_account: backup.namespace.account.to_string(),
            totals: totals.into_iter().map(|(name, total)| (name.to_owned(), total)).collect(),
            request_id: request_id(),
        })
    }
}

pub fn run(options: &ApiOptions, asked: &RestoreOptions) -> Result<(), Failure> {
    let backup = during("checking the backup", || asked.open())?;
    let request = asked.request(&backup)?;
    let api = Api::find(options)?;
    let begun = call!(api, BrokerBackupsClient.begin_restore(request))?;
    let target = DescribeBrokerRequest { namespace: request.namespace, broker: begun.broker };
    if let Err(failure) = send_parts(options, asked, &backup, &target.broker) {
        return Err(failure.hint(match discard(options, target) {
            Ok(()) => "nothing was restored",
            Err(_) => "the broker is not served; repeat this command, or delete the broker",
        }));
    }
    let (broker, warnings) = during("starting the broker", || finish(options, &target))?;

    let at = rfc3339(backup.about.at);
    let Totals { sessions, queued_messages, retained_messages, bridges, inbound_bridges, .. } = &backup.totals;
    match options.output {
        Output::Json => output::json(&object(&broker)),
        Output::Table => output::print(&plain(&format!(
            "restored broker {} from the backup of {at}: {sessions} session(s), {queued_messages} queued message(s), \
             {retained_messages} retained message(s). Its new ID is {}",
            broker.name, broker.id
        ))),
    }
    tell(if begun.has_later_revocations {
        "Its users, access rules and authentication are as they were at its deletion, and later revocations still apply"
    } else {
        "warning: credentials, users and authentication are as in the backup. Repeat the revocations and deletions that were made since"
    });
    for warning in warnings {
        tell(&plain(&format!("warning: {warning}")));
    }
    for name in inbound_bridges {
        tell(&plain(&format!(
            "warning: messages that waited for the bridge {name} in its other broker were not restored"
        )));
    }
    for name in bridges {
        tell(&plain(&format!("The bridge {name} is paused. If the old broker has stopped, run `rookery link resume`")));
    }
    Ok(())
}

fn send_parts(options: &ApiOptions, asked: &RestoreOptions, backup: &Extract, broker: &str) -> Result<(), Failure> {
    let shown = progress("restoring", Some(backup.totals.records));
    let mut parts = backup.parts().map_err(|error| asked.unreadable(error))?;
    let saved_name = format!("{}/{}", backup.namespace.name, backup.broker.name);
    while let Some((part, records)) = parts.next_part().map_err(|error| asked.unreadable(error))? {
        patiently(options, |api| send_part(api, broker, &saved_name, &part))?;
        shown.inc(records as u64);
    }
    Ok(())
}

fn send_part(api: &Api, broker: &str, saved_name: &str, part: &Bytes) -> Result<(), Failure> {
    let message = |data| RestorePartRequest {
        broker: broker.to_owned(),
        data: part.slice_ref(data),
        saved_name: saved_name.to_owned(),
    };
    let messages = Vec::from_iter(part.chunks(MESSAGE_BYTES).map(message));
    let sent = api.call(|via| {
        let messages = futures_util::stream::iter(messages.clone());
        async move { BrokerBackupsClient::new(via).restore_part(messages).await }
    });
    sent.map(drop)
}

fn discard(
    options: &ApiOptions,
    DescribeBrokerRequest { namespace, broker }: DescribeBrokerRequest,
) -> Result<(), Failure> {
    let api = Api::find(options)?;
    let message = DeleteBrokerRequest { namespace, broker, request_id: request_id(), ..<_>::default() };
    call!(api, BrokersClient.delete(message)).map(drop)
}

/// Returns the broker and the warnings when it is served.
fn finish(options: &ApiOptions, target: &DescribeBrokerRequest) -> Result<(Broker, Vec<String>), Failure> {
    let DescribeBrokerRequest { namespace, broker } = target.clone();
    let message = FinishRestoreRequest { namespace, broker, request_id: request_id() };
    let finished = patiently(options, |api| call!(api, BrokerBackupsClient.finish_restore(message)))?;
    let served = patiently(options, |api| {
        let broker = call!(api, BrokersClient.describe(*target))?;
        let moving = broker.last_move.clone().unwrap_or_default();
        // A move would be refused before the end of the last phase.
        let is_ending = phase_of(&moving) == Some(MovePhase::Cleaning) && moving.obstacle.is_empty();
        if is_ending || phase_of(&moving) == Some(MovePhase::Switching) {
            return Err(Failure::unknown("the broker is not served yet"));
        }
        Ok(broker)
    });
    served
        .map(|broker| (broker, finished.warnings))
        .map_err(|it| it.hint("the cluster has all data, and continues by itself; see `rookery broker describe`"))
}

/// Repeats a call while the cluster is unavailable. The token of --data-dir is short-lived, so each try makes a new one.
fn patiently<T>(options: &ApiOptions, call: impl Fn(&Api) -> Result<T, Failure>) -> Result<T, Failure> {
    let begun = SystemClock.now();
    loop {
        match Api::find(options).and_then(|api| call(&api)) {
            Err(failure) if failure.may_pass() && SystemClock.now().since(begun) < PATIENCE => {
                std::thread::sleep(PAUSE)
            }
            result => return result,
        }
    }
}
