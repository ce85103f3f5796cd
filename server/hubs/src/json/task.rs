//! Starts, runs and ends the task of a JSON client or a simple one.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use rookery_broker::core::{Settings, Transport};
use rookery_broker::mqtt::codec::{Connect, ReasonCode, Version};
use rookery_broker::mqtt::session::POSITION;
use rookery_edge::local::{Client, Refused};
use rookery_shard::worker_api::Subscription;
use rookery_webpubsub::events::{Event, Source};
use rookery_webpubsub::frames::Encoding;
use rookery_webpubsub::profile::Profile;
use rookery_webpubsub::reliable::{Done, MAX_UNACKNOWLEDGED, RECOVERY};
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::admit::Pass;
use crate::events::Events;
use crate::link::{Link, Next};
use crate::members::{Command, Member, Membership, Reply, SessionState, Successor};
use crate::notes::{Claim, OwnNote};
use crate::presence::Presence;
use crate::records::Counter;
use crate::session::json::{Dialect, Exit, NOT_BACK};
use crate::session::{Input, JsonSession};
use crate::socket::Socket;
use crate::{Hubs, fields};

/// How long a client's socket stays open while its shard stores how the connection has ended here.
const STORING: Duration = Duration::from_secs(1);

/// A connection that is about to get its task.
pub(super) struct Connection {
    pub hubs: Arc<Hubs>,
    pub pass: Pass,
    pub from: (SocketAddr, Transport),
    pub source: Source,
    pub dialect: Dialect,
}

/// Its connection to a worker.
pub(super) struct Opened {
    pub client: Client,
    settings: Arc<Settings>,
    pub claim: Option<Claim>,
}

/// What a connection has when it is recovered.
pub(super) struct Recovered {
    pub socket: Socket,
    pub done: Done,
    /// Those that its worker has.
    pub subscriptions: Vec<Subscription>,
}

impl Connection {
    /// Starts the task of a new connection.
    pub async fn begin(&self, profile: Profile, presence: &Presence) -> Result<Arc<Member>, Refused> {
        let opened = presence.unless_left(self.open(true)).await??;
        let member = self.add(&opened, profile);
        let note = OwnNote::of(&member, matches!(self.dialect, Dialect::Reliable(_)));
        if let Some(note) = &note {
            let edits = fields::connection(&member.profile.lock(), &self.source, self.pass.key);
            if let Err(why) = note.open(edits, true, None).await {
                opened.client.end_session().await;
                return Err(why);
            }
        }
        Ok(self.start(opened, member, note, None))
    }

    /// Connects to a worker. A reliable connection has a persistent session.
    pub async fn open(&self, clean_start: bool) -> Result<Opened, Refused> {
        let (hubs, id, is_reliable) =
            (&self.hubs, &self.source.connection, matches!(self.dialect, Dialect::Reliable(_)));
        let by = hubs.admitted(&self.pass, id, |settings| {
            // The kernel notices a client that has vanished.
            settings.keep_alive_maximum = 0;
            settings.max_session_expiry = settings.max_session_expiry.max(RECOVERY.as_secs() as u32);
            settings.send_maximum = settings.send_maximum.max(MAX_UNACKNOWLEDGED as u16);
        });
        let by = by.ok_or_else(|| Refused::with(ReasonCode::NOT_AUTHORIZED, "the hub was deleted"))?;
        let mut connect = Connect { clean_start, keep_alive: 0, ..Connect::new(Version::V5, id) };
        if is_reliable {
            connect.properties.session_expiry = Some(RECOVERY.as_secs() as u32);
            connect.properties.user_properties.push((POSITION.to_owned(), String::new()));
        }
        let (client, connack) = hubs.parts.local.connect(by.clone(), self.from, connect).await?;
        let claim = hubs.claim_in(&connack, by.broker, id);
        Ok(Opened { client, settings: by.settings, claim })
    }

    pub fn add(&self, opened: &Opened, profile: Profile) -> Membership {
        let key = (self.pass.hub.broker, self.source.connection.as_str().into());
        Membership::add(
            &self.hubs,
            key,
            (opened.client.worker.clone(), opened.claim),
            self.dialect.qos() as u8,
            profile,
        )
    }

