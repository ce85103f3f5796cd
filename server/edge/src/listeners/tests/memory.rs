//! What connections can make a node hold, with and without a credential (P12).

use rookery_broker::budgets::FREE_BYTES;
use rookery_broker::mqtt::codec::QoS;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::frames::{BINARY, CLOSE, admitted, answer, connected, long, upgraded};
use super::*;
use crate::client::ClientError;

const KIB: usize = 1 << 10;
const MIB: usize = 1 << 20;

fn world(unauthenticated: usize, clients: usize) -> (World, Arc<Budgets>) {
    let budgets = Budgets::new(unauthenticated, clients);
    (World::within(budgets.clone(), &on_loopback(), 1, Settings::default(), Bounds::new(1000)), budgets)
}

async fn close_code(socket: &mut TcpStream) -> u16 {
    let (first, payload) = answer(socket).await;
    assert_eq!(first, CLOSE);
    u16::from_be_bytes([payload[0], payload[1]])
}

#[tokio::test]
async fn the_header_of_a_frame_counts_for_the_whole_frame() {
    let (world, budgets) = world(3 * MIB, usize::MAX);
    let mut sockets = Vec::new();
    for held in 1..=2 {
        sockets.push(upgraded(&world).await);
        sockets[held - 1].write_all(&long(BINARY, MIB as u64)).await.unwrap();
        until(|| budgets.stats().unauthenticated > held * MIB).await;
    }
    let mut third = upgraded(&world).await;
    third.write_all(&long(BINARY, MIB as u64)).await.unwrap();
    until(|| budgets.stats().evicted == 1).await;
    assert_eq!(world.listeners.connections(), 2);
    within(sockets[0].read_to_end(&mut Vec::new())).await.ok();
}

#[tokio::test]
async fn silent_connections_make_room_for_clients_at_every_listener() {
    for transport in ALL {
        let (world, budgets) = world(100 * KIB, usize::MAX);
        let mut served = world.connect(transport, "before").await;
        let mut silent = Vec::new();
        for _ in 0..60 {
            silent.push(world.tcp(transport).await);
        }
        let all_came = || world.listeners.stats()[&transport].accepted == 61;
        until(|| all_came() && budgets.stats().unauthenticated <= 100 * KIB).await;
        assert!(is_closed(&mut silent[0]).await);
        world.connect(transport, "after").await;
        served.ping().await.unwrap();
        drop(silent);
        until(|| budgets.stats().unauthenticated == 0).await;
    }
}

#[tokio::test]
async fn unfinished_packets_end_at_the_share_of_their_broker() {
    let (world, budgets) = world(usize::MAX, 1200 * KIB);
    let mut small = world.connect(Transport::Tcp, "small").await;
    let publish = Publish { topic: "a".into(), payload: vec![0; MIB - KIB].into(), ..Publish::default() };
    let sent = bytes(&[connect("large"), Packet::Publish(Box::new(publish))]);
    let (mut large, mut got) = (world.tcp(Transport::Tcp).await, Vec::new());
    within(large.write_all(&sent[..sent.len() - 1])).await.unwrap();
    within(large.read_to_end(&mut got)).await.unwrap();
    until(|| world.sum(|stats| stats.disconnects_sent.get(&0x97).copied().unwrap_or(0)) == 1).await;

    let mut framed = admitted(&world).await;
    framed.write_all(&long(BINARY, MIB as u64)).await.unwrap();
    assert_eq!(close_code(&mut framed).await, 1013);
    small.ping().await.unwrap();
    until(|| (budgets.stats().clients, budgets.stats().refused) == (0, 2)).await;
}

#[tokio::test]
async fn an_unfinished_tls_record_counts() {
    const SENT: usize = 16_000;
    let (world, budgets) = world(usize::MAX, MIB);
    let connector = TlsConnector::from(Arc::new(world.client_tls()));
    let name = ServerName::try_from(NAME).unwrap();
    let mut client = within(connector.connect(name, world.tcp(Transport::Tls).await)).await.unwrap();
    client.write_all(&bytes(&[connect("c")])).await.unwrap();
    assert_eq!(within(client.read_u8()).await.unwrap(), 0x20, "a CONNACK");
    let mut record = vec![0x17, 3, 3, 0x40, 0];
    record.resize(SENT, 0);
    client.get_mut().0.write_all(&record).await.unwrap();
    until(|| budgets.stats().clients > SENT - FREE_BYTES - KIB).await;
    drop(client);
    until(|| budgets.stats().clients == 0).await;
}

#[tokio::test]
async fn websockets_that_have_sent_a_large_message_leave_the_share_to_others() {
    let (world, budgets) = world(usize::MAX, MIB);
    let publish = Publish { topic: "a".into(), payload: vec![0; 200 * KIB].into(), ..Publish::default() };
    let (sent, mut open) = (bytes(&[Packet::Publish(Box::new(publish)), Packet::Pingreq]), Vec::new());
    for n in 0..10 {
        let mut socket = connected(&world, &format!("c{n}")).await;
        socket.write_all(&[&long(BINARY, sent.len() as u64)[..], &sent].concat()).await.unwrap();
        assert_eq!(answer(&mut socket).await, (BINARY, vec![0xd0, 0]), "client {n}");
        open.push(socket);
    }
    until(|| budgets.stats().clients == 0).await;
}

#[tokio::test]
async fn filters_end_at_the_share_of_their_broker_and_give_it_back() {
    let (world, budgets) = world(usize::MAX, 2 * MIB);
    let mut client = world.connect(Transport::Tcp, "c").await;
    let mut reasons = Vec::new();
    for n in 0..6 {
        let filter = format!("{n}{}", "x".repeat(60_000));
        reasons.push(match client.subscribe(&[(&filter, QoS::AtMostOnce)]).await {
            Ok(granted) => granted[0],
            Err(ClientError::Failed { reason, .. }) => reason,
            Err(other) => panic!("{other}"),
        });
    }
    assert_eq!(reasons, [[ReasonCode::SUCCESS; 3], [ReasonCode::QUOTA_EXCEEDED; 3]].concat());
    drop(client);
    until(|| budgets.stats().clients == 0).await;
}
