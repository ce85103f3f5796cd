//! The headers that say who calls: `authorization`, which has the API token, and the one in which the server notes the
//! caller's address.

use std::net::IpAddr;

/// The server sets this header of every request, whatever the caller sent in it.
pub(super) const ADDRESS: &str = "rookery-caller-address";

/// The token in `Bearer TOKEN`.
pub(super) fn bearer(header: &str) -> Option<&str> {
    let (scheme, token) = header.trim().split_once(' ')?;
    Some(token.trim()).filter(|token| scheme.eq_ignore_ascii_case("bearer") && !token.is_empty())
}

/// The address in [`ADDRESS`].
pub(super) fn address(header: &str) -> Option<IpAddr> {
    header.parse().ok()
}
