//! The driver, with a hook that is a function.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use ed25519_dalek::{Signature, VerifyingKey};
use rookery_base::clock::{SystemClock, UnixMillis};
use rookery_base::ids::{AccountId, BrokerId, LogIndex, NamespaceId, RequestId};
use rookery_base::rng::SystemRng;
use rookery_broker::Mail;
use rookery_broker::core::Verdict;
use rookery_edge::auth::generate_key;
use rookery_metadata::{
    BrokerPatch, BrokerSettings, Command, CommandBody, HookRules, Level, Name, Outcome, RulesChange, apply,
};
use serde_json::{Value, json};

use super::hook::REQUESTS;
use super::queue::{BATCH_MESSAGES, MOST_REQUESTS};
use super::*;

pub(super) const A: BrokerId = BrokerId(1);
const B: BrokerId = BrokerId(2);
const C: BrokerId = BrokerId(3);
/// The only one of its namespace.
const OTHER: BrokerId = BrokerId(4);

/// Answers requests to `http://BROKER/ANSWER`: with the messages, without the first one, with an error, not at all, or
/// only when they are repeated.
#[derive(Default)]
struct Echo(Mutex<Vec<Request>>);

impl Web for Echo {
    fn send(&self, request: Request) -> BoxFuture<'_, Result<Response, OutboundError>> {
        let (url, body) = (request.url.clone(), request.body.clone());
        let mut requests = self.0.lock();
        let is_first = requests.last().is_none_or(|last| last.url != url);
        requests.push(request);
        Box::pin(async move {
            let answer = |status, body| Ok(Response { status, headers: Vec::new(), body });
            match url.rsplit('/').next().unwrap() {
                "echo" => answer(200, body),
                "first" => {
                    let mut messages: Vec<Value> = serde_json::from_slice(&body).unwrap();
                    messages.remove(0);
                    answer(200, json!(messages).to_string().into())
                }
                "created" => answer(201, body),
                "text" => answer(200, Bytes::from_static(b"ok")),
                "closed" if is_first => Err(OutboundError::Failed { at: "hook".into(), error: "closed".into() }),
                "closed" => answer(200, body),
                "gone" => Err(OutboundError::Failed { at: "hook".into(), error: "refused".into() }),
                "late" => Err(OutboundError::TimedOut { at: "hook".into(), within: Duration::ZERO }),
                _ => std::future::pending().await,
            }
        })
    }
}

pub(super) struct World {
    state: watch::Sender<Arc<State>>,
    index: u64,
    web: Arc<Echo>,
    pub(super) parts: Parts,
    hooks: Hooks,
    pub(super) worker: Arc<Mailbox>,
}

impl World {
    /// Four brokers without hooks.
    pub(super) fn new() -> Self {
        let (state, web) = (watch::Sender::default(), Arc::<Echo>::default());
        let parts = Parts {
            activity: Arc::default(),
            state: state.subscribe(),
            sealer: Sealer::new([7; 32], &[]),
            clock: Arc::new(SystemClock),
            domain: "example.com".into(),
            web: web.clone(),
            stats: Arc::default(),
        };
        let hooks = Hooks::start(parts.clone(), &Handle::current());
        let mut world = Self { state, index: 0, web, parts, hooks, worker: Arc::default() };
        let name = |text: &str| Name::parse(text).unwrap();
        world.apply(CommandBody::RaiseLevel { to: Level::LATEST });
        let account = AccountId(1);
        world.apply(CommandBody::CreateAccount { id: account, name: "one".into(), max_namespaces: 2 });
        for (number, text) in [(1, "ns"), (2, "other")] {
            let (id, name, description) = (NamespaceId(number), name(text), String::new());
            world.apply(CommandBody::CreateNamespace { id, account, name, description, max_brokers: 99 });
        }
        for (id, text) in [(A, "a"), (B, "b"), (C, "c"), (OTHER, "other")] {
            world.create_broker(id, text);
        }
        world
    }

    fn create_broker(&mut self, id: BrokerId, name: &str) {
        let sealer = &self.parts.sealer;
        let keys = vec![generate_key(sealer, &SystemRng), generate_key(sealer, &SystemRng)];
        let namespace = NamespaceId(if id == OTHER { 2 } else { 1 });
        let (name, settings) = (Name::parse(name).unwrap(), BrokerSettings::default());
        self.apply(CommandBody::CreateBroker { id, namespace, name, settings, keys });
    }

