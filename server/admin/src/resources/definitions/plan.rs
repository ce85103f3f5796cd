//! Finds what a set of definitions would change, and what the cluster would refuse.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use rookery_proto::admin::{Definition, DefinitionProblem, PlanDefinitionsReply, PlannedChange, SettingChange};
use serde_json::Value;

use super::destinations::Destination;
use super::reconcile::{Outcome, Reconciler, Wanted};
use super::resource::Address;
use super::{Model, Settings};
use crate::api::{ApiError, ApiResult, Caller};

/// The check ends after this many problems.
const MAX_PROBLEMS: usize = 20;

/// A resource that has a definition.
struct Listed {
    index: u32,
    is_partial: bool,
    /// False if it could not be created. Its children are not checked then.
    exists: bool,
}

pub struct Plan {
    dry_run: Reconciler,
    listed: BTreeMap<Address, Listed>,
    /// Resources that must stay, each with a definition that needs it.
    needed: BTreeMap<Address, u32>,
    pub destinations: Vec<Destination>,
    reply: PlanDefinitionsReply,
}

impl Plan {
    pub fn new(caller: &Caller) -> Self {
        Self {
            dry_run: Reconciler::dry_run(caller),
            destinations: Vec::new(),
            listed: BTreeMap::new(),
            needed: BTreeMap::new(),
            reply: PlanDefinitionsReply::default(),
        }
    }

    pub async fn add(&mut self, index: u32, definition: Definition) {
        if self.reply.problems.len() < MAX_PROBLEMS
            && let Err(error) = self.check(index, definition).await
        {
            self.refuse(index, error.message);
        }
    }

    fn refuse(&mut self, index: u32, message: String) {
        if self.reply.problems.len() < MAX_PROBLEMS {
            self.reply.problems.push(DefinitionProblem { index, message });
        }
    }

    async fn check(&mut self, index: u32, definition: Definition) -> ApiResult<()> {
        let wanted = Wanted::parse(definition)?;
        let Wanted { model, path, .. } = &wanted;
        if let Some(parent) = Model::of(model.spec.parent)
            && !self.listed.get(&parent.address(wanted.parent())).is_some_and(|it| it.exists)
        {
            let is_explained = !self.reply.problems.is_empty();
            return if is_explained { Ok(()) } else { Err(ApiError::invalid("its parent must be defined first")) };
        }
        let address = model.address(path);
        if self.listed.contains_key(&address) {
            return Err(ApiError::invalid("it is defined twice"));
        }
        let outcome = self.dry_run.reconcile(&wanted).await;
        let exists = outcome.is_ok() || matches!(model.read(self.dry_run.at(path)), Ok(Some(_)));
        self.listed.insert(address, Listed { index, is_partial: wanted.is_partial, exists });
        let at = self.dry_run.at(path);
        for push in at.caller.take_deferred_checks() {
            if matches!(outcome, Ok(Outcome::Created | Outcome::Updated { .. })) {
                self.destinations.push(Destination { index, broker: at.broker_ref()?, push });
            }
        }
        match outcome? {
            Outcome::Unchanged => {}
            Outcome::Created => self.reply.changes.push(change("create", model, path.clone(), index)),
            Outcome::Updated { before, after } => {
                let settings = differences(model, &before, &after);
                self.reply.changes.push(PlannedChange { settings, ..change("update", model, path.clone(), index) });
            }
        }
        self.needed.extend(model.resource.needs(self.dry_run.at(path))?.into_iter().map(|it| (it, index)));
        Ok(())
    }

    pub async fn record_guesses(&self) -> ApiResult<()> {
        self.dry_run.guesses.record().await
    }

    pub async fn finish(&mut self, prune: bool) -> ApiResult<PlanDefinitionsReply> {
        if !self.reply.problems.is_empty() {
            return Ok(std::mem::take(&mut self.reply));
        }
        for (model, mut deletion) in rookery_base::blocking::run_blocking(|| self.unlisted())? {
            if !prune {
                self.reply.unlisted.push(deletion);
                continue;
            }
            let what = format!("{} {}", deletion.kind, deletion.path.join("/"));
            let is_reset = model.spec.delete.is_empty();
            let before = if is_reset { model.read(self.dry_run.at(&deletion.path))? } else { None };
            if let Some(&index) = self.needed.get(&model.address(&deletion.path)) {
                self.refuse(index, format!("it needs {what}, which is not in the file and would be pruned"));
            } else if let Err(error) = self.dry_run.delete(model, &deletion.path).await {
                self.refuse(deletion.index, format!("{what} cannot be pruned: {error}"));
            }
            // The defaults may allow more, so the plan shows them.
            if let Some(before) = before
                && let Some(after) = model.read(self.dry_run.at(&deletion.path))?
            {
                deletion.settings = differences(model, &before, &after);
            }
            self.reply.changes.push(deletion);
            tokio::task::yield_now().await;
        }
        Ok(std::mem::take(&mut self.reply))
    }

    /// The deletions of the children that have no definition, in the reverse order of creation.
    fn unlisted(&self) -> ApiResult<Vec<(&'static Model, PlannedChange)>> {
        let mut deletions = Vec::new();
        for ((kind, parent), listed) in self.listed.iter().filter(|(_, it)| !it.is_partial) {
            for model in Model::within(kind) {
                for path in model.paths(self.dry_run.at(parent))? {
                    let at = self.dry_run.at(&path);
                    // The broker of a hub stays or goes with that hub.
                    let is_hub = model.spec.kind == "broker" && at.caller.state.hub(at.broker()?.id).is_some();
                    if !is_hub && !self.listed.contains_key(&model.address(&path)) {
                        deletions.push((model, change("delete", model, path, listed.index)));
                    }
                }
            }
        }
        deletions.sort_by_key(|(model, _)| Reverse(model.rank()));
        Ok(deletions)
    }
}

fn change(action: &str, model: &Model, path: Vec<String>, index: u32) -> PlannedChange {
    PlannedChange { action: action.to_owned(), kind: model.spec.kind.to_owned(), path, index, settings: Vec::new() }
}

fn differences(model: &Model, before: &Settings, after: &Settings) -> Vec<SettingChange> {
    let shown =
        |name, old: &Value, new: &Value| SettingChange { name, before: old.to_string(), after: new.to_string() };
    let mut changes = Vec::new();
    for (name, old) in before {
        let new = &after[name];
        match (old, new) {
            _ if old == new => {}
            _ if model.is_secret(name) => changes.push(SettingChange { name: name.clone(), ..<_>::default() }),
            (Value::Object(old_members), Value::Object(new_members)) => {
                let members = BTreeSet::from_iter(old_members.keys().chain(new_members.keys()));
                let changed = members.into_iter().filter(|member| old[*member] != new[*member]);
                changes.extend(changed.map(|member| shown(format!("{name}.{member}"), &old[member], &new[member])));
            }
            _ => changes.push(shown(name.clone(), old, new)),
        }
    }
    changes
}
