//! Custom domains of brokers.

use rookery_metadata::{CommandBody, DomainChange};
use rookery_net::pki::is_certifiable;
use rookery_proto::admin;
use rustls::pki_types::DnsName;

use super::message;
use crate::api::parse::BrokerRef;
use crate::api::{Access, ApiError, ApiResult, Call, Caller};

/// The cluster cannot verify who owns a name. A tenant who could claim one would get its clients and their passwords.
const OPERATOR: Access = Access::ADMIN.of_cluster();

pub async fn add_domain(call: Call, r: admin::BrokerDomainRequest) -> ApiResult<admin::Broker> {
    change(call, r, "add domain", |caller, domain| {
        check_unreserved(caller, &domain)?;
        Ok(DomainChange::Add(domain))
    })
    .await
}

pub async fn remove_domain(call: Call, r: admin::BrokerDomainRequest) -> ApiResult<admin::Broker> {
    change(call, r, "remove domain", |_, domain| Ok(DomainChange::Remove(domain))).await
}

async fn change(
    call: Call,
    r: admin::BrokerDomainRequest,
    action: &'static str,
    change: fn(&Caller, String) -> ApiResult<DomainChange>,
) -> ApiResult<admin::Broker> {
    let target = BrokerRef::parse(&r.namespace, &r.broker)?;
    let domain = parse(&r.domain)?;
    let caller = call.change(OPERATOR, action, &r.request_id, |it| it.about_broker(&target).with(&domain)).await?;
    let id = caller.broker(&target)?.id;
    message(&caller.apply(|| Ok(CommandBody::Domain(id, change(&caller, domain)?))).await?, id)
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

fn check_unreserved(caller: &Caller, domain: &str) -> ApiResult<()> {
    let shared = &caller.endpoint.domain;
    if domain == shared || domain.ends_with(&format!(".{shared}")) {
        return Err(ApiError::invalid(format!("a custom domain must be outside {shared} (node.domain)")));
    }
    let addresses = caller.state.nodes().filter_map(|node| node.card.addresses.peer.rsplit_once(':'));
    let mut hosts = addresses.map(|(host, _)| host).chain(caller.endpoint.names.iter().map(String::as_str));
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
