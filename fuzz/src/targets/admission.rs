//! The admission of nodes: a join request, which is parsed before its token is checked, and the encrypted secrets in
//! the metadata.

use std::sync::OnceLock;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use prost::Message;
use rookery_base::clock::UnixMillis;
use rookery_base::ids::{ClusterId, NodeId};
use rookery_base::rng::{Rng, SystemRng};
use rookery_edge::auth::Sealer;
use rookery_net::pki::{ClusterCa, public_key_hash, request_key_hash};
use rookery_proto::join::JoinRequest;

use super::{ensure, head};

const NOW: UnixMillis = UnixMillis(1_654_041_700_123);
const PURPOSE: &[u8] = b"a purpose";
const SECRET: &[u8] = b"a secret of some length";

/// The first byte selects the format: a join request, or only the DER of its certificate request. (Most changes to a
/// request in PEM would only damage the base64.) A certificate must be for the key in the request.
pub fn request(input: &[u8]) -> Result<(), String> {
    let (how, bytes) = head(input);
    let message = match how % 2 {
        0 => JoinRequest::decode(bytes).unwrap_or_default(),
        _ => JoinRequest { request_pem: pem(bytes), ..JoinRequest::default() },
    };
    let asked = request_key_hash(&message.request_pem);
    let signed = authority().issue_node_cert(&message.request_pem, NodeId(7), &message.hosts, NOW, &Zeros);
    let Ok(signed) = signed else { return Ok(()) };
    let certified = public_key_hash(&der(&signed)).map_err(|error| error.to_string())?;
    ensure(asked.as_ref().is_ok_and(|asked| *asked == certified), || format!("{asked:?} is not what was signed"))
}

/// Requests with an empty body; complete requests are in the corpus.
pub fn request_seeds() -> Vec<Vec<u8>> {
    vec![vec![0], vec![1]]
}

fn pem(der: &[u8]) -> String {
    let text = STANDARD.encode(der);
    format!("-----BEGIN CERTIFICATE REQUEST-----\n{text}\n-----END CERTIFICATE REQUEST-----\n")
}

fn der(pem: &str) -> Vec<u8> {
    let text: String = pem.lines().filter(|line| !line.starts_with('-')).collect();
    STANDARD.decode(text).unwrap_or_default()
}

/// Encrypted secrets. Only bytes that were encrypted with one of the keys may be decrypted, and they must give the
/// original secret.
pub fn sealed(input: &[u8]) -> Result<(), String> {
    let sealer = Sealer::new([5; 32], &[[6; 32]]);
    let opened = sealer.unseal(PURPOSE, input);
    ensure(opened.as_ref().is_ok_and(|secret| secret == SECRET) == is_seed(input), || format!("{opened:?}"))
}

/// A secret that was encrypted with the present key, and one with an older key.
pub fn sealed_seeds() -> Vec<Vec<u8>> {
    [[5; 32], [6; 32]].map(|key| Sealer::new(key, &[]).seal(PURPOSE, SECRET, &Zeros)).into()
}

fn is_seed(input: &[u8]) -> bool {
    static SEEDS: OnceLock<Vec<Vec<u8>>> = OnceLock::new();
    SEEDS.get_or_init(sealed_seeds).iter().any(|seed| seed == input)
}

fn authority() -> &'static ClusterCa {
    static AUTHORITY: OnceLock<ClusterCa> = OnceLock::new();
    AUTHORITY.get_or_init(|| ClusterCa::generate(ClusterId(1), NOW, &SystemRng).expect("an authority"))
}

/// Fills with zeros.
struct Zeros;

impl Rng for Zeros {
    fn fill(&self, out: &mut [u8]) {
        out.fill(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::corpus::from_hex;

    #[test]
    fn the_kept_requests_are_signed() {
        for text in [include_str!("../../corpus/request/message.hex"), include_str!("../../corpus/request/key.hex")] {
            let input = from_hex(text).expect("hexadecimal digits");
            assert_eq!(request(&input), Ok(()));
            let pem = if input[0] == 0 {
                JoinRequest::decode(&input[1..]).expect("a message").request_pem
            } else {
                pem(&input[1..])
            };
            assert!(authority().issue_node_cert(&pem, NodeId(7), &[], NOW, &Zeros).is_ok());
        }
    }

    #[test]
    fn what_was_sealed_opens() {
        assert!(sealed_seeds().iter().all(|seed| sealed(seed) == Ok(()) && is_seed(seed)));
        assert_eq!(sealed(b"not sealed"), Ok(()));
    }
}
