//! What commands have done to queues and notes that the shard's leader must act on.

use std::collections::{BTreeMap, BTreeSet};

use rookery_base::ids::{BrokerId, QueueId};

use super::{ClaimKey, FilterChange};
pub(super) use crate::worker_api::{Fate, ReportedMessages as Messages};
use crate::worker_api::{QueueReport, QueueReports};

/// Most owners in [`News::first_drops`]. A broadcast can overflow thousands of queues at once.
const FIRST_DROPS: usize = 16;

/// It is no part of the replicated state, so all are equal.
#[derive(Clone, Debug, Default)]
pub struct News {
    /// The messages that were dropped.
    pub dropped: BTreeMap<BrokerId, QueueReports>,
    /// The owners of some queues that have begun to drop messages at a limit. `dropped` has these messages.
    pub first_drops: Vec<ClaimKey>,
    /// The shared queues that have changed otherwise than by getting messages.
    pub shared: BTreeSet<ClaimKey>,
    /// The queues from which an administrator has removed messages. `dropped` has these messages.
    pub shortened: Vec<QueueId>,
    /// Whether notes without a session have changed.
    pub has_leftovers: bool,
    /// The changes of the filters, each with the version that it has made.
    pub filters: Vec<(u64, FilterChange)>,
}

impl News {
    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.dropped.is_empty() && self.shared.is_empty() && !self.has_leftovers && self.filters.is_empty()
    }

    pub(super) fn add_first_drop(&mut self, owner: &ClaimKey) {
        if self.first_drops.len() < FIRST_DROPS {
            self.first_drops.push(owner.clone());
        }
    }

    pub(super) fn add(&mut self, owner: &ClaimKey, fate: Fate, count: u64, messages: impl FnOnce() -> Messages) {
        let report = || QueueReport { owner: owner.client.clone(), fate, messages: messages() };
        self.dropped.entry(owner.broker).or_default().add(fate, count, report);
    }
}

impl PartialEq for News {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for News {}
