//! Checks how a link is to connect to a server.

use rookery_base::ids::LinkId;
use rookery_base::level::Level;
use rookery_base::rng::Rng;
use rookery_edge::auth::{LinkSecrets, Sealer};
use rookery_edge::client::{ClientError, ServerUrl, Trust, check_identity, tls_config};
use rookery_edge::outbound::MAX_URL_BYTES;
use rookery_metadata::{Remote, RemoteServer};
use rookery_proto::admin::UpdateLinkRequest;

use crate::api::parse::word;
use crate::api::{ApiError, ApiResult, Caller};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Version {
    V5,
    V311,
    /// 5.0, or else 3.1.1.
    Auto,
}

const VERSIONS: [(&str, Version); 4] =
    [("5.0", Version::V5), ("5", Version::V5), ("3.1.1", Version::V311), ("auto", Version::Auto)];
/// Longest protocol name in TLS, bytes (RFC 7301).
const MAX_ALPN_BYTES: usize = 255;
/// Longest client ID or user name, bytes.
const MAX_NAME_BYTES: usize = 1024;
/// Longest password, key, or list of certificates, bytes. All of them together fit into a command.
const MAX_PEM_BYTES: usize = 8 << 10;
/// Most URLs of a link besides its first.
const MAX_FURTHER_URLS: usize = 7;

/// Encrypts the secrets of one link.
pub struct Sealing<'a> {
    pub link: LinkId,
    pub sealer: &'a Sealer,
    pub rng: &'a dyn Rng,
}

/// The server that `r` describes. Without a client ID or a version, it has those of `before`.
pub fn server(
    r: &UpdateLinkRequest,
    before: Option<&RemoteServer>,
    level: Level,
    sealing: &Sealing<'_>,
) -> ApiResult<RemoteServer> {
    let names = [("client_id", &r.client_id), ("user_name", &r.user_name)].map(|it| (it, MAX_NAME_BYTES));
    let long = [("password", &r.password), ("ca", &r.ca), ("certificate", &r.certificate), ("key", &r.key)];
    let others = [(("url", &r.url), MAX_URL_BYTES), (("alpn", &r.alpn), MAX_ALPN_BYTES)];
    let further = r.further_urls.iter().map(|url| (("further_urls", url), MAX_URL_BYTES));
    let mut all = names.into_iter().chain(long.map(|it| (it, MAX_PEM_BYTES))).chain(others).chain(further);
    if let Some(((field, _), most)) = all.find(|((_, text), most)| text.len() > *most || text.contains('\0')) {
        return Err(ApiError::invalid(format!("{field}: it must have at most {most} bytes, and no NUL character")));
    }
    let url = url(&r.url).map_err(|why| ApiError::invalid(format!("url: {why}")))?;
    check_tls(&url, r).map_err(ApiError::invalid)?;
    let version = word("mqtt_version", &r.mqtt_version, &VERSIONS)?.unwrap_or(match before {
        Some(before) if before.is_mqtt_311 => Version::V311,
        Some(before) if before.falls_back => Version::Auto,
        None if level >= Level::LINK_RULES => Version::Auto,
        _ => Version::V5,
    });
    let is_mqtt_311 = version == Version::V311;
    if is_mqtt_311 && r.user_name.is_empty() && !r.password.is_empty() {
        return Err(ApiError::invalid("user_name: MQTT 3.1.1 allows no password without one"));
    }
    if r.round_robin && r.further_urls.is_empty() {
        return Err(ApiError::invalid("round_robin: it needs a further URL"));
    }
    let secrets = LinkSecrets { password: r.password.clone(), key: r.key.clone() };
    let usual_id = || before.map_or_else(|| generated_client_id(sealing.link), |it| it.client_id.clone());
    Ok(RemoteServer {
        url: url.to_string(),
        is_mqtt_311,
        client_id: if r.client_id.is_empty() { usual_id() } else { r.client_id.clone() },
        user_name: r.user_name.clone(),
        ca: r.ca.clone(),
        certificate: r.certificate.clone(),
        secrets: secrets.seal(sealing.link, sealing.sealer, sealing.rng),
        falls_back: version == Version::Auto,
        alpn: r.alpn.clone(),
        omits_bridge_bit: r.no_bridge_bit,
        further_urls: further_urls(&url, &r.further_urls)
            .map_err(|why| ApiError::invalid(format!("further_urls: {why}")))?,
        is_round_robin: r.round_robin,
    })
}

/// Every server takes a client ID of 23 letters and digits.
pub fn generated_client_id(link: LinkId) -> String {
    format!("rookery{:016x}", link.0 as u64)
}

/// Refuses an IP address to which this node may not connect, unless `allow_later` is set. Then returns whether the link
/// must wait until one of its addresses is allowed. The node checks every address again before it connects.
pub fn check_allowed(caller: &Caller, remote: &Remote, allow_later: bool) -> ApiResult<bool> {
    let Remote::Server(server) = remote else { return Ok(false) };
    let mut must_wait = true;
    for text in std::iter::once(&server.url).chain(&server.further_urls) {
        let allowed = url(text)
            .and_then(|url| caller.outbound.check_host(&url.host, url.scheme.is_tls()).map_err(|why| why.to_string()));
        match allowed {
            Ok(()) => must_wait = false,
            Err(_) if allow_later => {}
            Err(why) => return Err(ApiError::invalid(format!("url: {why}; add it there, or use --allow-later"))),
        }
    }
    Ok(must_wait)
}

fn further_urls(first: &ServerUrl, texts: &[String]) -> Result<Vec<String>, String> {
    if texts.len() > MAX_FURTHER_URLS {
        return Err(format!("a link has at most {MAX_FURTHER_URLS}"));
    }
    let checked = |text: &String| match url(text)? {
        url if url.scheme.is_tls() == first.scheme.is_tls() => Ok(url.to_string()),
        _ => Err("either all URLs of a link have TLS, or none".to_owned()),
    };
    texts.iter().map(checked).collect()
}

/// An error does not repeat the URL, which may contain a secret.
pub fn url(text: &str) -> Result<ServerUrl, String> {
    let url = text.parse::<ServerUrl>().map_err(|error| match error {
        _ if text.contains('@') => "it must not contain a user name or a password",
        ClientError::Url { problem, .. } => problem,
        _ => "it is not valid",
    })?;
    let is_host = url.host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_:".contains(&byte));
    if !is_host || !url.path.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err("its host or its path has a character that is not allowed".to_owned());
    }
    Ok(ServerUrl { host: url.host.to_ascii_lowercase(), ..url })
}

fn check_tls(
    url: &ServerUrl,
    UpdateLinkRequest { ca, certificate, key, alpn, .. }: &UpdateLinkRequest,
) -> Result<(), String> {
    let has_identity = !certificate.is_empty() || !key.is_empty();
    if !url.scheme.is_tls() && (has_identity || !ca.is_empty()) {
        return Err("certificates need a URL that begins with mqtts:// or wss://".to_owned());
    }
    if !url.scheme.is_tls() && !alpn.is_empty() {
        return Err("alpn: it needs a URL that begins with mqtts:// or wss://".to_owned());
    }
    if !ca.is_empty() {
        tls_config(&Trust::CaPem(ca.clone()), None).map_err(|why| format!("ca: {why}"))?;
    }
    if has_identity { check_identity(certificate, key).map_err(|why| why.to_string()) } else { Ok(()) }
}
