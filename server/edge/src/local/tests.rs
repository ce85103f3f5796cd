use std::assert_matches;
use std::time::Duration;

use std::sync::atomic::Ordering;

use bytes::Bytes;
use futures_util::FutureExt as _;
use rookery_broker::core::{Settings, Transport};
use rookery_broker::mqtt::codec::{Connect, Packet, PacketId, Publish, QoS, ReasonCode, Version};

use super::body::BODY_BYTES;
use super::testing::{Fake, subscribed};
use super::*;
use crate::client::message;
use crate::client::testing::Script;

const FROM: std::net::SocketAddr = std::net::SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 0);

fn publish(topic: &str, payload: &str) -> Publish {
    message(topic, payload.to_owned(), QoS::AtLeastOnce)
}

#[tokio::test]
async fn the_broker_s_limits_and_the_client_s_rights_hold() {
    let settings =
        Settings { max_packet: 30, max_qos: QoS::AtLeastOnce, retain_available: false, ..Settings::default() };
    let fake = Fake::new(settings);
    let local = fake.local();
    for (refused, reason) in [
        (publish("other", ""), ReasonCode::NOT_AUTHORIZED),
        (publish("own/+", ""), ReasonCode::TOPIC_NAME_INVALID),
        (publish("own/a", "more than thirty bytes of text"), ReasonCode::PACKET_TOO_LARGE),
        (Publish { qos: QoS::ExactlyOnce, ..publish("own/a", "") }, ReasonCode::QOS_NOT_SUPPORTED),
        (Publish { retain: true, ..publish("own/a", "") }, ReasonCode::RETAIN_NOT_SUPPORTED),
    ] {
        let all = vec![publish("own/a", "good"), refused];
        let (at, why) = local.publish(&fake.client(), all).await.unwrap_err();
        assert_eq!((at, why.reason), (1, reason), "{why}");
    }
}

#[tokio::test]
async fn each_message_gets_its_answer_in_order() {
    let fake = Fake::new(Settings::default());
    let (local, by) = (fake.local(), fake.client());
    let all = ["1", "2", "3"].map(|payload| publish("own/a", payload)).to_vec();
    let play = async {
        let mut all = fake.publishes().await;
        assert_eq!(all.iter().map(|(message, _)| &message.payload[..]).collect::<Vec<_>>(), [b"1", b"2", b"3"]);
        let answers = [Some(ReasonCode::SUCCESS), Some(ReasonCode::QUOTA_EXCEEDED), None];
        for ((_, answer), reason) in all.drain(..).zip(answers) {
            // Without an answer, the node stops.
            if let Some(reason) = reason {
                answer(reason);
            }
        }
    };
    let (outcomes, ()) = tokio::join!(local.publish(&by, all), play);
    let refused = Refused::with(ReasonCode::QUOTA_EXCEEDED, "quota exceeded");
    let expected = [Published::Taken(ReasonCode::SUCCESS), Published::Refused(refused), Published::Unknown];
    assert_eq!(outcomes.unwrap(), expected);
}

#[tokio::test]
async fn a_client_that_is_too_fast_publishes_no_later_message() {
    let fake = Fake::new(Settings { publishes_per_second: 2, ..Settings::default() });
    let all = (0..9).map(|_| publish("own/a", "")).collect();
    let (local, by) = (fake.local(), fake.client());
    let outcomes = tokio::select! {
        outcomes = local.publish(&by, all) => outcomes.unwrap(),
        () = fake.serve() => unreachable!(),
    };
    assert!(outcomes.len() < 9, "{outcomes:?}");
    let last = outcomes.last().cloned();
    assert_matches!(last, Some(Published::Refused(Refused { reason: ReasonCode::MESSAGE_RATE_TOO_HIGH, .. })));
    assert_eq!(fake.published.lock().len(), outcomes.len() - 1);
}

