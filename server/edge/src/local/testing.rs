//! Stands in for a node: one broker, one client, and a worker that the test plays.
#![expect(clippy::unwrap_used, reason = "only tests run this")]

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use rookery_base::clock::SystemClock;
use rookery_base::ids::{AccountId, NamespaceId};
use rookery_base::rng::SystemRng;
use rookery_base::topics::Acl;
use rookery_broker::Mail;
use rookery_broker::budgets::{Budgets, Payer};
use rookery_broker::core::{Principal, Settings};
use rookery_broker::mqtt::codec::{
    Connect, Disconnect, MAX_PACKET, Packet, Publish, ReasonCode, Sender, Suback, Version, decode, split,
};
use rookery_broker::pipe::Pipe;
use rookery_shard::worker_api::{ClientKey, ClientsFound};
use tokio::task::JoinSet;

use super::*;
use crate::client::testing::Script;

/// The client's credential.
pub const SECRET: &str = "the.clients.token";
/// The credential of a client with the same rights in another broker.
pub const NEIGHBOUR_SECRET: &str = "the.neighbours.token";

/// The node.
pub struct Fake {
    mailbox: Arc<Mailbox>,
    settings: Arc<Settings>,
    /// What was published.
    pub published: Mutex<Vec<Publish>>,
    /// What a subscriber gets.
    pub waiting: Mutex<Vec<Publish>>,
    /// How the broker then ends the subscription, if it does.
    pub ending: Mutex<Option<ReasonCode>>,
    /// The node serves no clients.
    pub rests: AtomicBool,
    /// The client's credential was revoked.
    pub revoked: AtomicBool,
}

impl Fake {
    pub fn new(settings: Settings) -> Arc<Self> {
        let (mailbox, settings) = (Arc::default(), Arc::new(settings));
        Arc::new(Self {
            mailbox,
            settings,
            published: Mutex::default(),
            waiting: Mutex::default(),
            ending: Mutex::default(),
            rests: AtomicBool::default(),
            revoked: AtomicBool::default(),
        })
    }

    pub fn local(self: &Arc<Self>) -> Local {
        Local::new(self.clone(), Arc::new(SystemClock), Arc::new(SystemRng))
    }

    /// The client, which may use topics below `own`.
    pub fn client(&self) -> Admitted {
        let own = ["own/#".to_owned()];
        Admitted {
            broker: BrokerId(9),
            client: "till".into(),
            jti: "jti".into(),
            subject: None,
            principal: Principal::Token("kid".into()),
            expires: None,
            acl: Arc::new(Acl::new(&own, &own, "till").unwrap()),
            settings: self.settings.clone(),
            certificate: None,
            ownership: Default::default(),
        }
    }

    /// The next message that somebody publishes, and how to answer.
    pub async fn publishes(&self) -> Vec<(Publish, Box<dyn FnOnce(ReasonCode) + Send>)> {
        let mut mail = Vec::new();
        self.mailbox.collect(&mut mail).await;
        let publish = |mail| match mail {
            Mail::Publish { publish, answer } => (decoded(&publish.packet), answer),
            _ => panic!("not a publish"),
        };
        mail.into_iter().map(publish).collect()
    }

    /// The next connection, after its CONNECT.
    pub async fn connects(&self) -> (Script, Connect) {
        let mut mail = Vec::new();
        self.mailbox.collect(&mut mail).await;
        match mail.pop() {
            Some(Mail::AdoptLocal { stream, .. }) => accept(stream).await,
            _ => panic!("not a connection"),
        }
    }

