//! Reads the usage of brokers.

use rookery_base::ids::{AccountId, BrokerId};
use rookery_metadata::{Day, Position, Usage, UsageOwner};
use rookery_proto::admin;

use crate::api::{Access, ApiError, ApiResult, Call, Caller, Listed, Page, broker_by_id, from_rfc3339, rfc3339};
use crate::resources::clients::actions::Owners;

/// Most daily totals in one reply.
const MAX_ROWS: usize = 10_000;

/// An owner of usage, in the order of lists.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Named<'a> {
    namespace: &'a str,
    broker: &'a str,
    account: AccountId,
}

pub async fn current(call: Call, r: admin::CurrentUsageRequest) -> ApiResult<admin::CurrentUsageReply> {
    let owners = Owners::parse(&r.namespace, &r.broker)?;
    let caller = call.read(Access::VIEWER).await?;
    let brokers = brokers(&caller, &owners)?;
    let ids: Vec<_> = brokers.iter().map(|(_, id)| *id).collect();
    let found = caller.queries.usage(&ids).await;
    let rows = brokers.iter().map(|(named, id)| message(named, found.brokers.get(id).copied().unwrap_or_default()));
    Ok(admin::CurrentUsageReply {
        brokers: rows.collect(),
        complete: found.silent.is_empty() && !found.lacks_shard,
        absent: caller.node_names(found.silent),
    })
}

pub async fn days(call: Call, r: admin::UsageDaysRequest) -> ApiResult<Listed<admin::BrokerUsage>> {
    let owners = Owners::parse(&r.namespace, &r.broker)?;
    let period = parse_day("from", &r.from)?.unwrap_or_default()..=parse_day("to", &r.to)?.unwrap_or(Day(u64::MAX));
    if period.is_empty() {
        return Err(ApiError::invalid("from must not be after to"));
    }
    let caller = call.read(Access::VIEWER).await?;
    let mut all = if matches!(owners, Owners::All) { deleted_brokers(&caller) } else { Vec::new() };
    all.extend(brokers(&caller, &owners)?.into_iter().map(|(named, id)| (named, UsageOwner::Broker(id))));
    let rows = || {
        let with_days = all.iter().filter_map(|(named, owner)| Some((named, caller.state.usage_of(*owner)?)));
        with_days.flat_map(|(named, days)| days.range(period.clone()).map(move |(day, usage)| (named, *day, usage)))
    };

    let page = caller.page(&r.after, r.most);
    let page = Page { most: if page.most == 0 { MAX_ROWS } else { page.most.min(MAX_ROWS) }, ..page };
    let start = page.start()?;
    let last = start
        .as_ref()
        .map(|at| (Named { namespace: &at.namespace, broker: &at.name, account: AccountId(at.id) }, Day(at.time)));
    let following =
        rows().skip_while(|(named, day, _)| last.as_ref().is_some_and(|last| (*named, *day) <= (&last.0, last.1)));
    let listed = page.of_sorted(following, rows().count(), |(named, day, _)| Position {
        time: day.0,
        id: named.account.0,
        namespace: named.namespace.into(),
        name: named.broker.into(),
    });
    Ok(listed.map(|(named, day, usage)| admin::BrokerUsage { day: date(day), ..message(named, *usage) }))
}

/// The brokers that the caller asks for and may see, sorted.
fn brokers<'a>(caller: &'a Caller, owners: &Owners) -> ApiResult<Vec<(Named<'a>, BrokerId)>> {
    let ids = owners.brokers(caller)?.unwrap_or_else(|| caller.state.brokers().map(|broker| broker.id).collect());
    let mut all = Vec::new();
    for id in ids {
        let (namespace, broker) = broker_by_id(&caller.state, id)?;
        let named =
            Named { namespace: namespace.name.as_str(), broker: broker.name.as_str(), account: namespace.account };
        all.push((named, id));
    }
    all.sort();
    Ok(all)
}

/// One owner for each account that the caller may see as a whole.
fn deleted_brokers(caller: &Caller) -> Vec<(Named<'_>, UsageOwner)> {
    let accounts = caller.state.accounts().map(|account| account.id);
    accounts
        .filter(|account| caller.scope.covers(*account) && caller.grant.namespace.is_none())
        .map(|account| (Named { namespace: "", broker: "", account }, UsageOwner::DeletedBrokers(account)))
        .collect()
}

/// `None` if the text is empty.
fn parse_day(field: &str, text: &str) -> ApiResult<Option<Day>> {
    match from_rfc3339(&format!("{}T00:00:00.000000Z", text.trim())) {
        None if !text.is_empty() => {
            Err(ApiError::invalid(format!("{field} must be a date such as 2027-01-31, not {text:?}")))
        }
        start => Ok(start.map(Day::of)),
    }
}

fn date(day: Day) -> String {
    rfc3339(day.start()).chars().take_while(|it| *it != 'T').collect()
}

fn message(owner: &Named<'_>, usage: Usage) -> admin::BrokerUsage {
    admin::BrokerUsage {
        account: owner.account.to_string(),
        namespace: owner.namespace.to_owned(),
        broker: owner.broker.to_owned(),
        day: String::new(),
        connections: usage.connections,
        sessions: usage.sessions,
        queued_messages: usage.queued_messages,
        queued_bytes: usage.queued_bytes,
        retained_messages: usage.retained_messages,
        retained_bytes: usage.retained_bytes,
        received_messages: usage.received_messages,
        received_bytes: usage.received_bytes,
        sent_messages: usage.sent_messages,
        sent_bytes: usage.sent_bytes,
    }
}
