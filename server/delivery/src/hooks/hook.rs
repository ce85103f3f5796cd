//! A broker's hook, and one request to it: from the permit to begin to the verdicts about its messages.

use std::sync::Arc;

use rookery_base::ids::{BrokerId, ClientId};
use rookery_base::mutants::Mutant;
use rookery_base::quota::{Limits, Quota};
use rookery_broker::core::{HookMessage, Verdict};
use rookery_broker::{Mail, Mailbox};
use rookery_edge::auth::{Headers, SigningKey};
use rookery_edge::outbound::{OutboundError, Request};
use rookery_metadata::State;

use super::batch::{self, Decision};
use super::queue::{BATCH_BYTES, Batch};
use super::signed::{self, DEADLINE, NO_KEY};
use super::stats::{Fate, HookStats, Outcome};
use super::{Callee, Parts};

/// Largest answer, bytes: JSON has up to 14 bytes for each byte of a `Uint8Array`. A hook may also replace small
/// payloads by large ones, so the size of the request does not matter.
const ANSWER_MOST: usize = 16 * BATCH_BYTES;
/// Requests at a time. Further ones wait. The queue of each broker bounds its requests.
pub const REQUESTS: Limits = Limits { node: 256, account: 128, ..Limits::NONE };

/// A message, and the worker that waits for the answer.
pub struct Asked {
    pub answer: Arc<Mailbox>,
    pub message: HookMessage,
}

/// The hook of a broker as the metadata had it when a request began.
pub struct Hook {
    pub broker: BrokerId,
    pub url: String,
    /// The broker's host name.
    pub host: String,
    pub key: Option<Arc<SigningKey>>,
    pub deliver_on_failure: bool,
    /// Whether the request is sent again if its connection breaks.
    pub repeats: bool,
    /// The tenant's own headers; `None` if this node cannot decrypt them.
    pub headers: Option<Headers>,
}

/// How a request ended.
pub enum End {
    /// The workers have the verdicts. `outcome`: `None` if the hook was not asked, because all messages were late.
    Answered { publishers: Vec<ClientId>, outcome: Option<Outcome> },
    /// The broker has another hook now, or none. These messages have no verdicts yet.
    Replaced(Batch<Asked>),
}

/// The URL of the broker's hook, if it has one.
pub fn url_of(state: &State, broker: BrokerId) -> Option<&str> {
    state.broker(broker)?.settings.on_publish.as_deref()
}

/// What a worker is told: the token of each message, and what the hook decided.
type Verdicts = Vec<(u64, Verdict)>;

/// Tells each worker about its messages.
pub fn tell(stats: &HookStats, verdicts: impl Iterator<Item = (Asked, Verdict)>) {
    let mut workers: Vec<(Arc<Mailbox>, Verdicts)> = Vec::new();
    for (Asked { answer, message }, verdict) in verdicts {
        match workers.iter_mut().find(|(worker, _)| Arc::ptr_eq(worker, &answer)) {
            Some((_, told)) => told.push((message.token, verdict)),
            None => workers.push((answer, vec![(message.token, verdict)])),
        }
    }
    for (worker, told) in workers {
        stats.answered(told.len());
        worker.post(Mail::Hooked(told));
    }
}

impl Hook {
    /// Asks about a batch, and tells the workers.
    pub async fn request(&self, parts: &Parts, requests: &Quota, batch: Batch<Asked>) -> End {
        let stats = &parts.stats;
        let Batch { messages, late, publishers } = batch;
        let verdict = self.without_answer(stats, Fate::Late, late.len());
        tell(stats, late.into_iter().map(|asked| (asked, verdict.clone())));
        if messages.is_empty() {
            return End::Answered { publishers, outcome: None };
        }
        let asked: Vec<&HookMessage> = messages.iter().map(|asked| &asked.message).collect();
        let began = parts.clock.now();
        let decided = tokio::select! {
            decided = self.ask(parts, requests, &asked) => Some(decided),
            () = self.replaced(parts) => None,
        };
        let Some(decided) = decided else {
            return End::Replaced(Batch { messages, late: Vec::new(), publishers });
        };
        let outcome = decided.as_ref().map_or_else(|(outcome, _)| *outcome, |_| Outcome::Answered);
        let (took, error) = (parts.clock.now().since(began), decided.as_ref().err().map(|(_, why)| why.as_str()));
        stats.ended(outcome, took);
        parts.activity.note(&parts.state.borrow(), (self.broker, Callee::OnPublish), (parts.clock.wall(), took), error);
        let verdicts = self.verdicts(stats, decided, messages.len());
        tell(stats, messages.into_iter().zip(verdicts));
        End::Answered { publishers, outcome: Some(outcome) }
    }

