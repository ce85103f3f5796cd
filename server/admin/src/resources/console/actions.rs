//! Links that sign in to the console. Browsers and terminals keep URLs, so a link has no API token but a *code*: the
//! token and an expiry, encrypted with the cluster's sealing key. Any node exchanges it for the token until then.

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use rookery_base::clock::UnixMillis;
use rookery_proto::admin;

use crate::api::{Access, ApiError, ApiResult, Call, Tools, rfc3339};

const PURPOSE: &[u8] = b"console link";
const USUAL_LINK_S: u64 = 300;
pub const MAX_LINK_S: u64 = 24 * 3600;

pub async fn create_link(call: Call, r: admin::CreateConsoleLinkRequest) -> ApiResult<admin::ConsoleLink> {
    let seconds = r.expiration.unwrap_or(USUAL_LINK_S);
    if !(1..=MAX_LINK_S).contains(&seconds) {
        return Err(ApiError::invalid("a link to the console can be valid for 1 second to 1 day"));
    }
    let caller = call.read(Access::VIEWER.local()).await?;
    let off = || ApiError::precondition("this node serves no console: set its api.rest, and leave api.console on");
    let origin = caller.endpoint.console.as_ref().ok_or_else(off)?;
    let expires = UnixMillis(caller.clock.wall().0 + seconds * 1000);
    let content = [&expires.0.to_be_bytes(), caller.own_token()?.1.as_bytes()].concat();
    let code =
        BASE64_URL_SAFE_NO_PAD.encode(caller.sealer_for(&caller.state).seal(PURPOSE, &content, caller.rng.as_ref()));
    Ok(admin::ConsoleLink { url: format!("{origin}/console/#login={code}"), expires_on: rfc3339(expires) })
}

/// The API token in the code of a link.
pub fn redeem(tools: &Tools, code: &str) -> ApiResult<String> {
    let refused = |why| ApiError::forbidden(format!("this link {why}: `rookery console` prints a new one"));
    let content =
        BASE64_URL_SAFE_NO_PAD.decode(code).ok().and_then(|sealed| tools.sealer.unseal(PURPOSE, &sealed).ok());
    match content.as_deref().and_then(<[u8]>::split_first_chunk) {
        None => Err(refused("is incomplete, or belongs to another cluster")),
        Some((expires, _)) if UnixMillis(u64::from_be_bytes(*expires)) <= tools.clock.wall() => {
            Err(refused("has expired"))
        }
        Some((_, token)) => Ok(String::from_utf8_lossy(token).into_owned()),
    }
}