    pub(super) fn apply(&mut self, body: CommandBody) {
        self.index += 1;
        let command = Command { request_id: RequestId(self.index.into()), at: UnixMillis(self.index), body };
        let mut state = State::clone(&self.state.borrow());
        let outcome = apply(&mut state, LogIndex(self.index), &command);
        assert!(!matches!(outcome, Outcome::Refused(_)), "{outcome:?}");
        self.state.send_replace(Arc::new(state));
    }

    pub(super) fn set_hook(&mut self, id: BrokerId, answers: Option<&str>) {
        let on_publish = Some(answers.map(|answers| format!("http://hook/{answers}")));
        self.apply(CommandBody::UpdateBroker { id, patch: BrokerPatch { on_publish, ..<_>::default() } });
    }

    fn ask(&self, broker: BrokerId, tokens: &[u64]) {
        let messages = tokens.iter().map(|token| message(broker, "c", *token)).collect();
        self.hooks.ask(self.worker.clone(), messages);
    }

    /// Waits until `count` requests have been sent.
    async fn sent(&self, count: usize) {
        let sent = || self.web.0.lock().len();
        while sent() < count {
            tokio::task::yield_now().await;
        }
    }

    /// The next answers.
    async fn told(&self) -> Vec<(u64, Verdict)> {
        let mut mail = Vec::new();
        self.worker.collect(&mut mail).await;
        let told = mail.into_iter().flat_map(|mail| match mail {
            Mail::Hooked(verdicts) => verdicts,
            _ => panic!("that is no answer"),
        });
        told.collect()
    }

    /// The next `count` answers.
    async fn told_about(&self, count: usize) -> Vec<(u64, Verdict)> {
        let mut told = Vec::new();
        while told.len() < count {
            told.extend(self.told().await);
        }
        told
    }

    /// The broker whose key signed the last request, if the signature is right.
    fn signed_by(&self, broker: BrokerId) -> String {
        let requests = self.web.0.lock();
        let request = requests.last().unwrap();
        let headers: BTreeMap<&str, &str> = request.headers.iter().map(|(k, v)| (k.as_str(), v.as_str())).collect();
        let kid = headers["x-signature-key-id"];
        let state = self.state.borrow();
        let key = VerifyingKey::from_bytes(&state.broker(broker).unwrap().key(kid).unwrap().public).unwrap();
        let signed = [headers["x-signature-timestamp"].as_bytes(), &request.body].concat();
        let signature =
            base64::Engine::decode(&base64::engine::general_purpose::STANDARD, headers["x-signature-ed25519"]);
        key.verify_strict(&signed, &Signature::from_slice(&signature.unwrap()).unwrap()).unwrap();
        kid.to_owned()
    }
}

pub(super) fn message(broker: BrokerId, client: &str, token: u64) -> HookMessage {
    HookMessage {
        token,
        broker,
        client: client.into(),
        jti: None,
        topic: "t".into(),
        payload: Bytes::from_static(b"p"),
        content_type: None,
        is_text: false,
        received: UnixMillis(0),
    }
}

#[tokio::test]
async fn the_answer_to_a_small_request_may_have_16_mib() {
    let mut world = World::new();
    world.set_hook(A, Some("echo"));
    world.ask(A, &[1]);
    world.told().await;
    assert_eq!(world.web.0.lock()[0].most, 16 << 20);
    assert_eq!(world.web.0.lock()[0].holder, Some(world.state.borrow().holder(A)), "in the broker's share");
}

#[tokio::test]
async fn each_kind_of_answer_decides_and_the_broker_says_what_a_failure_means() {
    let mut world = World::new();
    for deliver_on_failure in [false, true] {
        let rules = HookRules { topics: Vec::new(), deliver_on_failure };
        world.apply(CommandBody::Rules(RulesChange::SetHookRules { broker: A, rules }));
        let failed = if deliver_on_failure { Verdict::Publish(None) } else { Verdict::Fail };
        for (answers, first, second) in [
            ("echo", Verdict::Publish(None), Verdict::Publish(None)),
            ("first", Verdict::Drop, Verdict::Publish(None)),
            ("created", failed.clone(), failed.clone()),
            ("text", failed.clone(), failed.clone()),
            ("late", failed.clone(), failed.clone()),
            ("closed", Verdict::Publish(None), Verdict::Publish(None)),
        ] {
            world.set_hook(A, Some(answers));
            world.ask(A, &[1, 2]);
            assert_eq!(world.told().await, [(1, first), (2, second)], "{answers}");
        }
    }
    let count = |name| world.parts.stats.messages().find(|(known, _)| *known == name).unwrap().1;
    assert_eq!([count("kept"), count("not_returned"), count("failed"), count("unasked")], [10, 2, 6, 6]);
    assert_eq!(world.parts.stats.requests().map(|(_, n)| n).sum::<u64>(), 12);
    assert_eq!(world.parts.stats.waiting(), 0);
}

