//! Carries out a plan. Every step can be repeated.

use std::collections::{BTreeSet, HashMap};

use rookery_base::plain::plain;
use rookery_metadata::{BrokerLimits, exceeds_ceiling};
use rookery_proto::admin::access_client::AccessClient;
use rookery_proto::admin::brokers_client::BrokersClient;
use rookery_proto::admin::ceilings_client::CeilingsClient;
use rookery_proto::admin::links_client::LinksClient;
use rookery_proto::admin::users_client::UsersClient;
use rookery_proto::admin::{
    Ceiling, CreateLinkRequest, DescribeAccessRequest, Link, ListCeilingsRequest, ListLinksRequest, ListUsersRequest,
    UpdateAccessRequest, UpdateBrokerRequest, UserRequest,
};
use rookery_telemetry::tell;

use super::OtherUsers;
use super::plan::{Plan, some_of};
use crate::cli::Failure;
use crate::cli::args::Of;
use crate::cli::commands::users::import;
use crate::cli::connect::{Api, call, request_id};
use crate::cli::pages::{Paging, read_pages};

/// Sets the ACLs before it admits users, so that no client has extra permissions during the import.
pub fn carry_out(api: &Api, of: &Of, plan: &Plan, other_users: Option<OtherUsers>) -> Result<(), Failure> {
    settle_other_users(api, of, plan, other_users)?;
    set_limits(api, of, plan)?;
    let Of { broker, namespace } = of.clone();
    let mut access = UpdateAccessRequest { namespace, broker, request_id: request_id(), ..plan.access.clone() };
    // Anonymous clients may need a certificate, and must not take the names of users.
    let anonymous_topics = access.anonymous_topics.take();
    let anonymous_any_name = access.anonymous_any_name.take();
    call!(api, AccessClient.update(access))?;
    if plan.access.certificates_as_users == Some(false) {
        // A password must not be enough meanwhile.
        update_broker(api, of, plan.broker.clone())?;
    }
    import(api, of, &plan.users, false)?;
    if plan.access.certificates_as_users == Some(true) {
        // The users' own denials hold by now.
        update_broker(api, of, plan.broker.clone())?;
    }
    if anonymous_topics.is_some() {
        let access = UpdateAccessRequest { anonymous_topics, anonymous_any_name, request_id: request_id(), ..access };
        call!(api, AccessClient.update(access))?;
    }
    make_links(api, of, &plan.links)
}

fn settle_other_users(api: &Api, of: &Of, plan: &Plan, choice: Option<OtherUsers>) -> Result<(), Failure> {
    let Of { broker, namespace } = of;
    let asked = ListUsersRequest { namespace: namespace.clone(), broker: broker.clone(), ..<_>::default() };
    let imported = BTreeSet::from_iter(plan.users.iter().map(|it| &it.name));
    let mut others = read_pages!(api, Paging::default(), UsersClient.list(asked).users)?;
    others.retain(|it| !imported.contains(&it.name));
    if others.is_empty() {
        return Ok(());
    }
    let names = some_of(&Vec::from_iter(others.iter().map(|it| plain(&it.name))));
    if choice == Some(OtherUsers::Delete) {
        for user in others {
            let Of { broker, namespace } = of.clone();
            let message = UserRequest { namespace, broker, name: user.name, request_id: request_id() };
            call!(api, UsersClient.delete(message))?;
        }
        tell(&format!("these users are not in the files, and were deleted: {names}"));
        return Ok(());
    }
    let asked = DescribeAccessRequest { namespace: namespace.clone(), broker: broker.clone() };
    let before = call!(api, AccessClient.describe(asked))?.user_topics;
    let after = plan.access.user_topics.clone().unwrap_or_default();
    let allows_any = !after.publish.is_empty() || !after.subscribe.is_empty();
    let is_restricted = before.is_some() || others.iter().any(|it| it.topics.is_some());
    if choice.is_none() && allows_any && is_restricted && before != Some(after) {
        let what = format!("these users are not in the files, but would get the imported ACL for all users: {names}");
        return Err(Failure::refused(what).hint("nothing was imported; add --other-users keep or --other-users delete"));
    }
    tell(&format!("these users are not in the files, and can still connect: {names}; see --other-users"));
    Ok(())
}

