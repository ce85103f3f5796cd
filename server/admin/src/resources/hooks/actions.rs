//! The status of an on-publish hook, and its settings, which are changed together with its broker.

use rookery_base::ids::{BrokerId, LogIndex};
use rookery_delivery::hooks::Callee;
use rookery_metadata::{CommandBody, HookRules, RulesChange, SecretHeaders};
use rookery_proto::admin;
use rookery_query::requests::HookStatus;

use crate::api::audit::About;
use crate::api::filters::check_hooked;
use crate::api::headers::{headers_after_move, headers_change};
use crate::api::parse::{BrokerRef, name_of, non_empty, word};
use crate::api::{Access, ApiError, ApiResult, Call, Caller, Writer, rfc3339};

/// What happens to messages when the hook fails, by the names that callers use: whether they are delivered.
pub const ON_FAILURE: &[(&str, bool)] = &[("drop", false), ("deliver", true)];

/// The filter that selects all messages.
const ALL: &str = "#";

pub async fn status(call: Call, r: admin::HookStatusRequest) -> ApiResult<admin::HookStatusReply> {
    let target = BrokerRef::parse(&r.namespace, &r.broker)?;
    let caller = call.read(Access::VIEWER).await?;
    let broker = caller.broker(&target)?.id;
    let (answers, absent) = caller.ask_each(HookStatus(broker)).await;
    let latest = |callee: Callee| {
        let all = answers.values().map(|activity| &activity[callee as usize]);
        let ((ended, took), error) =
            (all.clone().filter_map(|it| it.last).max()?, all.filter_map(|it| it.error.as_ref()).max());
        Some(admin::HookActivity {
            last_request_on: rfc3339(ended),
            lag_ms: u64::try_from(took.as_millis()).unwrap_or(u64::MAX),
            last_error: error.map(|(_, why)| if caller.is_viewer() { "a request failed" } else { why }.to_owned()),
            last_error_on: error.map(|(at, _)| rfc3339(*at)),
        })
    };
    Ok(admin::HookStatusReply {
        on_publish: latest(Callee::OnPublish),
        hub_handlers: latest(Callee::HubHandler),
        absent,
    })
}

/// The URL of a hook; an empty text stands for none.
pub fn checked_url(caller: &Caller, text: &str) -> ApiResult<Option<String>> {
    let url = non_empty(text.trim().to_owned());
    url.iter().try_for_each(|url| caller.check_url("on_publish", url))?;
    Ok(url)
}

/// The change of a hook's headers. `url` is the one that the broker has afterwards.
pub fn checked_headers(
    caller: &Caller,
    broker: BrokerId,
    url: Option<&str>,
    lines: &[String],
) -> ApiResult<Option<Option<SecretHeaders>>> {
    let old = caller.state.broker(broker).map(|it| &it.settings);
    let kept = old.and_then(|it| it.on_publish_headers.as_ref());
    match (headers_change(caller, broker, lines)?, url) {
        (Some(Some(_)), None) => Err(ApiError::invalid("headers are for the on-publish hook, and the broker has none")),
        (None, None) => Ok(kept.map(|_| None)),
        (None, Some(url)) => {
            headers_after_move(kept, old.and_then(|it| it.on_publish.as_deref()).unwrap_or_default(), url)
        }
        (change, _) => Ok(change),
    }
}

/// Changes of the rules.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HookChange {
    /// The filters of the topics whose messages go to the hook; empty: all topics.
    pub topics: Option<Vec<String>>,
    /// Whether messages are delivered when the hook fails.
    pub deliver_on_failure: Option<bool>,
}

impl HookChange {
    /// Parses changes. An empty list or text changes nothing.
    pub fn parse(topics: Vec<String>, failure: &str) -> ApiResult<Self> {
        topics.iter().try_for_each(|filter| check_hooked(filter))?;
        let topics = match topics.iter().any(|topic| topic == ALL) {
            true => Some(Vec::new()),
            false => Some(topics).filter(|topics| !topics.is_empty()),
        };
        Ok(Self { topics, deliver_on_failure: word("on_publish_failure", failure, ON_FAILURE)? })
    }

    /// Adds what it changes to an audit record.
    pub fn audit(&self, about: About) -> About {
        let failure = self.deliver_on_failure.map(|deliver| name_of(deliver, ON_FAILURE));
        about.secret("on_publish_topics", self.topics.is_some()).setting("on_publish_failure", failure)
    }

    /// Refuses rules that the cluster would refuse. To be asked before anything is written.
    pub fn check(&self) -> ApiResult<()> {
        Ok(self.clone().of(HookRules::default()).check()?)
    }

    /// Changes the rules, after the broker's settings were changed at `index`. The action waits until every node follows
    /// them (P2).
    pub async fn write(self, caller: &Writer, broker: BrokerId, index: LogIndex) -> ApiResult<LogIndex> {
        if self == Self::default() {
            return Ok(index);
        }
        let rules = self.of(caller.after(index).await?.state.hook_rules(broker));
        caller.write_more(Some("hook"), CommandBody::Rules(RulesChange::SetHookRules { broker, rules })).await
    }

    /// The changed rules.
    fn of(self, rules: HookRules) -> HookRules {
        HookRules {
            topics: self.topics.unwrap_or(rules.topics),
            deliver_on_failure: self.deliver_on_failure.unwrap_or(rules.deliver_on_failure),
        }
    }
}
