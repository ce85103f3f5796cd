//! Custom domains of brokers.

use rookery_base::ids::BrokerId;
use rookery_metadata::{CommandBody, DomainChange};
use rookery_net::pki::is_certifiable;
use rookery_proto::admin;
use rookery_query::certificates::HostNames;
use rustls::pki_types::DnsName;

use super::message;
use crate::api::parse::BrokerRef;
use crate::api::{Access, ApiError, ApiResult, Call, Caller, Writer};

/// The cluster cannot verify who owns a name. A tenant who could claim one would get its clients and their passwords.
const OPERATOR: Access = Access::ADMIN.of_cluster();

pub async fn add_domain(call: Call, r: admin::BrokerDomainRequest) -> ApiResult<admin::Broker> {
    let (caller, id, domain) = admit(call, &r, "add domain").await?;
    let names = node_names(&caller).await;
    let change = || {
        check_unreserved(&caller, &domain, &names)?;
        Ok(CommandBody::Domain(id, DomainChange::Add(domain)))
    };
    message(&caller.apply(change).await?, id)
}

pub async fn remove_domain(call: Call, r: admin::BrokerDomainRequest) -> ApiResult<admin::Broker> {
    let (caller, id, domain) = admit(call, &r, "remove domain").await?;
    message(&caller.apply(|| Ok(CommandBody::Domain(id, DomainChange::Remove(domain)))).await?, id)
}

/// Refuses the domains of a backup that [`add_domain`] would refuse as invalid.
pub(crate) async fn check_restored(caller: &Caller, domains: &[String]) -> ApiResult<()> {
    if domains.is_empty() {
        return Ok(());
    }
    let names = node_names(caller).await;
    domains.iter().try_for_each(|domain| check_unreserved(caller, &parse(domain)?, &names))
}

async fn node_names(caller: &Caller) -> Vec<String> {
    caller.queries.ask_all(caller.live_nodes(), HostNames).await.by_node.into_values().flatten().collect()
}

async fn admit(
    call: Call,
    r: &admin::BrokerDomainRequest,
    action: &'static str,
) -> ApiResult<(Writer, BrokerId, String)> {
    let target = BrokerRef::parse(&r.namespace, &r.broker)?;
    let domain = parse(&r.domain)?;
    let caller = call.change(OPERATOR, action, &r.request_id, |it| it.about_broker(&target).with(&domain)).await?;
    let id = caller.broker(&target)?.id;
    Ok((caller, id, domain))
}

fn parse(text: &str) -> ApiResult<String> {
    let name = DnsName::try_from(text.trim()).map_err(|_| {
        ApiError::invalid(
            "a domain is a host name in ASCII, such as mqtt.example.org; it cannot be an IP address, or have a wildcard, \
             a scheme or a port",
        )
    })?;
    Ok(name.as_ref().trim_end_matches('.').to_ascii_lowercase())
}

fn check_unreserved(caller: &Caller, domain: &str, node_names: &[String]) -> ApiResult<()> {
    let shared = &caller.endpoint.domain;
    if domain == shared || domain.ends_with(&format!(".{shared}")) {
        return Err(ApiError::invalid(format!("a custom domain must be outside {shared} (node.domain)")));
    }
    let addresses = caller.state.nodes().filter_map(|node| node.card.addresses.peer.rsplit_once(':'));
    let mut hosts = addresses.map(|(host, _)| host).chain(node_names.iter().map(String::as_str));
    if domain == "localhost"
        || !is_certifiable(domain)
        || hosts.any(|host| host.trim_end_matches('.').eq_ignore_ascii_case(domain))
    {
        return Err(ApiError::invalid(format!(
            "{domain} is a name of a node, which the clients of all brokers can use"
        )));
    }
    Ok(())
}
