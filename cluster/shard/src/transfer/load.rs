//! Takes a broker's entries from a backup. The broker has a new ID and no other copy, so they need no staging: they go
//! into the ordinary tables, behind a closed gate.

use std::sync::Arc;

use rookery_base::ids::{BrokerId, ClientId, LogIndex, SessionId, SessionName};
use serde::{Deserialize, Serialize};

use crate::claims::wills::DueWill;
use crate::queues::shared::inner_filter;
use crate::{BackupEntry, ClaimKey, Delivery, Queue, Queued, ShardState};

/// A restored session that must join a shared queue, mostly in another shard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoadedMember<S> {
    /// The shared subscription.
    pub filter: Arc<str>,
    /// The client.
    pub client: ClientId,
    /// The session's new ID, or its name.
    pub session: S,
}

impl ShardState {
    pub(super) fn load(
        &mut self,
        broker: BrokerId,
        step: LogIndex,
        entries: Vec<BackupEntry>,
        queued: &mut Queued,
    ) -> Vec<LoadedMember<SessionId>> {
        let mut members = Vec::new();
        for mut entry in entries {
            entry.key_mut().broker = broker;
            members.extend(self.members_in(&entry));
            self.load_entry(entry, step, queued);
        }
        members
    }

    /// The backup's own list of members has old IDs, and a backup of 0.1.0 has none.
    fn members_in(&self, entry: &BackupEntry) -> Vec<LoadedMember<SessionId>> {
        let BackupEntry::Filters { key, filters } = entry else { return Vec::new() };
        let Some(session) = self.sessions.get(key).map(|session| session.id) else { return Vec::new() };
        let shared = filters.iter().filter(|(filter, it)| Delivery::by(*it).qos > 0 && inner_filter(filter).is_some());
        shared.map(|(filter, _)| LoadedMember { filter: filter.clone(), client: key.client.clone(), session }).collect()
    }

    fn load_entry(&mut self, mut entry: BackupEntry, step: LogIndex, queued: &mut Queued) {
        let key = entry.key().clone();
        if let BackupEntry::Shared { id: old, .. } = entry {
            if let Some(new) = self.add_shared(&key, None) {
                self.transfers.entry(key.broker).or_default().loaded.insert((key.client, old.0), new.0);
            }
            return;
        }
        let is_new = self.give_new_ids(&mut entry);
        match entry {
            BackupEntry::Session { .. } | BackupEntry::Partition { .. } if !is_new => {}
            BackupEntry::Will { epoch, delay, message, .. } => {
                // Even a will without a delay must wait for the gate.
                let delay = if self.sessions.contains_key(&key) { delay } else { 0 };
                self.put_due(&key, DueWill { epoch, at: self.time.saturating_add(delay), message });
            }
            BackupEntry::Partition { .. } => {
                // The shard's leader may have made an empty one before the gate was closed.
                self.evict_shared(&key);
                self.restore_entry(None, entry, queued);
                self.queues.partitions.entry(key).and_modify(|partition| partition.terms.as_of = step);
            }
            _ => {
                self.restore_entry(None, entry, queued);
                if let Some(session) = self.sessions.get(&key) {
                    self.queues.change(session.id.into(), Queue::lose_identifiers);
                }
            }
        }
    }

    /// Returns whether the entry has an ID that no earlier one had.
    fn give_new_ids(&mut self, entry: &mut BackupEntry) -> bool {
        let before = self.last_epoch;
        let ids = &mut self.transfers.entry(entry.key().broker).or_default().loaded;
        entry.visit_ids(|owner, id| {
            *id = *ids.entry((owner.clone(), *id)).or_insert_with(|| {
                self.last_epoch.0 += 1;
                self.last_epoch.0
            });
        });
        self.last_epoch > before
    }

    pub(super) fn join_loaded(&mut self, broker: BrokerId, members: Vec<LoadedMember<SessionName>>) {
        for LoadedMember { filter, client, session } in members {
            let key = ClaimKey { broker, client: filter };
            self.add_shared(&key, None);
            self.change_members(&key, |members| _ = members.insert(client, session));
        }
    }
}
