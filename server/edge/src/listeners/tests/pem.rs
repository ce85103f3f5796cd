//! Certificate files with the mistakes that people make.

use rookery_base::clock::UnixMillis;
use rookery_config::TlsFiles;

use super::*;
use crate::listeners::pem::{Setting, check};

/// From `openssl x509 -req` without extensions.
const VERSION_1: &str = "-----BEGIN CERTIFICATE-----
MIIBGDCBvwIUP4ZMSthg97J1iGzmO2mr9osFeCkwCgYIKoZIzj0EAwIwDjEMMAoG
A1UEAwwDb2xkMCAXDTI3MDEwMjA2NTY0NloYDzIwNTQwNTE5MDY1NjQ2WjAOMQww
CgYDVQQDDANvbGQwWTATBgcqhkjOPQIBBggqhkjOPQMBBwNCAAQm9MmTPFLUkll5
mcfWurLUFGnnO05Gu4ICO33vFJcdAmU7Bc3KaZju4NlvPhVKA7hGuudMkjnuXOYO
hbG40SuvMAoGCCqGSM49BAMCA0gAMEUCIE8zNPRmr6YS6CV17v4VtJjtu8HU9U5p
B6c5OGGzlfShAiEAu1zKD436YC8ZY337es0BJvdCPtcr4ML5hwVx1xwxpfU=
-----END CERTIFICATE-----
";

#[test]
fn what_is_wrong_with_certificate_files_is_said_in_words() {
    rookery_net::pki::install_crypto();
    let now = SystemClock.wall();
    let ca = ClusterCa::generate(ClusterId(1), now, &SystemRng).unwrap();
    let names = ["broker.example.com".to_owned()];
    let one = ca.issue_server_cert(&names, now, &SystemRng).unwrap();
    let other = ca.issue_server_cert(&names, now, &SystemRng).unwrap();
    let folder = std::env::temp_dir().join(format!("rookery-pem-{}", std::process::id()));
    std::fs::create_dir_all(&folder).unwrap();
    let files = TlsFiles { cert: folder.join("cert.pem"), key: folder.join("key.pem") };
    let said = |cert: &[u8], key: &[u8]| {
        std::fs::write(&files.cert, cert).unwrap();
        std::fs::write(&files.key, key).unwrap();
        check(Setting::Default, &files, now)
    };
    let (cert, key) = (one.chain_pem.as_bytes(), one.key_pem.as_bytes());
    assert_eq!(said(cert, key), Ok(()));
    assert_eq!(said(&[b"\xEF\xBB\xBF", cert].concat(), &[b"\xEF\xBB\xBF", key].concat()), Ok(()), "byte-order marks");
    let encrypted = one.key_pem.replace("PRIVATE KEY", "ENCRYPTED PRIVATE KEY");
    let request = one.chain_pem.replace("CERTIFICATE", "CERTIFICATE REQUEST");
    for (cert, key, words) in [
        (key, cert, "swap listeners.tls_cert and listeners.tls_key"),
        (key, key, "cert.pem holds a private key, not a certificate"),
        (request.as_bytes(), key, "cert.pem holds a certificate request, not a certificate"),
        (cert, cert, "key.pem holds a certificate, not a private key"),
        (VERSION_1.as_bytes(), key, "cert.pem: the certificate has X.509 version 1"),
        (&vec![b'x'; 2 << 20], key, "cert.pem: too large"),
        (cert, b"", "key.pem holds nothing in PEM form"),
        (cert, encrypted.as_bytes(), "key.pem is encrypted: remove its passphrase with `openssl pkey"),
        (cert, other.key_pem.as_bytes(), "is not that of the first certificate"),
        (b"\x30\x82\x01\xFF", key, "cert.pem is not in PEM form"),
    ] {
        let why = said(cert, key).unwrap_err();
        assert!(why.contains(words), "{why:?} has no {words:?}");
    }
    said(cert, key).unwrap();
    assert!(check(Setting::Rsa, &files, now).unwrap_err().contains("key.pem is not an RSA key"));
    assert!(check(Setting::Default, &files, UnixMillis(0)).unwrap_err().contains("not valid yet"));
    let later = UnixMillis(now.0 + 100 * 365 * 86_400_000);
    assert!(check(Setting::Default, &files, later).unwrap_err().ends_with("cert.pem has expired"));
    std::fs::remove_file(&files.key).unwrap();
    assert!(check(Setting::Default, &files, now).unwrap_err().contains("key.pem: No such file"));
    std::fs::remove_dir_all(&folder).unwrap();
}