#[tokio::test]
async fn after_an_unknown_outcome_the_rest_is_not_published() {
    let fake = Fake::new(Settings::default());
    let (local, by) = (fake.local(), fake.client());
    let all = (0..999).map(|_| publish("own/a", "")).collect();
    let play = async {
        let published = fake.publishes().await;
        let count = published.len();
        for (at, (_, answer)) in published.into_iter().enumerate() {
            answer(if at == 7 { ReasonCode::UNSPECIFIED_ERROR } else { ReasonCode::SUCCESS });
        }
        count
    };
    let (outcomes, count) = tokio::join!(local.publish(&by, all), play);
    assert!(count < 999, "they are published in parts");
    assert_eq!(outcomes.unwrap().len(), count);
}

#[tokio::test]
async fn p16_a_worker_takes_few_messages_of_one_broker_at_a_time() {
    let fake = Fake::new(Settings::default());
    let (local, busy) = (fake.local(), fake.client());
    let quiet = Admitted { broker: BrokerId(10), ..fake.client() };
    let batches = [&busy; 10].map(|by| local.publish(by, vec![publish("own/busy", ""); Mailbox::MOST_PUBLISHES]));
    let play = async {
        let mut taken = Vec::new();
        while taken.iter().sum::<usize>() <= 10 * Mailbox::MOST_PUBLISHES {
            let mail = fake.publishes().await;
            taken.push(mail.len());
            mail.into_iter().for_each(|(_, answer)| answer(ReasonCode::SUCCESS));
        }
        taken
    };
    let one = local.publish(&quiet, vec![publish("own/quiet", "")]);
    let (batches, _, taken) = tokio::join!(biased; futures_util::future::join_all(batches), one, play);
    assert!(batches.into_iter().flatten().flatten().all(|it| it == Published::Taken(ReasonCode::SUCCESS)));
    assert_eq!(taken[..2], [Mailbox::MOST_PUBLISHES + 1, Mailbox::MOST_PUBLISHES]);
}

#[tokio::test(start_paused = true)]
async fn a_message_that_finds_no_room_at_its_worker_is_refused() {
    let fake = Fake::new(Settings::default());
    let (local, by) = (fake.local(), fake.client());
    local.publish(&by, vec![publish("own/a", ""); Mailbox::MOST_PUBLISHES]).await.unwrap();
    let outcomes = local.publish(&by, vec![publish("own/late", "")]).await.unwrap();
    assert_matches!(outcomes[..], [Published::Refused(Refused { reason: ReasonCode::SERVER_BUSY, .. })]);
    assert_eq!(fake.publishes().await.len(), Mailbox::MOST_PUBLISHES);
}

#[tokio::test]
async fn the_newest_batch_goes_first_once_one_has_given_up() {
    for gives_up in [false, true] {
        let local = Fake::new(Settings::default()).local();
        let batch = || Box::pin(local.batch_memory(BrokerId(9), 1000));
        let (mut admitted, mut waiting) = (Vec::new(), Vec::new());
        while waiting.len() < 3 {
            let mut batch = batch();
            match batch.as_mut().now_or_never() {
                Some(memory) => admitted.push(memory),
                None => waiting.push(batch),
            }
        }
        let second = waiting.remove(1);
        if gives_up {
            drop(second);
        }
        admitted.pop();
        let served = Vec::from_iter(waiting.iter_mut().map(|batch| batch.now_or_never()));
        assert_eq!([served[0].is_some(), served[1].is_some()], [!gives_up, gives_up]);
    }
}

#[tokio::test]
async fn slow_uploads_leave_memory_for_other_clients_and_namespaces() {
    let local = Fake::new(Settings::default()).local();
    let upload = |broker, client: &str| {
        let mut memory = local.body_memory(BrokerId(broker), client);
        memory.hold(1 << 20).now_or_never().map(|_| memory)
    };
    let mut slow: Vec<BodyMemory> = std::iter::from_fn(|| upload(1, "slow")).collect();
    assert_eq!(slow.len() as u64, BODY_BYTES.client >> 20);
    assert!(upload(1, "other").is_some());
    slow[0].clear();
    assert!(upload(1, "slow").is_some());
    slow.extend((0..).map_while(|n| upload(1, &n.to_string())));
    assert!(upload(2, "other").is_some());
}

