//! Finds the links that the cluster would refuse, so that the dry run does too.

use rookery_edge::client::{ServerUrl, Trust, check_identity, tls_config};
use rookery_proto::admin::CreateLinkRequest;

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
        check_server(link).map_err(|why| format!("link {}: {why}", link.name))?;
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
