//! Links that sign in to the console. Browsers and terminals keep URLs, so a link has no API token but a *code*: the
//! token and an expiry, encrypted with the cluster's sealing key. Any node exchanges it for the token until then.
//!
//! A link for a named person has a new session instead of the caller's token, so the audit log can tell them apart.

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use rookery_base::clock::UnixMillis;
use rookery_proto::admin;

use crate::api::{Access, ApiError, ApiErrorKind, ApiResult, Call, Caller, Tools, Writer, rfc3339};
use crate::resources::tokens::actions::{NewToken, issue};

const PURPOSE: &[u8] = b"console link";
const USUAL_LINK_S: u64 = 300;
pub const MAX_LINK_S: u64 = 24 * 3600;
/// How much longer than its link a session is valid.
const SESSION_MS: u64 = 8 * 3_600_000;

pub async fn create_link(call: Call, r: admin::CreateConsoleLinkRequest) -> ApiResult<admin::ConsoleLink> {
    let seconds = r.expiration.unwrap_or(USUAL_LINK_S);
    if !(1..=MAX_LINK_S).contains(&seconds) {
        return Err(ApiError::invalid("a link to the console can be valid for 1 second to 1 day"));
    }
    let person = r.person.trim();
    let access =
        if person.is_empty() { Access::VIEWER.local() } else { Access::ADMIN.needed("a link for a named person") };
    let about = |it: &Caller| it.about().subject(person).with(format!("expiration={seconds}s"));
    let caller = call.audited(access, "create console link", about).await?;
    let off = || ApiError::precondition("this node serves no console: set its api.rest, and leave api.console on");
    let origin = caller.endpoint.console.as_ref().ok_or_else(off)?;
    let expires = UnixMillis(caller.clock.wall().0 + seconds * 1000);
    let token = if person.is_empty() { own_token(&caller).await? } else { session(&caller, person, expires).await? };
    let content = [&expires.0.to_be_bytes(), token.as_bytes()].concat();
    let code =
        BASE64_URL_SAFE_NO_PAD.encode(caller.sealer_for(&caller.state).seal(PURPOSE, &content, caller.rng.as_ref()));
    Ok(admin::ConsoleLink { url: format!("{origin}/console/#login={code}"), expires_on: rfc3339(expires) })
}

/// The link gives no new right. So without a quorum, or above a viewer's rate, only the node's log records it.
async fn own_token(caller: &Writer) -> ApiResult<String> {
    let (_, text) = caller.own_token()?;
    let noted = match caller.count_sign_in() {
        Ok(()) => caller.note_intent().await,
        Err(_) => {
            caller.omit_record();
            Err(ApiError::unavailable("this viewer has created too many links"))
        }
    };
    match noted {
        Err(ApiError {
            kind: ApiErrorKind::NoMajority | ApiErrorKind::Unavailable | ApiErrorKind::Unknown,
            message,
        }) => {
            tracing::warn!(who = caller.origin.name, why = message, "a console link may be missing from the audit log");
        }
        noted => noted?,
    }
    Ok(text.to_owned())
}

async fn session(caller: &Writer, person: &str, link_expires: UnixMillis) -> ApiResult<String> {
    let end = UnixMillis(link_expires.0 + SESSION_MS);
    let new = NewToken {
        name: person.to_owned(),
        scope: caller.scope,
        grant: caller.grant,
        expires: Some(caller.token.as_ref().and_then(|own| own.expires).map_or(end, |latest| latest.min(end))),
        is_session: true,
        group: None,
    };
    Ok(issue(caller, new).await?.secret)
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
