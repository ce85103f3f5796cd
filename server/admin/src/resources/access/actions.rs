//! Actions on a broker's rules for users, anonymous clients and certificates.

use rookery_base::topics::{DOLLAR_TOPICS, TopicRules, Variables};
use rookery_edge::auth::{PASSWORD_ROUNDS, password_rounds};
use rookery_edge::revocation_lists::{Source, authority_of, changes, fetch_lists, read_lists};
use rookery_metadata::{AccessChange, AccessPatch, Anonymous, CommandBody, RevocationList};
use rookery_proto::admin::{self, BrokerAccess};

use crate::api::audit::About;
use crate::api::filters::{topics_change, topics_message};
use crate::api::parse::{BrokerRef, name_of, non_empty, word};
use crate::api::{Access, ApiError, ApiResult, Call, Caller, Writer, rfc3339};

/// What happens to forbidden messages, and whether that is to drop them.
const FORBIDDEN: &[(&str, bool)] = &[("refuse", false), ("drop", true)];

pub async fn describe(call: Call, r: admin::DescribeAccessRequest) -> ApiResult<BrokerAccess> {
    let target = BrokerRef::parse(&r.namespace, &r.broker)?;
    message(&call.read(Access::VIEWER).await?, &target)
}

pub async fn update(call: Call, r: admin::UpdateAccessRequest) -> ApiResult<BrokerAccess> {
    let target = BrokerRef::parse(&r.namespace, &r.broker)?;
    if r.password_rounds.is_some_and(|rounds| !PASSWORD_ROUNDS.contains(&rounds)) {
        let (min, max) = PASSWORD_ROUNDS.into_inner();
        return Err(ApiError::invalid(format!("password_rounds must be between {min} and {max}")));
    }
    let patch = AccessPatch {
        user_topics: topics_change(r.user_topics, r.no_user_topics)?,
        anonymous: anonymous(topics_change(r.anonymous_topics, r.no_anonymous_topics)?, r.anonymous_any_name)?,
        certificate_topics: topics_change(r.certificate_topics, r.no_certificate_topics)?,
        certificates_are_users: r.certificates_as_users,
        admits_version_1: r.certificates_version_1,
        trusts_proxy: r.certificates_from_proxy,
        drops_forbidden: word("forbidden", &r.forbidden, FORBIDDEN)?,
        shares_sessions: r.share_sessions,
        password_rounds: r.password_rounds,
        upgrades_hashes: r.upgrade_hashes,
    };
    let about = |it: &Caller| audit(it.about_broker(&target), &patch);
    let caller = call.change(Access::USER, "update access", &r.request_id, about).await?;
    apply(&caller, &target, AccessChange::PatchRules(patch)).await
}

pub async fn add_crl(call: Call, r: admin::AddCrlRequest) -> ApiResult<BrokerAccess> {
    let (target, url) = (BrokerRef::parse(&r.namespace, &r.broker)?, r.url.trim());
    if url.is_empty() == r.pem.is_empty() {
        return Err(ApiError::invalid("give one of pem and url"));
    }
    let caller = call.change(Access::USER, "add revocation list", &r.request_id, |it| it.about_broker(&target)).await?;
    let (state, broker) = (&caller.state, caller.broker(&target)?.id);
    let authority = authority_of(state, broker).map_err(ApiError::precondition)?;
    let lists = if url.is_empty() {
        read_lists(r.pem.as_bytes(), "", authority)
    } else {
        caller.check_url("url", url)?;
        fetch_lists(&caller.outbound, state, broker, url).await
    };
    let lists = lists.map_err(ApiError::invalid)?;
    let mut commands =
        changes(state, broker, &lists, Source::Added, caller.clock.wall()).map_err(ApiError::precondition)?;
    // Even if nothing has changed, the reply must wait until every node has the lists.
    let last =
        commands.pop().unwrap_or_else(|| CommandBody::Access(broker, AccessChange::PatchRules(<_>::default()).into()));
    for command in commands {
        caller.write_part(command).await?;
    }
    message(&caller.apply(|| Ok(last)).await?, &target)
}

