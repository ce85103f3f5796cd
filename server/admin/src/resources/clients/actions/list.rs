//! Lists, searches and sorts clients.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use rookery_base::ids::NodeId;
use rookery_base::level::Level;
use rookery_edge::auth::owners_named;
use rookery_proto::admin;
use rookery_shard::worker_api::{
    ClientKey, ClientOrder, ClientSearch, ClientsAsked, ClientsWanted, Ranked, SeenClient,
};

use super::{Owners, message, page_length, responsive, user_names};
use crate::api::parse::word;
use crate::api::search::substring;
use crate::api::{Access, ApiError, ApiResult, Call, Caller};

const ORDERS: [(&str, ClientOrder); 5] = [
    ("client_id", ClientOrder::ClientId),
    ("since", ClientOrder::Since),
    ("queued", ClientOrder::Queued),
    ("queued_bytes", ClientOrder::QueuedBytes),
    ("subscriptions", ClientOrder::Subscriptions),
];

struct Found {
    clients: Vec<SeenClient>,
    /// Where the page ends, unless it is the last one.
    end: Option<Ranked>,
    silent: BTreeSet<NodeId>,
}

pub async fn list(call: Call, r: admin::ListClientsRequest) -> ApiResult<admin::ListClientsReply> {
    let owners = Owners::parse(&r.namespace, &r.broker)?;
    let mut search = parse(&r)?;
    let needs_scan = search != ClientSearch { page: search.page.clone(), ..ClientSearch::default() };
    let caller = call.read(Access::VIEWER).await?;
    match owners.brokers(&caller)? {
        // To the nodes, no broker means all brokers.
        Some(brokers) if brokers.is_empty() => return Ok(admin::ListClientsReply::default()),
        brokers => search.page.brokers = brokers.unwrap_or_default(),
    }
    if !r.node.trim().is_empty() {
        search.node = Some(caller.node(r.node.trim())?);
    }
    let mut found = if needs_scan { scan(&caller, &search).await? } else { read_page(&caller, &search).await };
    user_names::fill_in(&caller, &mut found.clients, &[&r.user, &r.search]).await;
    Ok(admin::ListClientsReply {
        clients: found.clients.into_iter().filter_map(|seen| message(&caller, seen).ok()).collect(),
        next: found.end.map(|end| cursor(search.order, &end)).unwrap_or_default(),
        absent: caller.node_names(found.silent),
    })
}

fn parse(r: &admin::ListClientsRequest) -> ApiResult<ClientSearch> {
    substring(&r.search)?;
    let mut search = ClientSearch {
        page: ClientsWanted { prefix: r.prefix.as_str().into(), most: page_length(r.limit)?, ..<_>::default() },
        text: r.search.clone(),
        owners: if r.user.is_empty() { Vec::new() } else { owners_named(&r.user).into() },
        is_connected: word("state", &r.state, &[("connected", true), ("away", false)])?,
        order: word("sort", &r.sort, &ORDERS)?.unwrap_or_default(),
        reverse: r.reverse,
        ..ClientSearch::default()
    };
    if !r.address.is_empty() {
        let wrong = |_| ApiError::invalid(format!("address must be an IP address without a port, not {:?}", r.address));
        search.address = Some(r.address.parse::<IpAddr>().map_err(wrong)?.to_canonical());
        if search.order.is_by_queue() {
            return Err(ApiError::invalid("address cannot be combined with sorting by the queue"));
        }
    }
    if !r.after.is_empty() {
        let wrong = || ApiError::invalid("after must be the `next` of a response with the same order");
        let after = position(search.order, &r.after).ok_or_else(wrong)?;
        search.page.after = Some(after.key);
        search.after_value = after.value;
    }
    Ok(search)
}

