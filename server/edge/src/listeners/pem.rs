//! Explains what is wrong with a certificate or a key, for the person who has the files.

use std::path::Path;

use rookery_base::clock::UnixMillis;
use rookery_config::TlsFiles;
use rookery_net::pki::{DynamicResolver, NameVerdict, PkiError};

use super::reload::{CertSource as _, Pem};

const CERTIFICATE: &str = "CERTIFICATE";
const KEY: &str = "PRIVATE KEY";

/// Reads the files as a node does, and checks that they are a certificate, valid at `now`, with its private key.
///
/// # Errors
/// What is wrong, and what to do.
pub fn check(files: &TlsFiles, now: UnixMillis) -> Result<(), String> {
    let pem = files.read().map_err(|error| error.to_string())?;
    let nobody = DynamicResolver::new(Box::new(|_| NameVerdict::Default), Vec::new());
    nobody.replace_files(&pem.cert, &pem.key, now).map_err(|error| explain(files, &pem, &error))
}

/// Why TLS refused the content of the files.
pub fn explain(files: &TlsFiles, pem: &Pem, error: &PkiError) -> String {
    let (cert, key) = (files.cert.display(), files.key.display());
    let (in_cert, in_key) = (labels(&pem.cert), labels(&pem.key));
    let certificate = |labels: &[&str]| labels.contains(&CERTIFICATE);
    let private = |labels: &[&str]| labels.iter().any(|label| label.ends_with(KEY));
    if !certificate(&in_cert) {
        return match private(&in_cert) && certificate(&in_key) {
            true => {
                format!("{cert} holds the key and {key} the certificate: swap listeners.tls_cert and listeners.tls_key")
            }
            false => format!("{cert} holds {}, not a certificate (listeners.tls_cert)", found(&in_cert)),
        };
    }
    if in_key.contains(&"ENCRYPTED PRIVATE KEY") || pem.key.contains("Proc-Type: 4,ENCRYPTED") {
        return format!("{key} is encrypted: remove its passphrase with `openssl pkey -in OLD -out NEW`");
    }
    if !private(&in_key) {
        return format!("{key} holds {}, not a private key (listeners.tls_key)", found(&in_key));
    }
    match error {
        PkiError::KeyMismatch => format!(
            "the key in {key} is not that of the first certificate in {cert}, which must be the server's own; those that signed \
             it follow"
        ),
        PkiError::Expired => format!("the certificate in {cert} has expired"),
        other => format!("{cert} and {key}: {other}"),
    }
}

/// The error for a file that is not text.
pub(super) fn binary(path: &Path) -> String {
    format!(
        "{} is not in PEM form, which begins with -----BEGIN; openssl converts it from DER (`openssl x509 -inform der`, `openssl \
         pkey -inform der`) or PKCS #12 (`openssl pkcs12 -nodes`)",
        path.display()
    )
}

fn found(labels: &[&str]) -> String {
    labels.first().map_or_else(|| "nothing in PEM form".to_owned(), |label| format!("a {}", label.to_ascii_lowercase()))
}

/// The labels of the parts of a PEM file.
fn labels(text: &str) -> Vec<&str> {
    text.lines().filter_map(|line| line.trim().strip_prefix("-----BEGIN ")?.strip_suffix("-----")).collect()
}