    pub fn start(
        &self,
        opened: Opened,
        member: Membership,
        note: Option<OwnNote>,
        recovered: Option<Recovered>,
    ) -> Arc<Member> {
        let (encoding, _) = self.source.subprotocol.as_deref().and_then(Encoding::of).unwrap_or_default();
        let (shared, terms) =
            (member.shared.clone(), (member.id.clone(), self.dialect.clone(), encoding, opened.settings));
        let mut link = Link::new(member, opened.client, self.source.clone(), note);
        link.events.awaits_connected = recovered.is_none();
        let recovered = recovered.map(|Recovered { socket, done, subscriptions }| {
            link.socket = socket;
            (done, subscriptions)
        });
        let (done, subscriptions) = recovered.unzip();
        let mut session = link.step(|step| JsonSession::start(step, terms, done));
        if opened.claim.is_some() {
            link.step(|step| session.use_queue(step, &subscriptions.unwrap_or_default()));
        }
        self.hubs.spawn(run(Box::new((link, session))));
        shared
    }
}

/// The task of a connection.
async fn run(mut parts: Box<(Link, JsonSession)>) {
    let ((link, session), mut closer, mut successor) = (&mut *parts, None, None);
    let exit = loop {
        let input = match link.next(session.wants()).await {
            Next::Input(input) => input,
            Next::Command(Command::Attach(socket)) => {
                link.socket.attach(*socket);
                Input::Attached
            }
            Next::Command(Command::Close(reason, reply)) => {
                closer = Some(reply);
                Input::Close(reason)
            }
            Next::Command(Command::Yield(Successor::Recovers, reply)) => {
                successor = Some(reply);
                Input::Yield
            }
            Next::Command(Command::Overflow) => Input::Overflow,
            Next::Command(_) => continue,
        };
        if let Some(exit) = link.step(|step| session.handle(step, input)) {
            break exit;
        }
        successor.take_if(|_| !session.is_moving());
    };
    let (link, _) = { *parts };
    Box::pin(finish(link, exit, closer, successor)).await;
}

/// Ends a connection on this node. The `closer` and the `successor` wait for that.
async fn finish(mut link: Link, exit: Exit, closer: Option<Reply>, successor: Option<oneshot::Sender<SessionState>>) {
    let (socket, is_stored) = (std::mem::take(&mut link.socket), link.member.claim.is_some());
    match exit {
        Exit::Closed(end) => {
            link.member.leave();
            link.member.hubs.records.count(Counter::Ended, end.cause);
            drop((closer, successor));
            let (ended, has_ended) = oneshot::channel::<()>();
            let rest = async {
                let ended = is_stored.then_some(ended);
                let (_member, events) = link.disconnect().await;
                // A worker that ends the connection itself keeps the session.
                if let Some(note) = events.note().filter(|_| is_stored && !["client", "closed"].contains(&end.cause)) {
                    note.end_session().await;
                }
                drop(ended);
                events.finish(None).await;
            };
            tokio::join!(rest, after(has_ended, socket.close(end.code, &end.reason)));
        }
        Exit::Interrupted(end, done) => {
            link.member.leave();
            let (stored, is_stored) = oneshot::channel();
            let rest = async { hand_over(link.disconnect().await, &done, stored).await };
            tokio::join!(rest, after(is_stored, socket.close(end.code, &end.reason)));
        }
        Exit::Moved(done) => {
            if is_stored {
                // Sent only if the session ends unrecovered. A successful recovery discards it.
                link.events.push(Event::disconnected(NOT_BACK, None));
            }
            let (stored, is_stored) = oneshot::channel();
            let reply = async { successor.map(|successor| successor.send(SessionState::default()).is_ok()) };
            drop(socket);
            tokio::join!(hand_over(link.disconnect().await, &done, stored), after(is_stored, reply));
        }
    }
}

/// Runs `then` when the sender of `stored` is dropped, or after [`STORING`].
async fn after<T>(stored: oneshot::Receiver<()>, then: impl Future<Output = T>) {
    let _ = timeout(STORING, stored).await;
    then.await;
}

/// Leaves a stored session to its next connection. Drops `stored` when the note has the `ackId`s.
async fn hand_over((mut member, events): (Membership, Events), done: &Done, stored: oneshot::Sender<()>) {
    member.leave();
    if let Some(note) = events.note().filter(|_| !events.are_sent()) {
        note.edit(fields::done(done)).await;
        drop(stored);
    }
    events.finish(Some(fields::done(done))).await;
}