    /// Waits until the broker has another hook, or none.
    async fn replaced(&self, parts: &Parts) {
        let mut state = parts.state.clone();
        let stops = state.wait_for(|state| url_of(state, self.broker) != Some(self.url.as_str())).await.is_err();
        if stops {
            std::future::pending::<()>().await;
        }
    }

    /// Sends a request, and reads the answer. The wait for a permit counts towards the time limit.
    async fn ask(
        &self,
        parts: &Parts,
        requests: &Quota,
        messages: &[&HookMessage],
    ) -> Result<Vec<Decision>, (Outcome, String)> {
        let no_key = || (Outcome::NoKey, NO_KEY.to_owned());
        let (key, headers) = self.key.as_ref().zip(self.headers.clone()).ok_or_else(no_key)?;
        let began = parts.clock.now();
        let rest = || DEADLINE.saturating_sub(parts.clock.now().since(began));
        let busy = |_| (Outcome::Timeout, "too many other requests to hooks take too long".to_owned());
        let holder = parts.state.borrow().holder(self.broker);
        let _permit = tokio::time::timeout(DEADLINE, requests.take(holder, 1)).await.map_err(busy)?;
        let body = batch::body(&self.host, messages);
        // The hook returns the messages, and one of them may be larger than a usual batch.
        let most = (2 * body.len()).clamp(ANSWER_MOST, 2 * ANSWER_MOST);
        let request = Request {
            timeout: rest(),
            holder: Some(holder),
            ..signed::request(key, parts.clock.wall(), &self.url, headers, body, most)
        };
        let mut answer = parts.web.send(request.clone()).await;
        if self.repeats && matches!(answer, Err(OutboundError::Failed { .. })) {
            // Servers close idle connections, sometimes just when a request is on its way.
            answer = parts.web.send(Request { timeout: rest(), ..request }).await;
        }
        let answer = answer.map_err(|error| (Outcome::of(&error), error.to_string()))?;
        if answer.status != 200 {
            return Err((Outcome::Status, format!("it responded with the HTTP status {}", answer.status)));
        }
        batch::decisions(messages, &answer.body).map_err(|why| (Outcome::Invalid, why))
    }

    /// The verdicts for a batch of `count` messages.
    fn verdicts(
        &self,
        stats: &HookStats,
        decided: Result<Vec<Decision>, (Outcome, String)>,
        count: usize,
    ) -> Vec<Verdict> {
        let decisions = match decided {
            Ok(decisions) => decisions,
            Err((Outcome::Timeout, _)) if Mutant::PassHookOnTimeout.is_on() => {
                return vec![Verdict::Publish(None); count];
            }
            Err((_, error)) => {
                let fate = if self.deliver_on_failure { "delivered without it" } else { "dropped" };
                tracing::warn!(broker = %self.host, %error, "the on-publish hook failed; its messages are {fate}");
                return vec![self.without_answer(stats, Fate::Failed, count); count];
            }
        };
        let verdict = |decision| {
            let (fate, verdict) = match decision {
                Decision::Keep => (Fate::Kept, Verdict::Publish(None)),
                Decision::Replace(payload) => (Fate::Changed, Verdict::Publish(Some(payload))),
                Decision::Drop => (Fate::NotReturned, Verdict::Drop),
                Decision::Invalid(why) => {
                    tracing::warn!(
                        broker = %self.host,
                        why,
                        "the on-publish hook returned a message that cannot be published; it is dropped"
                    );
                    (Fate::Invalid, Verdict::Drop)
                }
            };
            stats.decided(fate);
            verdict
        };
        decisions.into_iter().map(verdict).collect()
    }

    /// The verdict for `count` messages about which the hook has said nothing.
    fn without_answer(&self, stats: &HookStats, dropped: Fate, count: usize) -> Verdict {
        let fate = if self.deliver_on_failure { Fate::Unasked } else { dropped };
        (0..count).for_each(|_| stats.decided(fate));
        if self.deliver_on_failure { Verdict::Publish(None) } else { Verdict::Fail }
    }
}