pub async fn remove_crl(call: Call, r: admin::RemoveCrlRequest) -> ApiResult<BrokerAccess> {
    let target = BrokerRef::parse(&r.namespace, &r.broker)?;
    let caller =
        call.change(Access::USER, "remove revocation list", &r.request_id, |it| it.about_broker(&target)).await?;
    apply(&caller, &target, AccessChange::RemoveLists(non_empty(r.url))).await
}

async fn apply(caller: &Writer, target: &BrokerRef, change: AccessChange) -> ApiResult<BrokerAccess> {
    message(&caller.apply(|| Ok(CommandBody::Access(caller.broker(target)?.id, change.into()))).await?, target)
}

fn anonymous(topics: Option<Option<TopicRules>>, any_name: Option<bool>) -> ApiResult<Option<Option<Anonymous>>> {
    match topics {
        Some(Some(topics)) => {
            if let Some(filter) =
                topics.filters().find(|it| *it != DOLLAR_TOPICS && Variables::of("x").resolve(it).is_err())
            {
                return Err(ApiError::invalid(format!(
                    "filter {filter:?}: an anonymous client has only ${{clientid}}"
                )));
            }
            Ok(Some(Some(Anonymous { topics, with_any_name: any_name.unwrap_or_default() })))
        }
        _ if any_name.is_some() => Err(ApiError::invalid("anonymous_any_name needs the topics of anonymous clients")),
        other => Ok(other.map(|_| None)),
    }
}

fn audit(about: About, patch: &AccessPatch) -> About {
    about
        .secret("user_topics", patch.user_topics.is_some())
        .setting("anonymous", patch.anonymous.as_ref().map(Option::is_some))
        .secret("certificate_topics", patch.certificate_topics.is_some())
        .setting("certificates_as_users", patch.certificates_are_users)
        .setting("certificates_version_1", patch.admits_version_1)
        .setting("certificates_from_proxy", patch.trusts_proxy)
        .setting("forbidden", patch.drops_forbidden.map(|drops| name_of(drops, FORBIDDEN)))
        .setting("share_sessions", patch.shares_sessions)
        .setting("password_rounds", patch.password_rounds)
        .setting("upgrade_hashes", patch.upgrades_hashes)
}

pub(crate) fn message(caller: &Caller, target: &BrokerRef) -> ApiResult<BrokerAccess> {
    let (state, broker) = (&caller.state, caller.broker(target)?.id);
    let rules = state.access_rules(broker);
    let crl = |RevocationList { head, revoked }: &RevocationList| admin::Crl {
        issuer: head.issuer.clone(),
        url: caller.shown_url(&head.url),
        revoked: revoked.len() as u64,
        issued_on: rfc3339(head.issued),
        next_update_on: head.next_update.map(rfc3339).unwrap_or_default(),
        verified: head.is_verified,
    };
    Ok(BrokerAccess {
        user_topics: rules.user_topics.as_ref().map(topics_message),
        anonymous_topics: rules.anonymous.as_ref().map(|it| topics_message(&it.topics)),
        certificate_topics: rules.certificate_topics.as_ref().map(topics_message),
        anonymous_any_name: rules.anonymous.as_ref().is_some_and(|it| it.with_any_name),
        certificates_as_users: rules.certificates_are_users,
        certificates_version_1: rules.admits_version_1,
        certificates_from_proxy: rules.trusts_proxy,
        share_sessions: rules.shares_sessions,
        password_rounds: password_rounds(state, broker).get(),
        upgrade_hashes: rules.upgrades_hashes,
        forbidden: name_of(rules.drops_forbidden, FORBIDDEN).to_owned(),
        users: state.user_count(broker) as u64,
        crls: state.revocation_lists(broker).iter().map(crl).collect(),
    })
}