    /// Takes every message, except those to `own/full` and `own/unknown`, and gives each subscriber those that wait.
    /// Never returns.
    pub async fn serve(&self) {
        let mut connections = JoinSet::new();
        loop {
            let mut mail = Vec::new();
            self.mailbox.collect(&mut mail).await;
            for one in mail {
                match one {
                    Mail::Publish { publish, answer } => {
                        let message = decoded(&publish.packet);
                        let reason = match &*message.topic {
                            "own/full" => ReasonCode::QUOTA_EXCEEDED,
                            "own/unknown" => ReasonCode::UNSPECIFIED_ERROR,
                            _ => ReasonCode::SUCCESS,
                        };
                        self.published.lock().push(message);
                        answer(reason);
                    }
                    Mail::AdoptLocal { stream, .. } => {
                        let waiting = std::mem::take(&mut *self.waiting.lock());
                        let ending = self.ending.lock().take();
                        connections.spawn(async move {
                            let (mut script, _) = accept(stream).await;
                            subscribed(&mut script, ReasonCode::GRANTED_QOS_1).await;
                            for message in waiting {
                                script.send(Packet::Publish(Box::new(message))).await;
                            }
                            if let Some(reason) = ending {
                                return script.send(Packet::Disconnect(Disconnect::new(reason))).await;
                            }
                            script.expect().await;
                        });
                    }
                    _ => panic!("neither a publish nor a connection"),
                }
            }
        }
    }
}

async fn accept(stream: Pipe) -> (Script, Connect) {
    let (mut script, connect) = Script::accept_on(Box::pin(stream)).await;
    script.welcome().await;
    (script, connect)
}

/// Answers a SUBSCRIBE with one filter.
pub async fn subscribed(script: &mut Script, reason: ReasonCode) -> String {
    let Packet::Subscribe(subscribe) = script.expect().await else { panic!("no subscribe") };
    let packet_id = subscribe.packet_id;
    script.send(Packet::Suback(Suback { packet_id, reasons: vec![reason], properties: Default::default() })).await;
    subscribe.filters[0].filter.clone()
}

fn decoded(packet: &[u8]) -> Publish {
    let frame = split(packet, MAX_PACKET).unwrap().unwrap();
    match decode(Some(Version::V5), Sender::Client, frame.first_byte, frame.body(packet)).unwrap() {
        Packet::Publish(publish) => *publish,
        _ => panic!("not a publish"),
    }
}

impl Node for Fake {
    fn admit(&self, request: AuthRequest) -> BoxFuture<'_, Result<Admitted, Denied>> {
        let own_id = request.client_id.is_empty() || request.client_id == "till";
        let admitted = match request.password.as_deref().map(str::from_utf8) {
            Some(Ok(SECRET)) if own_id => Ok(self.client()),
            Some(Ok(NEIGHBOUR_SECRET)) if own_id => Ok(Admitted { broker: BrokerId(10), ..self.client() }),
            _ => Err(Denied::UnknownPassword),
        };
        Box::pin(async move { admitted })
    }

    fn admit_program(&self, broker: BrokerId, token: &ApiToken) -> Option<Admitted> {
        Some(Admitted { broker, client: token.name.clone().into(), acl: Arc::new(Acl::all()), ..self.client() })
    }

    /// Each broker has a namespace of its own, in one account.
    fn holder(&self, broker: BrokerId) -> Holder {
        Holder::namespace(AccountId(1), NamespaceId(broker.0)).broker(broker)
    }

    fn charge(&self, broker: BrokerId) -> Charge {
        Budgets::unlimited().of(Payer::Broker(broker))
    }

    fn still_admits(&self, _: &Admitted) -> bool {
        !self.revoked.load(Ordering::Relaxed)
    }

    fn await_filters(&self, _: rookery_base::ids::GroupId, _: u64) -> BoxFuture<'_, bool> {
        Box::pin(async { true })
    }

    fn worker(&self, _: BrokerId, _: &ClientId) -> Option<Arc<Mailbox>> {
        (!self.rests.load(Ordering::Relaxed)).then(|| self.mailbox.clone())
    }

    fn after_pause(&self, _: BrokerId) -> BoxFuture<'_, Result<(), super::Refused>> {
        Box::pin(async { Ok(()) })
    }

    fn describe(&self, _: ClientKey) -> BoxFuture<'_, Option<ClientsFound>> {
        Box::pin(async { None })
    }
}