#[tokio::test]
async fn the_clients_of_one_namespace_leave_connections_for_another() {
    let fake = Fake::new(Settings::default());
    let local = fake.local();
    // A connection that has its permit fails later, and with another text.
    fake.rests.store(true, Ordering::Relaxed);
    let take = |n: u64| local.0.connections.try_take(fake.holder(BrokerId(9)).client(&n), 1).ok();
    let open: Vec<_> = (0..).map_while(take).collect();
    assert!(open.len() >= 768, "{}", open.len());
    for (broker, why) in [(BrokerId(9), "has no room"), (BrokerId(10), "serves no clients")] {
        let refused = local.connect_http(&Admitted { broker, ..fake.client() }, "id".into(), FROM, |_| {}).await.err();
        assert!(refused.as_ref().is_some_and(|refused| refused.what.contains(why)), "{refused:?}");
    }
}

#[tokio::test]
async fn one_client_leaves_connections_for_others() {
    let fake = Fake::new(Settings::default());
    let (local, by) = (fake.local(), fake.client());
    let wanted = Wanted { filters: vec!["own/#".to_owned()], qos: QoS::AtMostOnce, kept: None };
    let play = async || {
        let mut script = fake.connects().await.0;
        subscribed(&mut script, ReasonCode::GRANTED_QOS_1).await;
        script
    };
    let mut open = Vec::new();
    for _ in 0..CONNECTIONS.client {
        let (subscription, script) = tokio::join!(local.subscribe(&by, &wanted, FROM), play());
        open.push((subscription.unwrap(), script));
    }
    let refused = local.subscribe(&by, &wanted, FROM).await.err();
    assert_eq!(refused.map(|why| why.reason), Some(ReasonCode::QUOTA_EXCEEDED));
    let other = Admitted { client: "other".into(), ..by.clone() };
    for by in [&other, &by] {
        let (subscription, _script) = tokio::join!(local.subscribe(by, &wanted, FROM), play());
        assert!(subscription.is_ok());
        open.pop();
    }
}

fn numbered(n: u16, dup: bool) -> Packet {
    let packet_id = PacketId::new(n);
    Packet::Publish(Box::new(Publish { packet_id, dup, ..publish("own/a", &n.to_string()) }))
}

/// Subscribes in a session that is kept, while the broker sends these messages before its SUBACK.
async fn kept(fake: &Arc<Fake>, last: Option<String>, again: &[u16]) -> (Subscription, Script) {
    let kept = Kept { name: "s".to_owned(), expiry: 60, last };
    let wanted = Wanted { filters: vec!["own/#".to_owned()], qos: QoS::AtLeastOnce, kept: Some(kept) };
    let (local, by) = (fake.local(), fake.client());
    let play = async {
        let (mut script, connect) = fake.connects().await;
        assert_eq!((connect.clean_start, connect.properties.session_expiry), (false, Some(60)));
        for n in again {
            script.send(numbered(*n, true)).await;
        }
        assert_eq!(subscribed(&mut script, ReasonCode::GRANTED_QOS_1).await, "own/#");
        script
    };
    let (subscription, script) = tokio::join!(local.subscribe(&by, &wanted, FROM), play);
    (subscription.unwrap(), script)
}

async fn payload(subscription: &mut Subscription) -> (String, Bytes) {
    let arrived = subscription.next().await.unwrap();
    (arrived.id.unwrap(), arrived.message.payload)
}

#[tokio::test]
async fn what_the_program_has_does_not_come_again() {
    // The broker may send four messages, so the last two are held.
    let fake = Fake::new(Settings { send_maximum: 4, ..Settings::default() });
    let (mut subscription, mut script) = kept(&fake, None, &[]).await;
    let mut ids = Vec::new();
    for n in 1..=3 {
        script.send(numbered(n, false)).await;
        ids.push(payload(&mut subscription).await.0);
        subscription.taken();
    }
    let acked = async {
        let Packet::Puback(ack) = script.expect().await else { panic!("no puback") };
        ack.packet_id.get()
    };
    tokio::select! {
        acked = acked => assert_eq!(acked, 1, "the response has taken two later ones"),
        _ = subscription.next() => panic!("nothing else comes"),
    }
    drop(subscription);
    let (mut subscription, mut script) = kept(&fake, Some(ids[1].clone()), &[2, 3]).await;
    assert!(!subscription.has_gap());
    assert_eq!(payload(&mut subscription).await, (ids[2].clone(), "3".into()));
    script.send(numbered(4, false)).await;
    assert_eq!(payload(&mut subscription).await.1, "4");
    assert!(script.expect().now_or_never().is_none(), "the broker keeps the last one that the program has");
    let (mut subscription, _script) = kept(&fake, Some("7-0".to_owned()), &[2, 3]).await;
    assert!(subscription.has_gap());
    assert_eq!(payload(&mut subscription).await.1, "2", "an unknown ID skips nothing");
}