fn set_limits(api: &Api, of: &Of, plan: &Plan) -> Result<(), Failure> {
    let is_large = |(key, value): &(String, String)| {
        value.parse().is_ok_and(|value| BrokerLimits::allows_large_packets(key, value))
    };
    let (large, usual) = within_ceilings(api, of, plan.limits.clone())?.into_iter().partition(is_large);
    update_broker(api, of, UpdateBrokerRequest { limits: usual, ..<_>::default() })?;
    if large.is_empty() {
        return Ok(());
    }
    // A tenant's token cannot set this, but can import everything else.
    match update_broker(api, of, UpdateBrokerRequest { limits: large, ..<_>::default() }) {
        Err(failure) if !failure.may_pass() => {
            tell(&format!("the limit packet_bytes stays as it is: {failure}"));
            Ok(())
        }
        other => other,
    }
}

/// Lowers limits to their ceilings. Otherwise every import would be refused, because mosquitto has few limits.
fn within_ceilings(
    api: &Api,
    of: &Of,
    mut limits: HashMap<String, String>,
) -> Result<HashMap<String, String>, Failure> {
    let asked = ListCeilingsRequest { namespace: of.namespace.clone(), ..<_>::default() };
    for Ceiling { name, value: ceiling, .. } in call!(api, CeilingsClient.list(asked))?.ceilings {
        if let Some(text) = limits.get_mut(&name)
            && text.parse().is_ok_and(|value| exceeds_ceiling(&name, value, ceiling))
        {
            tell(&format!("the limit {name} is lowered to its ceiling of {ceiling}"));
            *text = ceiling.to_string();
        }
    }
    Ok(limits)
}

fn update_broker(api: &Api, of: &Of, change: UpdateBrokerRequest) -> Result<(), Failure> {
    let Of { broker, namespace } = of.clone();
    let message = UpdateBrokerRequest { namespace, broker, request_id: request_id(), ..change };
    call!(api, BrokersClient.update(message)).map(drop)
}

/// A link that cannot be created does not keep the others from being tried.
fn make_links(api: &Api, of: &Of, links: &[CreateLinkRequest]) -> Result<(), Failure> {
    let mut missing = Vec::new();
    for link in links {
        let name = &link.name;
        if let Some(it) = find_link(api, of, name)? {
            tell(&format!("link {name} exists already, and was not changed; its state is {}", plain(&it.state)));
            continue;
        }
        let Of { broker, namespace } = of.clone();
        let message = CreateLinkRequest { namespace, broker, request_id: request_id(), ..link.clone() };
        let failure = match call!(api, LinksClient.create(message)) {
            Ok(created) => {
                for warning in &created.warnings {
                    tell(&format!("warning: link {name}: {}", plain(warning)));
                }
                continue;
            }
            Err(failure) => failure,
        };
        // The call also fails if the link was created and its server is down.
        match find_link(api, of, name)? {
            Some(_) => tell(&failure.to_string()),
            None => missing.push(format!("link {name} was not created: {failure}")),
        }
    }
    if missing.is_empty() {
        return Ok(());
    }
    Err(Failure::refused(missing.join("; ")).hint("everything else is imported, and the command can be repeated"))
}

fn find_link(api: &Api, of: &Of, name: &str) -> Result<Option<Link>, Failure> {
    let asked = ListLinksRequest { namespace: of.namespace.clone(), broker: of.broker.clone(), ..<_>::default() };
    Ok(call!(api, LinksClient.list(asked))?.links.into_iter().find(|it| it.name == name))
}
