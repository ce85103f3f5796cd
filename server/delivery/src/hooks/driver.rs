//! Sends the requests of all hooks. One task keeps the queues; each request has a task of its own. A hanging hook
//! therefore delays only its broker's messages. Several hanging hooks delay only the brokers of their namespace.

use std::collections::HashMap;
use std::sync::Arc;

use rookery_base::conditions::ENDED;
use rookery_base::ids::{BrokerId, ClientId};
use rookery_base::quota::Quota;
use rookery_broker::core::Verdict;
use rookery_edge::auth::{SigningKey, signing_key, unseal_headers};
use rookery_metadata::State;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::hook::{Asked, End, Hook, REQUESTS, tell, url_of};
use super::queue::{Batch, Health, Next, Queue};
use super::stats::Outcome;
use super::{Arrived, Inbox, Parts, batch, signed};

/// A broker with messages that wait for its hook, or with a hook that fails.
#[derive(Default)]
struct Active {
    queue: Queue<Asked>,
    /// A pause ends soon.
    pauses: bool,
    /// The key that signed the last request.
    key: Option<Arc<SigningKey>>,
    /// The last request failed.
    fails: bool,
}

/// A task has ended.
enum Ended {
    Pause(BrokerId),
    Request(Hook, End),
}

struct Driver {
    parts: Arc<Parts>,
    /// Tells when the metadata changes.
    state: watch::Receiver<Arc<State>>,
    active: HashMap<BrokerId, Active>,
    requests: Quota,
    tasks: JoinSet<Ended>,
}

/// Runs until it is dropped.
pub(super) async fn run(parts: Arc<Parts>, inbox: Arc<Inbox>) {
    let mut driver = Driver::new(parts);
    loop {
        driver.step(&inbox).await;
    }
}

impl Driver {
    fn new(parts: Arc<Parts>) -> Self {
        let state = parts.state.clone();
        Self { parts, state, active: HashMap::new(), requests: Quota::new(REQUESTS), tasks: JoinSet::new() }
    }

    /// Waits until something happens, and deals with it.
    async fn step(&mut self, inbox: &Inbox) {
        tokio::select! {
            arrived = inbox.take() => self.arrived(arrived),
            Some(ended) = self.tasks.join_next() => match ended {
                Ok(ended) => self.ended(ended),
                Err(error) => tracing::error!(%error, "a request to a hook was aborted; please report this"),
            },
            // A node without hooks does not wake up for this.
            Ok(()) = self.state.changed(), if !self.active.is_empty() => {
                let state = self.state.borrow().clone();
                self.active.retain(|broker, active| active.is_needed(&state, *broker));
            }
        }
    }

    fn arrived(&mut self, arrived: Vec<Arrived>) {
        let now = self.parts.clock.now();
        let mut brokers = Vec::new();
        for Arrived { answer, messages } in arrived {
            for message in messages {
                let (broker, client, bytes) = (message.broker, message.client.clone(), batch::size(&message));
                let active = self.active.entry(broker).or_default();
                active.queue.add(now, &client, bytes, Asked { answer: answer.clone(), message });
                brokers.push(broker);
            }
        }
        brokers.sort_unstable();
        brokers.dedup();
        brokers.into_iter().for_each(|broker| self.ask(broker));
    }

    fn ended(&mut self, ended: Ended) {
        let broker = match ended {
            Ended::Pause(broker) => {
                if let Some(active) = self.active.get_mut(&broker) {
                    active.pauses = false;
                }
                broker
            }
            Ended::Request(hook, end) => {
                match end {
                    End::Answered { publishers, outcome } => self.answered(&hook, publishers, outcome),
                    End::Replaced(batch) => self.begin(hook.broker, batch),
                }
                hook.broker
            }
        };
        self.ask(broker);
    }

    fn answered(&mut self, hook: &Hook, publishers: Vec<ClientId>, outcome: Option<Outcome>) {
        let Some(active) = self.active.get_mut(&hook.broker) else { return };
        active.queue.answered(publishers, outcome.map(health));
        let fails = outcome.map_or(active.fails, |outcome| outcome != Outcome::Answered);
        if std::mem::replace(&mut active.fails, fails) && !fails {
            tracing::info!(target: ENDED, broker = %hook.host, "the on-publish hook responds again");
        }
    }

