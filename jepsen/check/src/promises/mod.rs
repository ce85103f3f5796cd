//! The checkers: a function for each promise.

mod admin;
mod availability;
mod backup;
mod delivery;
mod events;
mod expiry;
mod failover;
mod hubs;
mod jobs;
mod nodes;
mod order;
mod overload;
mod restore;
mod retained;
mod servers;
mod shared;
mod takeover;
mod usage;
mod wills;

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};

pub use self::availability::RECOVERY;
pub use self::failover::{Wait, longest_waits};
pub use self::overload::{Bar, Figure, Trial, trials};
pub use self::usage::USAGE_RECORDED_WITHIN;
use crate::facts::Facts;
use crate::history::{Entry, SECOND, Time};

/// How long after it was healed a fault may still be the cause of a violation.
pub const AFTERMATH: Time = 30 * SECOND;

/// A promise of docs/concepts/guarantees.md, of a feature's guide, or of every run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Promise {
    P1,
    P2,
    P3,
    P4,
    P5,
    P6,
    P7,
    P8,
    P9,
    P10,
    P11,
    P12,
    P13,
    P14,
    P15,
    P16,
    P17,
    Shared,
    Expiry,
    Push,
    Postgres,
    Ingest,
    Backup,
    Restore,
    Usage,
    Availability,
    Failover,
    Health,
    Operation,
}

type Checker = fn(&Facts<'_>, &mut Finding);

const PROMISES: [(Promise, &str, Checker); 29] = [
    (Promise::P1, "changes by administrators last", admin::changes_last),
    (Promise::P2, "what is revoked is revoked everywhere", admin::revocations),
    (Promise::P3, "one connection for each client ID", takeover::check),
    (Promise::P4, "an acknowledged message reaches connected subscribers", delivery::connected),
    (Promise::P5, "messages wait for clients that are away", delivery::queued),
    (Promise::P6, "QoS 2 delivers once", delivery::once),
    (Promise::P7, "messages keep their order", order::check),
    (Promise::P8, "after SUBACK nothing is missed", delivery::just_subscribed),
    (Promise::P9, "all nodes have the same retained messages", retained::check),
    (Promise::P10, "a will is published once", wills::check),
    (Promise::P11, "subscribers get only what the hook returns", servers::hook),
    (Promise::P12, "memory is bounded", nodes::memory),
    (Promise::P13, "a node without a majority serves nobody", availability::minority),
    (Promise::P14, "each connection has two events", events::check),
    (Promise::P15, "a hub keeps what it accepts", hubs::check),
    (Promise::P16, "overload slows a cluster down, and never brings it down", overload::check),
    (Promise::P17, "a job stays until it is done, and a failing one stops no other", jobs::check),
    (Promise::Shared, "one member of a shared group gets each message", shared::check),
    (Promise::Expiry, "a message expires on time", expiry::check),
    (Promise::Push, "a push subscription delivers each message, in order", servers::push),
    (Promise::Postgres, "the table has each acknowledged message once", servers::postgres),
    (Promise::Ingest, "an accepted record is stored once", servers::ingest),
    (Promise::Backup, "a restored cluster has what the old one had", backup::check),
    (Promise::Restore, "a restored broker has what it had at its backup", restore::check),
    (Promise::Usage, "daily totals count each message once", usage::check),
    (Promise::Availability, "with a majority up, every node serves every client ID", availability::majority),
    (Promise::Failover, "after a crash, clients of the other nodes wait only briefly", failover::check),
    (Promise::Health, "\"ready\" and \"healthy\" are true", availability::health),
    (Promise::Operation, "no node panics or ends, and the manual's steps work", nodes::operation),
];

impl Promise {
    /// What it promises, in a few words.
    pub fn title(self) -> &'static str {
        PROMISES.iter().find(|(promise, ..)| *promise == self).map_or("", |(_, title, _)| title)
    }
}

impl fmt::Display for Promise {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&format!("{self:?}"))
    }
}

/// One case of a broken promise.
#[derive(Clone, Debug, Serialize)]
pub struct Violation {
    /// A word for what is wrong, such as `lost`.
    pub kind: &'static str,
    /// What is wrong.
    pub text: String,
    /// The indexes of the few entries that show it, in order.
    pub evidence: Vec<usize>,
    /// The kinds of faults that were active between the first and the last of these entries, or shortly before.
    pub during: BTreeSet<String>,
    /// The name of the known violation that this is a case of.
    pub known: Option<String>,
}

/// What a history shows about one promise.
#[derive(Clone, Debug, Serialize)]
pub struct Finding {
    /// The promise.
    pub promise: Promise,
    /// In how many cases it could have been broken.
    pub checked: usize,
    /// Further cases, of which the history does not show the end.
    pub undecided: usize,
    /// The cases in which it was broken.
    pub violations: Vec<Violation>,
}

impl Finding {
    fn broken(&mut self, kind: &'static str, evidence: impl IntoIterator<Item = usize>, text: String) {
        let evidence = evidence.into_iter().collect::<BTreeSet<_>>().into_iter().collect();
        self.violations.push(Violation { kind, text, evidence, during: BTreeSet::new(), known: None });
    }

    /// How many more things would be as promised if they arrived now.
    pub fn outstanding(&self) -> usize {
        self.undecided + self.violations.iter().filter(|violation| violation.kind.starts_with("lost")).count()
    }
}

/// Checks each promise.
pub fn check(entries: &[Entry]) -> Vec<Finding> {
    let facts = Facts::of(entries);
    let find = |(promise, _, checker): (Promise, &str, Checker)| {
        let mut finding = Finding { promise, checked: 0, undecided: 0, violations: Vec::new() };
        checker(&facts, &mut finding);
        for violation in &mut finding.violations {
            let time = |position: Option<&usize>| position.map_or(0, |position| facts.time(*position));
            let (from, until) = (time(violation.evidence.first()), time(violation.evidence.last()));
            let faults = facts.faults.between(from.saturating_sub(AFTERMATH), until);
            violation.during = faults.map(|fault| fault.kind.to_owned()).collect();
        }
        finding
    };
    PROMISES.into_iter().map(find).collect()
}
