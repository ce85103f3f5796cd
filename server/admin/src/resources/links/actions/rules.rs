//! The rules of links in requests and replies.

use rookery_base::topics::bridge_of_state_topic;
use rookery_metadata::{Direction, LinkRule, Side};
use rookery_proto::admin;

use crate::api::ApiResult;
use crate::api::filters::{check_queued, check_selection};
use crate::api::parse::{name_of, word};

const DIRECTIONS: [(&str, Direction); 3] = [("out", Direction::Out), ("in", Direction::In), ("both", Direction::Both)];

pub fn parse(given: &[admin::LinkRule]) -> ApiResult<Vec<LinkRule>> {
    given.iter().cloned().map(rule).collect()
}

pub fn rule(
    admin::LinkRule { filter, direction, local_prefix, remote_prefix, qos }: admin::LinkRule,
) -> ApiResult<LinkRule> {
    let direction = word("direction", &direction, &DIRECTIONS)?.unwrap_or(Direction::Out);
    let qos = qos.map_or(2, |qos| u8::try_from(qos).unwrap_or(u8::MAX));
    let rule = LinkRule { filter, direction, local_prefix, remote_prefix, qos };
    match rule.source_filter(Side::Local) {
        Some(filter) if bridge_of_state_topic(&filter).is_none() => check_queued(&filter)?,
        _ => check_selection(&[rule.local_prefix.as_str(), &rule.filter].concat())?,
    }
    Ok(rule)
}

pub fn message(rule: &LinkRule) -> admin::LinkRule {
    let LinkRule { filter, direction, local_prefix, remote_prefix, qos } = rule.clone();
    let direction = name_of(direction, &DIRECTIONS).to_owned();
    admin::LinkRule { filter, direction, local_prefix, remote_prefix, qos: Some(qos.into()) }
}

/// For the audit log.
pub fn summary(rules: &[admin::LinkRule]) -> String {
    match rules {
        [admin::LinkRule { filter, direction, .. }] => {
            format!("filter={filter}, direction={}", if direction.is_empty() { "out" } else { direction })
        }
        _ => format!("rules={}", rules.len()),
    }
}