    /// Begins the requests that are due.
    fn ask(&mut self, broker: BrokerId) {
        loop {
            let Some(active) = self.active.get_mut(&broker) else { return };
            match active.queue.next(self.parts.clock.now()) {
                Next::Ask(batch) => self.begin(broker, batch),
                Next::Pause(time) if !active.pauses => {
                    active.pauses = true;
                    self.tasks.spawn(async move {
                        tokio::time::sleep(time).await;
                        Ended::Pause(broker)
                    });
                    break;
                }
                Next::Pause(_) | Next::Nothing => break,
            }
        }
        let state = self.state.borrow().clone();
        if self.active.get(&broker).is_some_and(|active| !active.is_needed(&state, broker)) {
            self.active.remove(&broker);
        }
    }

    /// Begins a request with `batch` to the hook that the broker has now.
    fn begin(&mut self, broker: BrokerId, batch: Batch<Asked>) {
        let Some(active) = self.active.get_mut(&broker) else { return };
        let state = self.state.borrow().clone();
        match active.hook(&self.parts, &state, broker) {
            Ok(hook) => {
                let (parts, requests) = (self.parts.clone(), self.requests.clone());
                self.tasks.spawn(async move {
                    let end = hook.request(&parts, &requests, batch).await;
                    Ended::Request(hook, end)
                });
            }
            Err(verdict) => {
                let all = batch.late.into_iter().chain(batch.messages);
                tell(&self.parts.stats, all.map(|asked| (asked, verdict.clone())));
                active.queue.answered(batch.publishers, Some(Health::Answers));
                active.fails = false;
            }
        }
    }
}

impl Active {
    /// The hook as the metadata has it now.
    ///
    /// # Errors
    /// There is none any more. The messages that wait for it get this verdict.
    fn hook(&mut self, parts: &Parts, state: &State, id: BrokerId) -> Result<Hook, Verdict> {
        let broker = state.broker(id).ok_or(Verdict::Drop)?;
        let namespace = state.namespace(broker.namespace).ok_or(Verdict::Drop)?;
        let url = url_of(state, id).ok_or(Verdict::Publish(None))?;
        let current = broker.active_key();
        if self.key.as_ref().map(|key| &key.kid) != current.map(|key| &key.kid) {
            self.key = current.and_then(|key| signing_key(&parts.sealer, key).ok()).map(Arc::new);
        }
        Ok(Hook {
            broker: id,
            url: url.to_owned(),
            host: signed::host_name(broker, namespace, &parts.domain),
            key: self.key.clone(),
            headers: unseal_headers(id, broker.settings.on_publish_headers.as_ref(), &parts.sealer).ok(),
            deliver_on_failure: state.hook_rules(id).deliver_on_failure,
            repeats: self.queue.is_reachable(),
        })
    }

    /// Whether this must be kept. A hook that fails is remembered without messages too: the next request may have to
    /// wait, and the log says when the hook answers again.
    fn is_needed(&self, state: &State, broker: BrokerId) -> bool {
        !self.queue.is_idle() || self.pauses || (self.fails && url_of(state, broker).is_some())
    }
}

fn health(outcome: Outcome) -> Health {
    match outcome {
        Outcome::Timeout => Health::Hangs,
        // A URL is refused after its host's name was looked up.
        Outcome::Unreachable | Outcome::Refused => Health::Unreachable,
        Outcome::Answered | Outcome::Status | Outcome::Invalid | Outcome::NoKey => Health::Answers,
    }
}

#[cfg(test)]
mod tests {
    use rookery_base::quota::Holder;
    use rookery_metadata::CommandBody;

    use super::*;
    use crate::hooks::tests::{A, World, message};

    #[tokio::test]
    async fn nothing_is_kept_of_a_broker_that_was_deleted_while_its_hook_failed() {
        let mut world = World::new();
        world.set_hook(A, Some("created"));
        let (mut driver, inbox) = (Driver::new(Arc::new(world.parts.clone())), Inbox::default());
        inbox.add(Arrived { answer: world.worker.clone(), messages: vec![message(A, "c", 1)] });
        let has_failed = |driver: &Driver| driver.active.get(&A).is_some_and(|a| a.fails && a.queue.is_idle());
        while !has_failed(&driver) {
            driver.step(&inbox).await;
        }
        assert!(driver.active[&A].key.is_some() && driver.requests.held(&Holder::NODE) == 0);
        world.apply(CommandBody::DeleteBroker { id: A });
        while !driver.active.is_empty() {
            driver.step(&inbox).await;
        }
    }
}
