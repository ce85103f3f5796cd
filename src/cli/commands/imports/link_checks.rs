//! Finds the links that the cluster would refuse, so that the dry run does too.

use rookery_edge::client::{ServerUrl, Trust, check_identity, tls_config};
use rookery_metadata::{BrokerLimits, Direction, LinkRule, MAX_LINK_RULES, Preset};
use rookery_proto::admin::{self, CreateLinkRequest};

/// The API's maximum of links for a broker.
const MAX_LINKS: usize = 16;
/// The API's maximum size of a link's password, key or certificates, in bytes.
const MAX_PEM_BYTES: usize = 8 << 10;

pub fn check_links(links: &[CreateLinkRequest]) -> Result<(), String> {
    if links.len() > MAX_LINKS {
        return Err(format!("the bridges need {} links, but a broker has at most {MAX_LINKS}", links.len()));
    }
    for (at, link) in links.iter().enumerate() {
        let has_same_id = |other: &CreateLinkRequest| other.url == link.url && other.client_id == link.client_id;
        if !link.client_id.is_empty() && links[..at].iter().any(has_same_id) {
            return Err(format!("link {}: another bridge has the same client ID at that server", link.name));
        }
        check_server(link)
            .and_then(|()| check_rules(&link.rules))
            .map_err(|why| format!("link {}: {why}", link.name))?;
    }
    Ok(())
}

fn check_rules(rules: &[admin::LinkRule]) -> Result<(), String> {
    if rules.len() > MAX_LINK_RULES {
        return Err(format!("it has {} topics, but a link has at most {MAX_LINK_RULES} rules", rules.len()));
    }
    let limits = BrokerLimits::of(Preset::Standard);
    for admin::LinkRule { filter, direction, local_prefix, remote_prefix, .. } in rules.iter().cloned() {
        let direction = match direction.as_str() {
            "in" => Direction::In,
            "both" => Direction::Both,
            _ => Direction::Out,
        };
        let rule = LinkRule { filter, direction, local_prefix, remote_prefix, qos: 0 };
        rule.check(&limits).map_err(|why| why.to_string())?;
    }
    Ok(())
}

fn check_server(link: &CreateLinkRequest) -> Result<(), String> {
    let CreateLinkRequest { url, mqtt_version, user_name, password, ca, certificate, key, .. } = link;
    let is_host = |host: &str| host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_:".contains(&byte));
    let url = url.parse::<ServerUrl>().ok().filter(|it| is_host(&it.host)).ok_or("its address must be HOST:PORT")?;
    if [password, ca, certificate, key].iter().any(|it| it.len() > MAX_PEM_BYTES) {
        return Err(format!("its CAs, certificate, key and password have at most {MAX_PEM_BYTES} bytes each"));
    }
    if mqtt_version == "3.1.1" && user_name.is_empty() && !password.is_empty() {
        return Err("MQTT 3.1.1 allows no password without a user name".to_owned());
    }
    if !ca.is_empty() {
        tls_config(&Trust::CaPem(ca.clone()), None).map_err(|why| format!("bridge_cafile: {why}"))?;
    }
    if certificate.is_empty() && key.is_empty() {
        return Ok(());
    }
    if !url.scheme.is_tls() {
        return Err("bridge_certfile and bridge_keyfile need bridge_cafile or bridge_capath".to_owned());
    }
    check_identity(certificate, key).map_err(|why| why.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::commands::links::parse_rule;

    #[test]
    fn rules_that_the_cluster_would_refuse_stop_the_dry_run() {
        let check = |rule: &str, count| {
            let rules = vec![parse_rule(rule).unwrap(); count];
            check_links(&[CreateLinkRequest { url: "mqtt://central:1883".into(), rules, ..<_>::default() }])
        };
        assert_eq!(check("$events/# out", MAX_LINK_RULES), Ok(()));
        assert!(check("$events/# out", MAX_LINK_RULES + 1).unwrap_err().contains("at most 128 rules"));
        assert!(check("$events/# in", 1).unwrap_err().contains("cannot publish to $events/#"));
    }
}