#[tokio::test]
async fn a_refused_filter_refuses_the_subscription() {
    let fake = Fake::new(Settings::default());
    let wanted = Wanted { filters: vec!["other".to_owned()], qos: QoS::AtMostOnce, kept: None };
    let play = async {
        let mut script = fake.connects().await.0;
        subscribed(&mut script, ReasonCode::NOT_AUTHORIZED).await;
        script
    };
    let (local, by) = (fake.local(), fake.client());
    let (refused, _script) = tokio::join!(local.subscribe(&by, &wanted, FROM), play);
    assert_eq!(refused.err().map(|why| why.reason), Some(ReasonCode::NOT_AUTHORIZED));
}

#[tokio::test]
async fn the_answer_has_the_data_of_the_request() {
    let fake = Fake::new(Settings::default());
    let (local, by) = (fake.local(), fake.client());
    let play = async |reason: ReasonCode, answers: bool| {
        let mut script = fake.connects().await.0;
        let topic = subscribed(&mut script, ReasonCode::GRANTED_QOS_1).await;
        let (request, answer) = fake.publishes().await.pop().unwrap();
        assert_eq!(request.properties.response_topic.as_deref(), Some(&*topic));
        assert!(topic.starts_with("own/a/response/"), "{topic}");
        answer(reason);
        let mut other = publish(&topic, "of another request");
        other.qos = QoS::AtMostOnce;
        other.properties.correlation_data = Some("x".into());
        let mut own = other.clone();
        (own.payload, own.properties.correlation_data) = ("21".into(), request.properties.correlation_data);
        for message in [other, own].into_iter().filter(|_| answers) {
            script.send(Packet::Publish(Box::new(message))).await;
        }
        script
    };
    let ask = |patience| {
        local.ask(&by, publish("own/a", "how warm?"), local.body_memory(by.broker, &by.client), patience, FROM)
    };
    let (answered, _script) = tokio::join!(ask(Duration::from_secs(60)), play(ReasonCode::SUCCESS, true));
    assert_matches!(&answered, Asked::Answered(answer) if answer.payload == "21");
    let nobody = tokio::join!(ask(Duration::from_secs(60)), play(ReasonCode::NO_MATCHING_SUBSCRIBERS, false)).0;
    assert_eq!(nobody, Asked::Nobody);
    assert_eq!(tokio::join!(ask(Duration::from_millis(1)), play(ReasonCode::SUCCESS, false)).0, Asked::Late);
}

/// Other programs may get their answers on the same topic.
#[tokio::test]
async fn on_a_topic_of_the_caller_an_answer_needs_the_data_of_the_request() {
    let fake = Fake::new(Settings::default());
    let (local, by) = (fake.local(), fake.client());
    let mut request = publish("own/a", "how warm?");
    request.properties.response_topic = Some("own/answers".to_owned());
    let play = async {
        let mut script = fake.connects().await.0;
        assert_eq!(subscribed(&mut script, ReasonCode::GRANTED_QOS_1).await, "own/answers");
        let (request, answer) = fake.publishes().await.pop().unwrap();
        answer(ReasonCode::SUCCESS);
        let without = Publish { qos: QoS::AtMostOnce, ..publish("own/answers", "of another request") };
        let mut own = Publish { payload: "21".into(), ..without.clone() };
        own.properties.correlation_data = request.properties.correlation_data;
        for message in [without, own] {
            script.send(Packet::Publish(Box::new(message))).await;
        }
        script
    };
    let asked = local.ask(&by, request, local.body_memory(by.broker, &by.client), Duration::from_secs(60), FROM);
    let (answered, _script) = tokio::join!(asked, play);
    assert_matches!(&answered, Asked::Answered(answer) if answer.payload == "21");
}

