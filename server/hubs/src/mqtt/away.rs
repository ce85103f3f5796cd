//! The task of an MQTT session whose connection has ended. A session that began below level 13 has no note, so this task
//! keeps the user and the groups in memory until the client returns.

use std::sync::Arc;
use std::time::Duration;

use rookery_broker::Mail;
use rookery_shard::worker_api::KickedSession;
use rookery_webpubsub::events::Event;
use tokio::sync::oneshot;
use tokio::time::sleep;

use super::ask_worker;
use crate::Hubs;
use crate::events::Events;
use crate::members::{Command, Member, Membership, Reply, SessionState, Successor};

/// How often the task checks whether the session still exists. An administrator may end it.
const LOOK_EVERY: Duration = Duration::from_secs(3600);
/// When it checks first, and again if the session is missing: a newer connection may be about to continue it.
const LOOK_SOON: Duration = Duration::from_secs(10);
/// Most groups to which the REST API can add a session that waits.
const GROUPS: usize = 10_000;

/// What becomes of a session.
pub(super) enum Fate {
    /// It waits for its client, if it may.
    Open,
    /// It is to end now. The REST API may wait for that.
    Closed(Option<Reply>),
    /// It has ended.
    Over,
    /// A newer connection continues it.
    Continued,
}

impl Fate {
    /// Answers a newer connection of the client.
    pub fn of(member: &Membership, successor: &Successor, reply: oneshot::Sender<SessionState>) -> Self {
        let profile = member.profile.lock().clone();
        let is_same = matches!(successor, Successor::Resumes { user, has_token } if (user, *has_token) == (&profile.user, profile.has_token));
        if is_same && reply.send(SessionState { profile, ..SessionState::default() }).is_ok() {
            Self::Continued
        } else {
            Self::Over
        }
    }
}

pub(super) struct Away {
    pub member: Membership,
    pub events: Events,
    pub fate: Fate,
    /// Says how the connection has ended.
    pub last_event: Event,
}

impl Away {
    /// Waits for up to `expiry` seconds.
    pub async fn run(mut self, expiry: u32) {
        let (mut stops, mut expires) = (self.member.stops.clone(), Box::pin(sleep(Duration::from_secs(expiry.into()))));
        let mut vanished = Box::pin(vanished(self.member.hubs.clone(), self.member.shared.clone()));
        while matches!(self.fate, Fate::Open) && expiry > 0 {
            tokio::select! {
                Some(command) = self.member.inbox.recv() => self.obey(command),
                () = async { self.events.flush().await; vanished.as_mut().await } => break,
                () = &mut expires => break,
                // The node forgets the session when it stops, so the handler is told now.
                () = async { drop(stops.wait_for(|stops| *stops).await) } => break,
            }
        }
        self.member.leave();
        if !matches!(self.fate, Fate::Continued) {
            self.events.push(self.last_event);
        }
        if let Fate::Closed(reply) = self.fate {
            let evict = |answer| Mail::Evict { client: (self.member.broker, self.member.id.clone()), answer };
            let has_ended = expiry == 0
                || ask_worker(&self.member, evict).await.is_some_and(|it| it.kicked.session != KickedSession::Refused);
            // The caller may have given up.
            let outcome = has_ended.then_some(()).ok_or_else(|| "a session could not be ended".to_owned());
            let _ = reply.map(|reply| reply.send(outcome));
        }
        self.events.finish(None).await;
    }

    /// Changes of groups become subscriptions when the client is back.
    fn obey(&mut self, command: Command) {
        match command {
            Command::Join(groups, reply) if self.member.profile.lock().groups.len() + groups.len() > GROUPS => {
                let _ = reply.send(Err(format!("a session is in at most {GROUPS} groups")));
            }
            Command::Join(mut groups, _) => {
                groups.retain(|group| !self.member.profile.lock().groups.contains_key(group));
                groups.iter().for_each(|group| _ = self.member.set_group(group, Some(self.member.qos)));
            }
            Command::Leave(groups, _) => {
                let groups = groups.unwrap_or_else(|| self.member.profile.lock().groups.keys().cloned().collect());
                groups.iter().for_each(|group| _ = self.member.set_group(group, None));
            }
            Command::Close(_, reply) => self.fate = Fate::Closed(Some(reply)),
            Command::Yield(successor, reply) => self.fate = Fate::of(&self.member, &successor, reply),
            Command::Attach(_) | Command::Permit(..) | Command::Overflow => {}
        }
    }
}

/// Resolves when the session has ended.
async fn vanished(hubs: Arc<Hubs>, member: Arc<Member>) {
    let (mut pause, mut was_missing) = (LOOK_SOON, false);
    loop {
        sleep(pause).await;
        let found = hubs.parts.local.node().describe((member.broker, member.id.clone())).await;
        let is_missing = found.is_some_and(|found| found.clients.is_empty());
        if is_missing && was_missing {
            return;
        }
        (pause, was_missing) = (if is_missing { LOOK_SOON } else { LOOK_EVERY }, is_missing);
    }
}