#[tokio::test]
async fn requests_are_signed_with_the_key_that_is_active() {
    let mut world = World::new();
    world.set_hook(A, Some("echo"));
    let mut kids = Vec::new();
    for _ in 0..2 {
        world.ask(A, &[1]);
        world.told().await;
        kids.push(world.signed_by(A));
        let next = generate_key(&world.parts.sealer, &SystemRng);
        world.apply(CommandBody::RotateKeys { broker: A, next });
    }
    assert_ne!(kids[0], kids[1]);
}

#[tokio::test]
async fn a_hook_that_hangs_delays_no_other_and_one_that_is_gone_nobody() {
    let mut world = World::new();
    world.set_hook(A, Some("never"));
    world.set_hook(B, Some("echo"));
    world.ask(A, &[1]);
    world.ask(A, &[2]);
    world.ask(B, &[3]);
    assert_eq!(world.told().await, [(3, Verdict::Publish(None))]);
    assert_eq!(world.parts.stats.waiting(), 2);
    world.set_hook(B, None);
    world.ask(B, &[4]);
    assert_eq!(world.told().await, [(4, Verdict::Publish(None))]);
    world.apply(CommandBody::DeleteBroker { id: B });
    world.ask(B, &[5]);
    assert_eq!(world.told().await, [(5, Verdict::Drop)]);
    assert_eq!(world.web.0.lock().len(), 2);
}

#[tokio::test]
async fn a_new_hook_gets_the_messages_that_the_old_one_has_not_answered() {
    let mut world = World::new();
    world.set_hook(A, Some("never"));
    world.ask(A, &[1, 2]);
    world.sent(1).await;
    world.ask(A, &[3]);
    world.set_hook(A, Some("echo"));
    assert_eq!(world.told_about(3).await, [1, 2, 3].map(|token| (token, Verdict::Publish(None))));
    {
        let requests = world.web.0.lock();
        assert_eq!((&requests[1].url[..], &requests[1].body), ("http://hook/echo", &requests[0].body));
    }
    world.set_hook(A, Some("never"));
    world.ask(A, &[4]);
    world.sent(4).await;
    world.apply(CommandBody::DeleteBroker { id: A });
    assert_eq!(world.told().await, [(4, Verdict::Drop)]);
}

#[tokio::test]
async fn hooks_that_hang_leave_the_requests_of_other_namespaces_alone() {
    let mut world = World::new();
    // Together they want all requests of the account.
    let hanging: Vec<BrokerId> =
        (0..REQUESTS.account / MOST_REQUESTS as u64).map(|n| BrokerId(10 + u128::from(n))).collect();
    for broker in &hanging {
        world.create_broker(*broker, &format!("b{}", { broker.0 }));
        world.set_hook(*broker, Some("never"));
        for client in 0..MOST_REQUESTS {
            let full = (0..BATCH_MESSAGES).map(|_| message(*broker, &format!("c{client}"), 0));
            world.hooks.ask(world.worker.clone(), full.collect());
        }
    }
    world.sent(REQUESTS.account as usize / 2).await;
    world.set_hook(OTHER, Some("echo"));
    world.ask(OTHER, &[2]);
    assert_eq!(world.told().await, [(2, Verdict::Publish(None))]);
}

#[tokio::test]
async fn a_request_is_repeated_once_and_not_while_the_hook_is_gone() {
    let mut world = World::new();
    world.set_hook(A, Some("gone"));
    for (token, requests) in [(1, 2), (2, 3), (3, 4)] {
        world.ask(A, &[token]);
        assert_eq!(world.told().await, [(token, Verdict::Fail)]);
        assert_eq!(world.web.0.lock().len(), requests);
    }
}
