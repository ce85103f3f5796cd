//! Keeps private keys out of the settings that hold certificates.

use serde_json::Value;

use super::Settings;

/// The certificates and revocation lists in a PEM text. One file often has a certificate together with its private key.
pub fn public_parts(pem: &str) -> String {
    let parts = pem.split("-----BEGIN ").skip(1).filter_map(|part| {
        let (label, rest) = part.split_once("-----")?;
        let (content, _) = rest.split_once("-----END ")?;
        (!label.contains("PRIVATE")).then(|| format!("-----BEGIN {label}-----{content}-----END {label}-----"))
    });
    Vec::from_iter(parts).join("\n")
}

/// Removes private keys from the certificates with which a link or a push subscription connects.
pub(super) fn remove_private_keys(settings: &mut Settings) {
    for name in ["ca", "certificate"] {
        if let Some(Value::String(pem)) = settings.get_mut(name)
            && pem.contains("PRIVATE KEY-----")
            && pem.contains("CERTIFICATE-----")
        {
            *pem = public_parts(pem);
        }
    }
}
