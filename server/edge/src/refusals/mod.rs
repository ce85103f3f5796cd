//! Counts, logs and keeps what this node has refused its clients.

mod kind;
mod recent;

use std::collections::BTreeMap;

use parking_lot::Mutex;
use rookery_base::clock::UnixMillis;
use rookery_broker::core::{self, Applicant, Attempt};
use rookery_metadata::State;
use rookery_shard::worker_api::{RefusalsWanted, SeenRefusal, cut};

pub use self::kind::Kind;
use self::recent::Recent;

/// Something that a listener, the check of a credential or a worker has refused.
#[derive(Clone, Debug)]
pub struct Refusal {
    /// The client.
    pub who: Applicant,
    /// What it has tried.
    pub attempt: Attempt,
    /// The kind of reason.
    pub kind: Kind,
    /// The reason, for people. It contains no secret.
    pub why: String,
    /// The topic, or what else helps to find the cause.
    pub detail: String,
    /// How often.
    pub times: u64,
}

impl Refusal {
    /// One refusal without details.
    pub fn new(who: Applicant, attempt: Attempt, kind: Kind, why: &str) -> Self {
        Self { who, attempt, kind, why: why.to_owned(), detail: String::new(), times: 1 }
    }
}

impl From<core::Refusal> for Refusal {
    fn from(it: core::Refusal) -> Self {
        let kind = if it.is_for_other_owner() { Kind::OTHER_OWNER } else { Kind::of(it.attempt, it.why.reason) };
        let core::Refusal { who, attempt, why, topic, times, .. } = it;
        Self { detail: topic, times, ..Self::new(who, attempt, kind, why.what) }
    }
}

/// The refusals of a node since its start.
#[derive(Debug, Default)]
pub struct Refusals {
    recent: Mutex<Recent>,
    counts: Mutex<BTreeMap<(Attempt, &'static str), u64>>,
}

impl Refusals {
    /// Takes note of a refusal.
    pub fn note(&self, state: &State, now: UnixMillis, Refusal { who, attempt, kind, why, detail, times }: Refusal) {
        *self.counts.lock().entry((attempt, kind.label)).or_default() += times;
        let record = who.broker.and_then(|broker| state.broker(broker));
        let name = record.and_then(|it| Some(format!("{}.{}", it.name, state.namespace(it.namespace)?.name)));
        let (from, [client, why, detail]) = (who.from, [who.client, why, detail].map(|text| cut(&text)));
        let [what, kind, advice] = [attempt.name(), kind.label, kind.advice].map(str::to_owned);
        // The log sums these lines up by broker and kind. A field `client` would make it do so for each client.
        tracing::info!(broker = name, refusal = kind, id = client, %from, detail, "{what} refused: {why}");
        let broker = record.map(|it| it.id);
        let seen = SeenRefusal { broker, client, from, what, kind, why, detail, advice, times, first: now, last: now };
        self.recent.lock().add(record.map(|it| it.namespace), seen);
    }

    /// The latest ones first.
    pub fn list(&self, wanted: &RefusalsWanted) -> Vec<SeenRefusal> {
        self.recent.lock().list(wanted)
    }

    /// How many there were, by what was refused and the kind of reason.
    pub fn counts(&self) -> Vec<(Attempt, &'static str, u64)> {
        self.counts.lock().iter().map(|((attempt, kind), count)| (*attempt, *kind, *count)).collect()
    }
}
