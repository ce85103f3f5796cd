//! Has the cluster check a file, and shows what it would change.

use prost::Message as _;
use rookery_admin::resources::definitions::actions::PLAN_DEADLINE;
use rookery_base::plain::plain;
use rookery_proto::admin::definitions_client::DefinitionsClient;
use rookery_proto::admin::{
    DefinitionProblem, PlanDefinitionsReply, PlanDefinitionsRequest, PlannedChange, SettingChange,
};
use serde_json::{Value, json};

use super::file::{Entry, File, MESSAGE_BYTES};
use super::label;
use crate::cli::Failure;
use crate::cli::connect::{Api, ApiOptions};
use crate::cli::output::{self, Output};
use crate::cli::pages::MAX_REPLY_BYTES;
use crate::cli::terminal::progress;

/// Maximum number of definitions in one message.
const PER_MESSAGE: usize = 500;
/// Maximum number of unlisted resources in the text output.
const SHOWN_UNLISTED: usize = 10;

pub struct Plan {
    pub changes: Vec<PlannedChange>,
    unlisted: Vec<PlannedChange>,
}

impl Plan {
    pub async fn make(options: &ApiOptions, file: &File, prune: bool) -> Result<Self, Failure> {
        let entries = Vec::from_iter(&file.entries);
        let Self { mut changes, unlisted } = request_plan(options, file, &entries, Check::File { prune }).await?;
        for change in &mut changes {
            let entry = entries[change.index as usize];
            for setting in &mut change.settings {
                if setting.after.is_empty() && entry.omits_secret(&setting.name) {
                    setting.after = Value::Null.to_string();
                }
                // Any text that is kept out of the file may be a secret, such as a URL with a key.
                if entry.has_reference(setting.name.split('.').next().unwrap_or_default()) {
                    setting.before.clear();
                    setting.after.clear();
                }
            }
        }
        Ok(Self { changes, unlisted })
    }

    pub fn count(&self, action: &str) -> usize {
        self.changes.iter().filter(|it| it.action == action).count()
    }

    pub fn print(&self, format: Output) {
        match format {
            Output::Table => output::print(&self.lines().join("\n")),
            Output::Json => output::json(&self.json()),
        }
    }

    fn lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for PlannedChange { action, kind, path, settings, .. } in &self.changes {
            lines.push(format!("{} {}", plain(action), label(kind, path)));
            for SettingChange { name, before, after } in settings {
                let values = match (before.as_str(), after.as_str()) {
                    (_, "") => "(not shown)".to_owned(),
                    ("", _) => "(removed)".to_owned(),
                    _ => format!("{before} -> {after}"),
                };
                lines.push(plain(&format!("    {name}: {values}")).into_owned());
            }
        }
        if !self.unlisted.is_empty() {
            lines.push("not in the file, and kept without --prune:".to_owned());
            lines.extend(
                self.unlisted.iter().take(SHOWN_UNLISTED).map(|it| format!("    {}", label(&it.kind, &it.path))),
            );
        }
        if self.unlisted.len() > SHOWN_UNLISTED {
            lines.push(format!("    and {} more", self.unlisted.len() - SHOWN_UNLISTED));
        }
        lines.push(match ["create", "update", "delete"].map(|action| self.count(action)) {
            [0, 0, 0] => "no changes".to_owned(),
            [create, update, delete] => format!("{create} to create, {update} to update, {delete} to delete"),
        });
        lines
    }

    fn json(&self) -> Value {
        let setting = |it: &SettingChange| match [&it.before, &it.after].map(|text| text.parse::<Value>()) {
            [Ok(before), Ok(after)] => json!({"name": it.name, "before": before, "after": after}),
            [Err(_), Ok(after)] => json!({"name": it.name, "after": after}),
            _ => json!({"name": it.name}),
        };
        let changes = self.changes.iter().map(|it| {
            let settings = Value::from_iter(it.settings.iter().map(setting));
            json!({"action": it.action, "kind": it.kind, "path": it.path, "settings": settings})
        });
        let unlisted = self.unlisted.iter().map(|it| json!({"kind": it.kind, "path": it.path}));
        json!({"changes": Value::from_iter(changes), "unlisted": Value::from_iter(unlisted)})
    }
}

/// Has a node connect to the destinations of new and changed push subscriptions. This can create tables and topics.
pub async fn check_destinations(options: &ApiOptions, file: &File) -> Result<(), Failure> {
    // No subscription depends on users, and hashing their passwords again would be slow.
    let entries = Vec::from_iter(file.entries.iter().filter(|it| it.definition.kind != "user"));
    request_plan(options, file, &entries, Check::Destinations).await.map(drop)
}

#[derive(Clone, Copy, PartialEq)]
enum Check {
    File { prune: bool },
    Destinations,
}

async fn request_plan(options: &ApiOptions, file: &File, entries: &[&Entry], check: Check) -> Result<Plan, Failure> {
    let api = Api::find(options)?.waiting(PLAN_DEADLINE);
    let spinner =
        progress(if check == Check::Destinations { "checking destinations" } else { "checking the file" }, None);
    let reply = api.call_async(true, |via| async move {
        let mut client = DefinitionsClient::new(via).max_decoding_message_size(MAX_REPLY_BYTES);
        client.plan(futures_util::stream::iter(messages(entries, check))).await
    });
    let PlanDefinitionsReply { changes, problems, unlisted } = reply.await?;
    drop(spinner);
    let mut indexes = changes.iter().map(|it| it.index).chain(problems.iter().map(|it| it.index));
    if indexes.any(|index| index as usize >= entries.len()) {
        return Err(Failure::refused("the server's plan does not match the file"));
    }
    if !problems.is_empty() {
        let located = |DefinitionProblem { index, message }| {
            let entry = entries[index as usize];
            (entry.line_of(&message), format!("{}: {message}", label(&entry.definition.kind, &entry.definition.path)))
        };
        return Err(file.refuse(problems.into_iter().map(located).collect()));
    }
    Ok(Plan { changes, unlisted })
}

fn messages(entries: &[&Entry], check: Check) -> Vec<PlanDefinitionsRequest> {
    let prune = check == Check::File { prune: true };
    let check_destinations = check == Check::Destinations;
    let mut messages: Vec<PlanDefinitionsRequest> = Vec::new();
    let mut bytes = 0;
    for definition in entries.iter().map(|it| it.definition.clone()) {
        bytes += definition.encoded_len();
        match messages.last_mut() {
            Some(last) if bytes <= MESSAGE_BYTES && last.definitions.len() < PER_MESSAGE => {
                last.definitions.push(definition)
            }
            _ => {
                bytes = definition.encoded_len();
                messages.push(PlanDefinitionsRequest { definitions: vec![definition], prune, check_destinations });
            }
        }
    }
    messages
}
