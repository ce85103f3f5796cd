//! The TLS stream of workers, over pipes that cut its records anywhere.

use futures_util::FutureExt as _;
use rookery_broker::tls::{TlsStream, UnsentRecords};
use rookery_net::pki::{KeyExchange, crypto_provider, server_config_for_clients};
use rustls::crypto::ring::cipher_suite::{TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384, TLS13_AES_128_GCM_SHA256};
use rustls::version::TLS13;
use rustls::{AlertDescription, NamedGroup, SupportedCipherSuite};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex};

use super::*;

type Ends = (tokio_rustls::client::TlsStream<DuplexStream>, TlsStream<DuplexStream>);

/// Both ends after the handshake. `record`: the largest record of both, bytes.
async fn ends(suite: SupportedCipherSuite, pipe: usize, record: Option<usize>) -> Ends {
    ends_with(suite, pipe, record, UnsentRecords::new(usize::MAX)).await
}

async fn ends_with(
    suite: SupportedCipherSuite,
    pipe: usize,
    record: Option<usize>,
    unsent: Arc<UnsentRecords>,
) -> Ends {
    let ((resolver, ca), (near, far)) = (resolver(), duplex(pipe));
    let mut server = Arc::unwrap_or_clone(
        server_config_for_clients(resolver, &[], Arc::new(SystemClock)).unwrap().get(KeyExchange::Usual),
    );
    let provider = CryptoProvider { cipher_suites: vec![suite], ..crypto_provider() };
    let mut client = trusting_with(provider, &ca, &[suite.version()]);
    (server.max_fragment_size, server.send_tls13_tickets, client.max_fragment_size) = (record, 0, record);
    let client = TlsConnector::from(Arc::new(client)).connect(ServerName::try_from(NAME).unwrap(), near);
    within(async { tokio::try_join!(client, TlsStream::accept(far, server.into(), Vec::new(), unsent)) }).await.unwrap()
}

#[tokio::test]
async fn bytes_arrive_whole_however_records_are_cut_and_keys_change() {
    let sent = Vec::from_iter((0..150_000_u32).map(|at| (at % 251) as u8));
    let of_tls13 = crypto_provider().cipher_suites.into_iter().filter(|suite| suite.version() == &TLS13);
    for suite in of_tls13.chain([TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384]) {
        for (pipe, record) in [(61, Some(64)), (1000, None), (1 << 20, Some(64)), (1 << 20, None)] {
            let (mut client, mut server) = ends(suite, pipe, record).await;
            assert_eq!(server.state().negotiated_key_exchange_group().unwrap().name(), NamedGroup::X25519);
            let (mut there, mut back) = (Vec::new(), Vec::new());
            let ask = async {
                for part in sent.chunks(70_000) {
                    client.write_all(part).await?;
                    assert_eq!(client.get_mut().1.refresh_traffic_keys().is_ok(), suite.version() == &TLS13);
                }
                client.shutdown().await?;
                client.read_to_end(&mut back).await
            };
            let echo = async {
                server.read_to_end(&mut there).await?;
                server.write_all(&there).await?;
                server.shutdown().await
            };
            within(async { tokio::try_join!(ask, echo) }).await.unwrap();
            assert!(back == sent, "{suite:?}, {pipe}, {record:?}");
        }
    }
}

#[tokio::test]
async fn writes_are_short_while_slow_clients_leave_too_many_records_unsent() {
    let (unsent, message) = (UnsentRecords::new(100_000), vec![7; 1 << 20]);
    let stall = async || {
        let (client, mut server) = ends_with(TLS13_AES_128_GCM_SHA256, 1000, None, unsent.clone()).await;
        let taken = server.write(&message).await.unwrap();
        assert!(server.write(&message).now_or_never().is_none());
        (taken, client, server)
    };
    let (first, second, third) = (stall().await, stall().await, stall().await);
    assert_eq!([first.0, second.0, third.0], [64 << 10, 64 << 10, 4 << 10]);

    drop(first);
    let fourth = stall().await;
    assert_eq!(fourth.0, 64 << 10, "a closed connection counts no more");

    let (taken, mut client, mut server) = second;
    let mut read = vec![0; taken];
    within(async { tokio::try_join!(server.flush(), client.read_exact(&mut read)) }).await.unwrap();
    assert_eq!(stall().await.0, 64 << 10, "nor do records that were sent");
}

#[tokio::test]
async fn a_short_read_leaves_most_of_a_flood_in_the_socket() {
    for (record, most) in [(Some(100), 4 << 10), (None, 19 << 10)] {
        let (mut client, mut server) = ends(TLS13_AES_128_GCM_SHA256, 1 << 20, record).await;
        client.write_all(&vec![7; 100_000]).await.unwrap();
        client.flush().await.unwrap();
        drop(client);
        assert!(server.read(&mut [0; 4 << 10]).await.unwrap() > 0);
        let left = server.get_mut().read_to_end(&mut Vec::new()).await.unwrap();
        let sent = record.map_or(100_000 + 7 * 22, |_| 100_000 + 100_000_usize.div_ceil(95) * 22);
        assert!(sent - left <= most, "{record:?}: {sent} sent, {left} left");
    }
}

#[tokio::test]
async fn nothing_is_read_after_a_damaged_record_and_the_client_hears_why() {
    let (mut client, mut server) = ends(TLS13_AES_128_GCM_SHA256, 1 << 16, None).await;
    client.write_all(b"a").await.unwrap();
    client.get_mut().0.write_all(&[&[23, 3, 3, 0, 20][..], &[0; 20]].concat()).await.unwrap();
    client.write_all(b"b").await.unwrap();
    assert_eq!(server.read_u8().await.unwrap(), b'a');
    for _ in 0..2 {
        assert_eq!(within(server.read_u8()).await.unwrap_err().kind(), io::ErrorKind::InvalidData);
    }
    let heard = within(client.read_u8()).await.unwrap_err().downcast::<rustls::Error>().unwrap();
    assert_eq!(heard, rustls::Error::AlertReceived(AlertDescription::BadRecordMac));
}

#[tokio::test]
async fn an_end_without_the_closing_record_is_an_error() {
    let (client, mut server) = ends(TLS13_AES_128_GCM_SHA256, 1 << 16, None).await;
    drop(client);
    assert_eq!(server.read_to_end(&mut Vec::new()).await.unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
}
