//! For which messages a broker's on-publish hook is asked.

use rookery_base::ids::BrokerId;
use rookery_base::topics::validate_filter;
use serde::{Deserialize, Serialize};

use crate::apply::{Answer, Cx};
use crate::brokers;
use crate::outcome::{Outcome, Refused};
use crate::state::State;

/// Most filters of one hook.
pub const MAX_HOOK_TOPICS: usize = 32;
/// Most bytes of a hook's filters.
const MAX_HOOK_TOPIC_BYTES: usize = 4096;

/// The rules of one hook.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HookRules {
    /// Only messages whose topics match one of these filters go to the hook. Empty: all messages.
    pub topics: Vec<String>,
    /// Messages are delivered as they are when the hook fails. Otherwise they are dropped.
    pub deliver_on_failure: bool,
}

impl HookRules {
    /// Refuses rules that no hook can have.
    pub fn check(&self) -> Result<(), Refused> {
        let bytes: usize = self.topics.iter().map(String::len).sum();
        if self.topics.len() > MAX_HOOK_TOPICS || bytes > MAX_HOOK_TOPIC_BYTES {
            return Err(Refused::limit(format!(
                "a hook has at most {MAX_HOOK_TOPICS} filters with {MAX_HOOK_TOPIC_BYTES} bytes together"
            )));
        }
        for topic in &self.topics {
            validate_filter(topic)
                .map_err(|error| Refused::invalid(format!("filter {topic:?} of the hook: {error}")))?;
        }
        Ok(())
    }
}

impl State {
    /// The rules of the broker's hook.
    pub fn hook_rules(&self, broker: BrokerId) -> HookRules {
        self.broker(broker).map(|broker| broker.settings.hook.clone()).unwrap_or_default()
    }
}

pub(super) fn set(state: &mut State, cx: Cx, id: BrokerId, rules: &HookRules) -> Answer {
    let mut broker = brokers::existing(state, id)?.as_ref().clone();
    rules.check()?;
    let restricts = *rules != broker.settings.hook;
    broker.settings.hook = rules.clone();
    brokers::store(state, cx, broker, restricts);
    Ok(Outcome::Done)
}
