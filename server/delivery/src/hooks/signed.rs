//! Signs a broker's requests to its hook and to the URLs of its push subscriptions.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rookery_base::clock::UnixMillis;
use rookery_edge::auth::{Headers, SigningKey};
use rookery_edge::outbound::{CONNECT_TIMEOUT, Method, Request};
use rookery_metadata::{Broker, Namespace};

/// Time limit of a request.
pub const DEADLINE: Duration = Duration::from_secs(10);
// A connection that takes too long must count as a server that hangs, and not as a broken connection.
const _: () = assert!(DEADLINE.as_secs() < CONNECT_TIMEOUT.as_secs());
/// Why a request cannot be signed.
pub const NO_KEY: &str = "this node cannot decrypt the broker's signing key";

/// The host name by which messages name their broker.
pub fn host_name(broker: &Broker, namespace: &Namespace, domain: &str) -> String {
    format!("{}.{}.{domain}", broker.name, namespace.name)
}

/// A POST of the JSON `body`, signed with `key`. Its answer may have `most` bytes.
pub fn request(key: &SigningKey, now: UnixMillis, url: &str, own: Headers, body: Vec<u8>, most: usize) -> Request {
    let time = now.seconds().to_string();
    let signature = STANDARD.encode(key.sign(&[time.as_bytes(), &body].concat()));
    let headers = [
        ("content-type", "application/json".to_owned()),
        ("x-signature-ed25519", signature),
        ("x-signature-timestamp", time),
        ("x-signature-key-id", key.kid.to_string()),
    ];
    let headers = headers.map(|(name, value)| (name.to_owned(), value)).into_iter().chain(own).collect();
    Request {
        url: url.to_owned(),
        method: Method::POST,
        headers,
        body: body.into(),
        timeout: DEADLINE,
        most,
        holder: None,
    }
}
