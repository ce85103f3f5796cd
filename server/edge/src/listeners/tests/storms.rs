//! TLS handshakes wait while the CONNECTs of their broker do.

use rookery_broker::budgets::{SOCKET_BYTES, TLS_BYTES};
use rustls::ClientConnection;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::fake::BROKER;
use super::*;

/// The first byte of a ServerHello.
const HANDSHAKE_RECORD: u8 = 22;

impl World {
    /// Connects clients whose claims get no answer.
    pub(super) async fn backlog(&self) -> Vec<TcpStream> {
        self.fake.stall_claims();
        let mut clients = Vec::new();
        for number in 0..200 {
            let mut client = self.tcp(Transport::Tcp).await;
            client.write_all(&bytes(&[connect(&format!("device-{number}"))])).await.unwrap();
            clients.push(client);
        }
        until(|| self.fake.is_backlogged(BROKER)).await;
        clients
    }

    async fn hello(&self, name: &'static str) -> TcpStream {
        let mut hello = Vec::new();
        let mut tls = ClientConnection::new(Arc::new(self.client_tls()), name.try_into().unwrap()).unwrap();
        tls.write_tls(&mut hello).unwrap();
        let mut socket = self.tcp(Transport::Tls).await;
        socket.write_all(&hello).await.unwrap();
        socket
    }

    async fn until_waiting(&self, transport: Transport, count: u64) {
        until(|| self.listeners.stats()[&transport].waiting == count).await;
    }
}

#[tokio::test]
async fn r21_a_handshake_waits_for_the_backlog_of_its_broker_and_is_then_served() {
    for transport in [Transport::Tls, Transport::Wss] {
        let budgets = Budgets::unlimited();
        let world = World::within(budgets.clone(), &on_loopback(), 1, Settings::default(), Bounds::new(1000));
        let _backlog = world.backlog().await;
        let resume = async {
            world.until_waiting(transport, 1).await;
            until(|| (SOCKET_BYTES..TLS_BYTES).contains(&budgets.stats().unauthenticated)).await;
            world.fake.resume_claims();
        };
        within(async { tokio::join!(world.connect(transport, "late"), resume) }).await;
        assert_eq!(world.listeners.stats()[&transport].waiting, 0);
    }
}

#[tokio::test]
async fn r19_waiting_clients_keep_no_other_broker_out_even_from_the_same_address() {
    let bounds =
        Bounds { handshakes: 1, handshakes_per_address: 1, waiting_bytes: 3 * SOCKET_BYTES, ..Bounds::new(1000) };
    let world = World::with(1, Settings::default(), bounds);
    let mut clients = world.backlog().await;
    for count in 1..=2 {
        clients.push(world.hello(NAME).await);
        world.until_waiting(Transport::Tls, count).await;
    }
    assert!(is_closed(&mut world.hello(NAME).await).await);
    assert_eq!(world.refused(Transport::Tls, Refusal::HandshakeQueue), 1);

    let mut other = world.hello("other.acme.rookery.localhost").await;
    assert_eq!(within(other.read_u8()).await.unwrap(), HANDSHAKE_RECORD);
}

#[tokio::test]
async fn r21_a_client_that_gives_up_costs_no_handshake_and_the_newest_goes_first() {
    let world = World::with(1, Settings::default(), Bounds { handshakes: 1, ..Bounds::new(1000) });
    let (_backlog, mut clients) = (world.backlog().await, Vec::new());
    for count in 1..=3 {
        clients.push(world.hello(NAME).await);
        world.until_waiting(Transport::Tls, count).await;
    }
    clients[0].shutdown().await.unwrap();
    assert!(is_closed(&mut clients[0]).await);
    world.fake.resume_claims();
    assert_eq!(within(clients[2].read_u8()).await.unwrap(), HANDSHAKE_RECORD);
    assert_eq!(world.listeners.stats()[&Transport::Tls].waiting, 1);
}

#[tokio::test]
async fn r21_the_newest_goes_first_after_a_client_has_given_up_during_its_handshake() {
    let world = World::with(1, Settings::default(), Bounds { handshakes: 1, ..Bounds::new(1000) });
    let (_backlog, mut clients) = (world.backlog().await, Vec::new());
    for count in 1..=3 {
        clients.push(world.hello(NAME).await);
        world.until_waiting(Transport::Tls, count).await;
    }
    world.fake.resume_claims();
    assert_eq!(within(clients[0].read_u8()).await.unwrap(), HANDSHAKE_RECORD);
    clients[0].shutdown().await.unwrap();
    assert_eq!(within(clients[2].read_u8()).await.unwrap(), HANDSHAKE_RECORD);
    assert_eq!(world.listeners.stats()[&Transport::Tls].waiting, 1);
}

#[tokio::test]
async fn r21_the_newest_goes_first_after_a_client_has_given_up_at_its_worker() {
    let world = World::with(1, Settings::default(), Bounds { handshakes: 1, ..Bounds::new(1000) });
    let (mut backlog, mut clients) = (world.backlog().await, Vec::new());
    for count in 1..=3 {
        clients.push(world.hello(NAME).await);
        world.until_waiting(Transport::Tls, count).await;
    }
    backlog.pop();
    until(|| world.fake.has_reported_impatience()).await;
    world.fake.resume_claims();
    assert_eq!(within(clients[2].read_u8()).await.unwrap(), HANDSHAKE_RECORD);
    assert_eq!(world.listeners.stats()[&Transport::Tls].waiting, 2);
}

#[tokio::test]
async fn p12_a_waiting_client_is_closed_to_make_room_for_newer_connections() {
    let budgets = Budgets::new(1 << 20, usize::MAX);
    let world = World::within(budgets.clone(), &on_loopback(), 1, Settings::default(), Bounds::new(1000));
    let _backlog = world.backlog().await;
    let mut client = world.hello(NAME).await;
    world.until_waiting(Transport::Tls, 1).await;
    let _newer = Vec::from_iter((0..32).map(|_| budgets.unauthenticated(32 << 10)));
    assert!(is_closed(&mut client).await);
    assert_eq!(world.listeners.stats()[&Transport::Tls].waiting, 0);
}
