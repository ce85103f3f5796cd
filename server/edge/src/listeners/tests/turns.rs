//! Which thread takes a worker's turns, and when.

use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Wake, Waker};

use futures_util::FutureExt as _;
use rookery_broker::budgets::{Budgets, Payer};
use rookery_broker::mqtt::codec::QoS;
use rookery_broker::pipe::Pipe;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::*;

/// Waits for `result`, while the worker without a thread runs.
async fn running<T>(worker: &mut (impl Future<Output = ()> + Unpin), result: impl Future<Output = T>) -> T {
    tokio::select! {
        () = worker => panic!("the worker has ended"),
        result = within(result) => result,
    }
}

/// Two workers. The first has no thread: it runs only while the test polls its future.
fn world_with_sleeper() -> (World, impl Future<Output = ()> + Unpin) {
    let mut work = None;
    let start = |config: WorkerConfig| match config.id {
        WorkerId(0) => {
            let (worker, its) = Worker::without_thread(config);
            work = Some(Box::pin(its));
            worker
        }
        _ => Worker::start(config).unwrap(),
    };
    let world =
        World::started_by(start, Budgets::unlimited(), &on_loopback(), 2, Settings::default(), Bounds::new(1000));
    (world, work.unwrap())
}

#[tokio::test]
async fn a_small_message_needs_no_turn_of_the_subscribers_thread() {
    let (world, mut work) = world_with_sleeper();
    let mut subscriber = running(&mut work, world.connect(Transport::Tcp, "subscriber")).await;
    let mut publisher = world.connect(Transport::Tcp, "publisher").await;
    running(&mut work, subscriber.subscribe(&[("t", QoS::AtMostOnce)])).await.unwrap();
    assert_eq!((&mut work).now_or_never(), None);

    for payload in ["first", "second"] {
        assert_eq!(
            within(publisher.publish("t", payload, QoS::AtLeastOnce, false)).await.unwrap(),
            ReasonCode::SUCCESS
        );
        assert_eq!(message(&mut subscriber).await.payload, payload);
    }

    publisher.publish("t", vec![7; 10_000], QoS::AtMostOnce, false).await.unwrap();
    until(|| !world.workers[0].mailbox().is_empty()).await;
    assert_eq!(running(&mut work, message(&mut subscriber)).await.payload.len(), 10_000);

    // The end of a worker closes its sockets, also while others could take its turns.
    assert_eq!((&mut work).now_or_never(), None);
    drop(work);
    assert!(within(subscriber.next()).await.is_err());
}

struct Bell(std::sync::mpsc::SyncSender<()>);

impl Wake for Bell {
    fn wake(self: Arc<Self>) {
        _ = self.0.try_send(());
    }
}

#[tokio::test]
async fn a_sleeper_is_woken_for_the_subscribers_that_another_thread_has_not_served() {
    let (world, mut work) = world_with_sleeper();
    let (mut subscribers, mut publishers) = (Vec::new(), Vec::new());
    for n in 0..12 {
        let mut subscriber = running(&mut work, world.connect(Transport::Tcp, &format!("subscriber-{n}"))).await;
        publishers.push(world.connect(Transport::Tcp, &format!("publisher-{n}")).await);
        running(&mut work, subscriber.subscribe(&[("t", QoS::AtMostOnce)])).await.unwrap();
        subscribers.push(subscriber);
    }
    let (rings, rung) = std::sync::mpsc::sync_channel(1);
    let waker = Waker::from(Arc::new(Bell(rings)));
    assert!(std::pin::Pin::new(&mut work).poll(&mut Context::from_waker(&waker)).is_pending());

    publishers[0].publish("t", "for all", QoS::AtMostOnce, false).await.unwrap();
    // This blocks the runtime, so no tick can wake the worker instead.
    rung.recv_timeout(Duration::from_secs(30)).expect("the worker is woken");
    for subscriber in &mut subscribers {
        assert_eq!(running(&mut work, message(subscriber)).await.payload, "for all");
    }
}

/// Posts a message whenever the worker handles the last one.
fn keep_busy(mailbox: Arc<Mailbox>, is_over: Arc<AtomicBool>) {
    if !is_over.load(Ordering::Relaxed) {
        mailbox.clone().post(Mail::Sync(Box::new(move || keep_busy(mailbox, is_over))));
    }
}

#[tokio::test]
async fn a_worker_that_never_sleeps_serves_clients_and_ticks() {
    let (world, is_over, mut clients) = (World::new(1), Arc::new(AtomicBool::new(false)), Vec::new());
    keep_busy(world.workers[0].mailbox().clone(), is_over.clone());
    for count in 1..=2 {
        clients.push(within(world.connect(Transport::Tcp, &format!("client-{count}"))).await);
        // Only a tick publishes this count.
        until(|| world.workers[0].stats().read().1 == count).await;
    }
    is_over.store(true, Ordering::Relaxed);
}

/// The flood also has output, so each turn serves it twice: for its input, and for its output.
#[tokio::test]
async fn a_flood_gets_the_same_share_of_each_turn() {
    const PINGS: usize = 1 << 16;
    let world = World::new(1);
    let mailbox = world.workers[0].mailbox().clone();
    let (near, mut far) = Pipe::pair(64 * PINGS, &Budgets::unlimited().of(Payer::Cluster));
    let admitted = Box::new(world.fake.admitted("flood"));
    mailbox.post(Mail::AdoptLocal {
        stream: near,
        from: world.address(Transport::Tcp),
        transport: Transport::Tcp,
        admitted,
    });
    far.write_all(&bytes(&[connect("flood")])).await.unwrap();
    assert!(within(far.read(&mut [0; 200])).await.unwrap() > 0);

    // Holds the worker at the start of its next turn, until the sender is dropped.
    let hold = || {
        let ((go_on, wait), (is_held, held)) =
            (std::sync::mpsc::sync_channel::<()>(0), tokio::sync::oneshot::channel());
        mailbox.post(Mail::Sync(Box::new(move || assert!(is_held.send(()).is_ok() && wait.recv().is_err()))));
        (go_on, held)
    };
    let (mut go_on, held) = hold();
    within(held).await.unwrap();
    far.write_all(&[0xc0, 0].repeat(24 * PINGS)).await.unwrap();
    let (mut answers, mut shares) = (vec![0; 64 * PINGS], Vec::new());
    for _ in 0..5 {
        let held;
        (go_on, held) = hold();
        within(held).await.unwrap();
        shares.push(far.read(&mut answers).now_or_never().map_or(0, Result::unwrap));
    }
    drop(go_on);
    assert_eq!(shares[2..], [shares[1]; 3], "{shares:?}");
    assert!(shares[1] > 0);
}

#[tokio::test]
async fn filters_for_a_sleeper_do_not_overtake_its_mail() {
    let (world, mut work) = world_with_sleeper();
    let mailbox = world.workers[0].mailbox();
    let applies = || rookery_shard::worker_api::WorkerPort::apply_asleep(&**mailbox, &[]);
    assert!(!applies(), "the worker has not begun");
    running(&mut work, until(applies)).await;
    mailbox.post(Mail::Sync(Box::new(|| ())));
    assert!(!applies());
}
