//! Parses a request for a new link. The dry run of an import uses the same checks, without a cluster.

use rookery_base::clock::UnixMillis;
use rookery_base::ids::{BrokerId, LinkId};
use rookery_base::level::Level;
use rookery_base::rng::Rng;
use rookery_edge::auth::Sealer;
use rookery_metadata::{BrokerLimits, CleanSession, Link, LinkOptions, LinkRule, Remote};
use rookery_proto::admin::{self, CreateLinkRequest, UpdateLinkRequest};

use super::rules;
use super::server::{Sealing, server};
use crate::api::parse::{name_in, word};
use crate::api::{ApiError, ApiResult};

pub const CLEAN_SESSIONS: [(&str, CleanSession); 4] = [
    ("none", CleanSession::Neither),
    ("local", CleanSession::Local),
    ("remote", CleanSession::Remote),
    ("both", CleanSession::Both),
];

/// The fields that name the other broker, and say how to connect to it.
pub fn destination(r: &CreateLinkRequest) -> UpdateLinkRequest {
    let r = r.clone();
    UpdateLinkRequest {
        namespace: r.namespace,
        to_namespace: r.to_namespace,
        to_broker: r.to_broker,
        url: r.url,
        further_urls: r.further_urls,
        round_robin: r.round_robin,
        mqtt_version: r.mqtt_version,
        client_id: r.client_id,
        user_name: r.user_name,
        password: r.password,
        ca: r.ca,
        certificate: r.certificate,
        key: r.key,
        alpn: r.alpn,
        no_bridge_bit: r.no_bridge_bit,
        ..<_>::default()
    }
}

fn single_rule(r: &CreateLinkRequest) -> admin::LinkRule {
    let CreateLinkRequest { filter, direction, local_prefix, remote_prefix, qos, .. } = r.clone();
    admin::LinkRule { filter, direction, local_prefix, remote_prefix, qos }
}

pub fn given_rules(r: &CreateLinkRequest) -> Vec<admin::LinkRule> {
    if r.rules.is_empty() { vec![single_rule(r)] } else { r.rules.clone() }
}

/// The first rule, and the further ones.
pub fn rules(r: &CreateLinkRequest) -> ApiResult<(LinkRule, Vec<LinkRule>)> {
    let is_single = single_rule(r) != admin::LinkRule::default();
    if is_single != r.rules.is_empty() {
        return Err(ApiError::invalid("give either a filter or a list of rules"));
    }
    let mut all = rules::parse(&given_rules(r))?;
    Ok((all.remove(0), all))
}

pub fn options(r: &CreateLinkRequest) -> ApiResult<LinkOptions> {
    Ok(LinkOptions {
        copies_retained: r.copy_retained,
        state_topic: r.state_topic.clone(),
        is_state_local: r.state_local_only,
        clean_session: word("clean_session", &r.clean_session, &CLEAN_SESSIONS)?.unwrap_or_default(),
    })
}

/// Checks one rule of a link to a server, for a broker with these limits.
///
/// # Errors
/// Why the API would refuse it.
pub fn check_rule(rule: &admin::LinkRule, limits: &BrokerLimits) -> ApiResult<()> {
    Ok(rules::rule(rule.clone())?.check(limits)?)
}

/// Checks all links of a broker with these limits. They must lead to servers.
///
/// # Errors
/// The first link that the API would refuse, and why.
pub fn check_links(requests: &[CreateLinkRequest], limits: &BrokerLimits, rng: &dyn Rng) -> ApiResult<()> {
    // Only the size of the encrypted secrets matters.
    let sealer = Sealer::new([0; 32], &[]);
    let mut links = Vec::new();
    for r in requests {
        let sealing = Sealing { link: LinkId(rng.u128()), sealer: &sealer, rng };
        let checked = link_to_server(r, &sealing).and_then(|link| {
            link.check_beside(&links, limits)?;
            Ok(link)
        });
        links.push(checked.map_err(|why| ApiError::invalid(format!("link {}: {why}", r.name)))?);
    }
    Ok(())
}

fn link_to_server(r: &CreateLinkRequest, sealing: &Sealing<'_>) -> ApiResult<Link> {
    let (first_rule, further_rules) = rules(r)?;
    Ok(Link {
        id: sealing.link,
        broker: BrokerId(0),
        name: name_in("name", &r.name)?,
        first_rule,
        remote: Remote::Server(server(&destination(r), None, Level::LATEST, sealing)?),
        paused: r.paused,
        created_on: UnixMillis::default(),
        modified_on: UnixMillis::default(),
        further_rules,
        options: options(r)?,
        former_filters: Vec::new(),
    })
}