#[tokio::test]
async fn p2_a_revocation_ends_a_long_batch() {
    let fake = Fake::new(rookery_broker::core::Settings::default());
    let (local, by) = (fake.local(), fake.client());
    let batch = vec![Publish { topic: "own/a".into(), ..Publish::default() }; 1000];
    let worker = async {
        let taken = fake.publishes().await;
        fake.revoked.store(true, Ordering::Relaxed);
        taken.into_iter().for_each(|(_, answer)| answer(ReasonCode::SUCCESS));
        fake.serve().await;
    };
    let outcomes = tokio::select! {
        outcomes = local.publish(&by, batch) => outcomes.unwrap(),
        () = worker => unreachable!(),
    };
    assert_matches!(outcomes.last(), Some(Published::Refused(why)) if why.reason == ReasonCode::BAD_CREDENTIALS);
    assert_eq!(fake.published.lock().len(), 0);
}

#[tokio::test]
async fn an_http_request_has_its_own_client_id_and_the_principal_of_its_client() {
    let fake = Fake::new(Settings::default());
    let (local, by) = (fake.local(), fake.client());
    assert!(local.connect_http(&by, "id".into(), FROM, |_| {}).now_or_never().is_none());
    let mut mail = Vec::new();
    fake.worker(by.broker, &by.client).unwrap().collect(&mut mail).await;
    let [rookery_broker::Mail::AdoptLocal { admitted, .. }] = &mail[..] else { panic!("not one connection") };
    assert_eq!((&*admitted.client, &admitted.subject, &admitted.principal), ("id", &Some(by.client), &by.principal));
}

#[tokio::test(start_paused = true)]
async fn a_subscriber_pings_only_while_it_waits_for_messages() {
    let (mut subscription, mut script) = kept(&Fake::new(Settings::default()), None, &[]).await;
    let minute = Duration::from_secs(60);
    assert!(tokio::time::timeout(minute, script.expect()).await.is_err());
    for _ in 0..2 {
        tokio::select! {
            packet = tokio::time::timeout(minute, script.expect()) => assert_eq!(packet, Ok(Packet::Pingreq)),
            _ = subscription.next() => panic!("nothing comes"),
        }
    }
}

#[tokio::test]
async fn publishes_are_taken_together_up_to_another_packet_or_a_limit() {
    let fake = Fake::new(Settings::default());
    let (local, connect) = (fake.local(), Connect::new(Version::V5, ""));
    let (opened, (mut script, _)) =
        tokio::join!(local.connect(fake.client(), (FROM, Transport::Ws), connect), fake.connects());
    let mut client = opened.unwrap().0;
    for packet in (1..=6).map(|n| numbered(n, false)).chain([Packet::Pingresp, numbered(7, false)]) {
        script.send(packet).await;
    }
    assert!(std::future::poll_fn(|cx| client.poll_read(cx)).await);
    let size = client.take_publishes(9, 0).unwrap().len();
    let counts = [(2, 999), (9, 2 * size), (9, 999), (9, 999)]
        .map(|(most, bytes)| client.take_publishes(most, bytes).map(|taken| taken.len() / size));
    assert_eq!((counts, client.take()), ([Some(2), Some(2), Some(1), None], Some(Ok(Packet::Pingresp))));
}

#[tokio::test(start_paused = true)]
async fn only_the_messages_that_a_pause_has_kept_out_are_repeated() {
    let fake = Fake::new(Settings::default());
    let (local, by) = (fake.local(), fake.client());
    let all = ["1", "2", "3"].map(|payload| publish("own/a", payload)).to_vec();
    let (done, paused) = (ReasonCode::SUCCESS, rookery_broker::core::PAUSED.reason);
    let play = async {
        for round in [&[("1", done), ("2", paused), ("3", paused)][..], &[("2", done), ("3", done)]] {
            for ((message, answer), (payload, reason)) in fake.publishes().await.into_iter().zip(round) {
                assert_eq!(message.payload, *payload);
                answer(*reason);
            }
        }
        std::future::pending::<()>().await;
    };
    tokio::select! {
        outcomes = local.publish(&by, all) => assert_eq!(outcomes.unwrap(), vec![Published::Taken(done); 3]),
        () = play => unreachable!(),
    }
}