/// A page in the order of the nodes' tables, which nodes of 0.2.0 return too.
async fn read_page(caller: &Caller, search: &ClientSearch) -> Found {
    let nodes = search.node.map_or_else(|| caller.live_nodes(), |node| vec![node]);
    let (mut found, mut silent) = caller.queries.clients(nodes, ClientsAsked::List(search.page.clone())).await;
    if caller.state.level() >= Level::DIAGNOSTICS {
        // Only its shard knows the whole queue of a connected client with a persistent session.
        let partial = found.clients.iter().filter(|it| it.connection.is_some() && it.session_expiry > 0);
        let keys = partial.map(|it| it.key.clone()).collect();
        let whole = look_up(caller, keys, &mut silent).await;
        for client in &mut found.clients {
            if let Some(whole) = whole.get(&client.key) {
                client.queued = whole.queued;
                client.queued_bytes = whole.queued_bytes;
            }
        }
    }
    Found { clients: found.clients, end: found.up_to.map(|key| Ranked { value: 0, key }), silent }
}

async fn scan(caller: &Caller, search: &ClientSearch) -> ApiResult<Found> {
    if caller.state.level() < Level::DIAGNOSTICS {
        return Err(ApiError::precondition(
            "searching, filtering and sorting clients need release 0.3.0 on every node: finish the upgrade, or use prefix",
        ));
    }
    let _permit = caller.search_permit().await;
    let replies = caller.queries.ask_all(caller.live_nodes(), search.clone()).await;
    let mut silent = replies.silent;
    let mut ranked = replies.by_node.into_values().flatten().collect();
    search.keep_first(&mut ranked);
    let has_more = ranked.len() > search.page.most;
    ranked.truncate(search.page.most);
    let mut rows = look_up(caller, ranked.iter().map(|it| it.key.clone()).collect(), &mut silent).await;
    // A client may have connected or disconnected since the scan.
    rows.retain(|_, row| search.is_connected.is_none_or(|wanted| wanted == row.connection.is_some()));
    let clients = ranked.iter().filter_map(|it| rows.remove(&it.key)).collect();
    Ok(Found { clients, end: if has_more { ranked.pop() } else { None }, silent })
}

async fn look_up(
    caller: &Caller,
    keys: Vec<ClientKey>,
    silent: &mut BTreeSet<NodeId>,
) -> BTreeMap<ClientKey, SeenClient> {
    if keys.is_empty() {
        return BTreeMap::new();
    }
    let (found, also_silent) = caller.queries.clients(responsive(caller, silent), ClientsAsked::LookUp(keys)).await;
    silent.extend(also_silent);
    found.clients.into_iter().map(|client| (client.key.clone(), client)).collect()
}

fn cursor(order: ClientOrder, Ranked { value, key: (broker, client) }: &Ranked) -> String {
    if order == ClientOrder::ClientId { format!("{broker}{client}") } else { format!("{value}.{broker}{client}") }
}

/// Reverses [`cursor`].
fn position(order: ClientOrder, cursor: &str) -> Option<Ranked> {
    let (value, key) = if order == ClientOrder::ClientId { ("0", cursor) } else { cursor.split_once('.')? };
    let (broker, client) = key.split_at_checked(32)?;
    Some(Ranked { value: value.parse().ok()?, key: (broker.parse().ok()?, client.into()) })
}

#[cfg(test)]
mod tests {
    use rookery_base::ids::BrokerId;

    use super::*;

    #[test]
    fn a_list_goes_on_where_it_ended() {
        for (order, value) in [(ClientOrder::ClientId, 0), (ClientOrder::Queued, 9)] {
            let last = Ranked { value, key: (BrokerId(7), "dé.v\n".into()) };
            assert_eq!(position(order, &cursor(order, &last)), Some(last));
            for bad in ["dev-7", "0000000000000000000000000000000é", &"x".repeat(40)] {
                assert_eq!(position(order, bad), None, "{bad}");
            }
        }
        assert!(page_length(1000).is_ok() && page_length(1001).is_err());
    }
}
