//! Plain TCP clients are parked while their broker has a backlog.

use rookery_broker::core::Work;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::*;

const CONNACK: u8 = 0x20;

/// A worker with a backlog.
struct Storm {
    world: World,
    budgets: Arc<Budgets>,
    backlog: Vec<TcpStream>,
}

impl Storm {
    async fn new() -> Self {
        let budgets = Budgets::unlimited();
        let world = World::within(budgets.clone(), &on_loopback(), 1, Settings::default(), Bounds::new(1000));
        let backlog = world.backlog().await;
        until(|| world.sum(|stats| stats.connections_opened) == backlog.len() as u64).await;
        until(|| budgets.stats().unauthenticated == 0).await;
        Self { world, budgets, backlog }
    }

    /// Connects a client whose first bytes are there before its worker looks. Returns when the worker has taken it.
    async fn arrive(&self, packets: &[Packet]) -> TcpStream {
        let (resume, paused) = std::sync::mpsc::sync_channel::<()>(1);
        let (tell, is_paused) = tokio::sync::oneshot::channel();
        self.world.workers[0].mailbox().post(Mail::Sync(Box::new(move || _ = (tell.send(()), paused.recv()))));
        within(is_paused).await.unwrap();
        let mut client = self.world.tcp(Transport::Tcp).await;
        client.write_all(&bytes(packets)).await.unwrap();
        until(|| self.budgets.stats().unauthenticated > 0).await;
        drop(resume);
        until(|| self.budgets.stats().unauthenticated == 0).await;
        client
    }

    /// The connections that were opened besides the backlog.
    fn opened(&self) -> u64 {
        self.world.sum(|stats| stats.connections_opened) - self.backlog.len() as u64
    }

    /// Lets all waiting clients in.
    async fn end(&self) {
        self.world.fake.resume_claims();
        until(|| self.world.sum(|stats| stats.backlog.waiters(Work::Connects) as u64) == 0).await;
    }
}

fn publish() -> Packet {
    Packet::Publish(Box::new(Publish { topic: "t".into(), ..Publish::default() }))
}

#[tokio::test]
async fn r21_a_parked_client_is_served_and_one_that_hangs_up_gets_no_connection() {
    let storm = Storm::new().await;
    let mut stays = storm.arrive(&[connect("known-stays")]).await;
    let mut leaves = storm.arrive(&[connect("known-leaves")]).await;
    leaves.shutdown().await.unwrap();
    assert!(is_closed(&mut leaves).await);
    storm.end().await;
    assert_eq!(within(stays.read_u8()).await.unwrap(), CONNACK);
    until(|| storm.opened() > 0).await;
    assert_eq!(storm.opened(), 1);
}

#[tokio::test]
async fn r21_the_message_of_a_device_that_does_not_wait_for_its_connack_is_published() {
    let storm = Storm::new().await;
    let mut parked = storm.arrive(&[connect("known-parked")]).await;
    parked.write_all(&bytes(&[publish()])).await.unwrap();
    parked.shutdown().await.unwrap();
    drop(storm.arrive(&[connect("known-at-once"), publish()]).await);
    storm.end().await;
    until(|| storm.world.sum(|stats| stats.publishes_received) == 2).await;
}

#[tokio::test]
async fn r21_the_message_of_a_parked_device_that_resets_its_socket_is_published() {
    let storm = Storm::new().await;
    let mut parked = storm.arrive(&[connect("known-parked")]).await;
    parked.set_nodelay(true).unwrap();
    parked.write_all(&bytes(&[publish()])).await.unwrap();
    parked.set_zero_linger().unwrap();
    drop(parked);
    storm.end().await;
    until(|| storm.world.sum(|stats| stats.publishes_received) == 1).await;
}

#[tokio::test]
async fn a_stopping_worker_answers_its_parked_clients() {
    let storm = Storm::new().await;
    let mut parked = storm.arrive(&[connect("known-parked")]).await;
    storm.world.workers[0].mailbox().post(Mail::Stop { reason: ReasonCode::SERVER_SHUTTING_DOWN });
    let mut answer = Vec::new();
    within(parked.read_to_end(&mut answer)).await.unwrap();
    assert!(matches!(answer[..], [CONNACK, _, _, 0x80..=0xff, ..]), "{answer:?}");
}
