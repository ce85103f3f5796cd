//! `src/listeners/tests/records.rs` has whole connections with each suite.

use std::sync::Arc;

use allocation_counter::measure;
use rookery_base::clock::SystemClock;
use rustls::server::ResolvesServerCertUsingSni;

use super::*;
use crate::pki::{server_config_for_clients, server_config_with_certificates};

const HEADER_BYTES: usize = 5;

/// Both directions of each suite with a key of 32 bytes. rustls lets nobody else make a shorter key.
fn ciphers(provider: CryptoProvider) -> Vec<(Box<dyn MessageEncrypter>, Box<dyn MessageDecrypter>)> {
    let (key, iv) = ([1; 32], [2; 12]);
    let all = provider.cipher_suites.iter().filter_map(|suite| Some(suite.tls13()?.aead_alg));
    let both = |it: &dyn Tls13AeadAlgorithm| (it.encrypter(key.into(), iv.into()), it.decrypter(key.into(), iv.into()));
    let found: Vec<_> = all.filter(|it| it.key_len() == key.len()).map(both).collect();
    assert_eq!(found.len(), 2);
    found
}

fn seal(with: &mut dyn MessageEncrypter, plain: &[u8], sequence: u64) -> Vec<u8> {
    let plain =
        OutboundPlainMessage { typ: ContentType::Handshake, version: ProtocolVersion::TLSv1_3, payload: plain.into() };
    with.encrypt(plain, sequence).unwrap().encode()
}

fn open(with: &mut dyn MessageDecrypter, record: &[u8], sequence: u64) -> Result<Vec<u8>, Error> {
    let mut body = record[HEADER_BYTES..].to_vec();
    let record = InboundOpaqueMessage::new(ContentType::ApplicationData, ProtocolVersion::TLSv1_2, &mut body);
    Ok(with.decrypt(record, sequence)?.payload.to_vec())
}

#[test]
fn records_equal_those_of_rustls() {
    for ((mut sealing, mut opening), (mut usual, _)) in ciphers(provider()).into_iter().zip(ciphers(crypto_provider()))
    {
        for (sequence, length) in (u64::from(u32::MAX)..).zip([0, 1, 2000, 16_384, 17, 17]) {
            let plain = vec![7; length];
            let record = seal(&mut *usual, &plain, sequence);
            assert_eq!(seal(&mut *sealing, &plain, sequence), record);
            assert_eq!(open(&mut *opening, &record, sequence), Ok(plain));
        }
    }
}

#[test]
fn a_replayed_changed_or_shortened_record_is_refused() {
    for (mut sealing, mut opening) in ciphers(provider()) {
        let record = seal(&mut *sealing, b"open the door", 0);
        assert_eq!(open(&mut *opening, &record, 1), Err(Error::DecryptError));
        for at in HEADER_BYTES..record.len() {
            let mut changed = record.clone();
            changed[at] ^= 1;
            assert_eq!(open(&mut *opening, &changed, 0), Err(Error::DecryptError));
            assert_eq!(open(&mut *opening, &record[..at], 0), Err(Error::DecryptError));
        }
    }
}

#[test]
fn a_clients_key_stays_expanded_only_until_a_small_record() {
    let configs = [server_config_for_clients, server_config_with_certificates]
        .map(|config| config(Arc::new(ResolvesServerCertUsingSni::new()), &[], Arc::new(SystemClock)).unwrap());
    for (mut sealing, mut opening) in configs.iter().flat_map(|it| ciphers(CryptoProvider::clone(it.crypto_provider())))
    {
        assert!(size_of_val(&*sealing) <= 80 && size_of_val(&*opening) <= 80);
        let mut pass = |length| _ = open(&mut *opening, &seal(&mut *sealing, &vec![7; length], 0), 0).unwrap();
        assert_eq!([2, 5000, 5000, 2, 2].map(|length| measure(|| pass(length)).count_current), [0, 2, 0, -2, 0]);
    }
}
