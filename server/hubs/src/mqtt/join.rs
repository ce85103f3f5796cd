//! Gives an MQTT client a new session, or the one that it has left. A session of another user is not continued.

use std::sync::Arc;

use rookery_broker::Mail;
use rookery_broker::core::Admitted;
use rookery_broker::mqtt::codec::{Connack, Connect, ReasonCode};
use rookery_edge::local::{Client, Refused};
use rookery_shard::worker_api::{ClientsAsked, Subscription};
use rookery_webpubsub::events::Source;
use rookery_webpubsub::profile::Profile;

use super::ask_worker;
use crate::link::Link;
use crate::members::{Membership, Successor};
use crate::notes::OwnNote;
use crate::orders::Order;
use crate::serve::Arrival;
use crate::session::mqtt::GROUP_QOS;
use crate::session::{groups_in, seen_by_worker};
use crate::{Hubs, fields};

/// A client that may connect.
pub(super) struct Newcomer<'a> {
    pub hubs: &'a Arc<Hubs>,
    pub arrival: &'a Arrival,
    pub by: &'a Admitted,
    pub source: &'a Source,
    /// Its first groups.
    pub first: &'a [String],
    /// How long its session outlives the connection, seconds.
    pub expiry: u32,
}

/// A client that has its session.
pub(super) struct Joined {
    pub link: Link,
    pub connack: Connack,
    /// Those that the worker has.
    pub subscriptions: Vec<Subscription>,
    /// Whether the session is new to the hub.
    pub is_new: bool,
    /// Whether the session has had the same user with the same roles.
    pub is_same_client: bool,
}

/// What the hub knows of the session that a worker has found.
enum Earlier {
    Nothing,
    OtherUser,
    InNote(Profile),
    /// It has no note, but a task knows it: a node of 0.2.0 keeps a session from before the queue migration that way.
    InTask(Profile),
}

impl Newcomer<'_> {
    pub async fn join(&self, connect: Connect, profile: Profile) -> Result<Joined, Refused> {
        let (hubs, Admitted { broker, client: id, .. }) = (self.hubs, self.by);
        let (client, connack, earlier) = self.connect(connect, &profile).await?;
        let (profile, is_same_client) = match &earlier {
            Earlier::InTask(earlier) => (profile.continuing(earlier.clone(), self.first), false),
            Earlier::InNote(earlier) => {
                let is_same = profile.user.is_some() && profile.role_names == earlier.role_names;
                (Profile { session: earlier.session.clone(), ..profile }, is_same)
            }
            Earlier::Nothing | Earlier::OtherUser => (profile, false),
        };
        let at = (client.worker.clone(), hubs.claim_in(&connack, *broker, id));
        let member = Membership::add(hubs, (*broker, id.clone()), at, GROUP_QOS as u8, profile);
        let note = OwnNote::of(&member, self.expiry > 0);
        match self.open_note(&member, note.as_ref(), connack.session_present, &earlier).await {
            Ok(subscriptions) => {
                let is_new = matches!(earlier, Earlier::Nothing | Earlier::OtherUser);
                let link = Link::new(member, client, self.source.clone(), note);
                Ok(Joined { link, connack, subscriptions, is_new, is_same_client })
            }
            Err(why) => {
                // If a new session stayed with its note, the next attempt would make no `connected`.
                if connack.session_present {
                    client.disconnect().await
                } else {
                    client.end_session().await
                }
                Err(why)
            }
        }
    }

    async fn connect(&self, connect: Connect, profile: &Profile) -> Result<(Client, Connack, Earlier), Refused> {
        let Self { hubs, arrival, by, .. } = *self;
        let send = |connect| hubs.parts.local.connect(by.clone(), (arrival.from, arrival.transport), connect);
        // Without Clean Start, only the end of a session makes the `disconnected` that follows an allowed `connect`.
        let needs_session =
            !connect.clean_start && ["connect", "disconnected"].iter().all(|name| hubs.has_handler(by.broker, name));
        let sent = send(connect.clone());
        let (client, connack) = if needs_session { sent.await? } else { arrival.presence.unless_left(sent).await?? };
        if !connack.session_present {
            let order = Order::Yield(by.client.to_string(), Successor::Fresh(hubs.parts.clock.wall().0));
            if !hubs.here(by.broker, &order).await.found && !connect.client_id.is_empty() {
                hubs.announce(by.broker, order);
            }
            return Ok((client, connack, Earlier::Nothing));
        }
        let earlier = self.find_earlier(&connack, profile).await;
        if !matches!(earlier, Ok(Earlier::OtherUser) | Err(_)) {
            return Ok((client, connack, earlier?));
        }
        client.disconnect().await;
        let (earlier, (client, connack)) = (earlier?, send(Connect { clean_start: true, ..connect }).await?);
        Ok((client, connack, earlier))
    }

    async fn find_earlier(&self, connack: &Connack, profile: &Profile) -> Result<Earlier, Refused> {
        let (hubs, Admitted { broker, client, .. }) = (self.hubs, self.by);
        if hubs.claim_in(connack, *broker, client).is_some()
            && let Some((_, note)) = hubs.find_note(*broker, client).await?
        {
            let earlier = fields::profile_in(&note);
            let is_same = (&earlier.user, earlier.has_token) == (&profile.user, profile.has_token);
            return Ok(if is_same { Earlier::InNote(earlier) } else { Earlier::OtherUser });
        }
        let successor = Successor::Resumes { user: profile.user.clone(), has_token: profile.has_token };
        let report = hubs.everywhere(*broker, Order::Yield(client.to_string(), successor)).await;
        match report.session {
            Some(state) => Ok(Earlier::InTask(state.profile)),
            None if report.found => Ok(Earlier::OtherUser),
            None if report.failure.is_none() => Ok(Earlier::Nothing),
            None => Err(Refused::with(
                ReasonCode::SERVER_UNAVAILABLE,
                "a node that may know the user of this session does not respond",
            )),
        }
    }

    /// Stores the connection, and takes over what the note has. Returns the worker's subscriptions.
    async fn open_note(
        &self,
        member: &Membership,
        note: Option<&OwnNote>,
        is_present: bool,
        earlier: &Earlier,
    ) -> Result<Vec<Subscription>, Refused> {
        if let Some(own) = note {
            let profile = member.profile.lock().clone();
            let mut edits = if profile.user.is_none() { fields::without_rights() } else { Vec::new() };
            edits.extend(fields::connection(&profile, self.source, self.arrival.pass.key));
            // With the note, the session is not new any more, even if this node dies before the worker has subscribed.
            let first =
                self.hubs.subscribing(member.broker, self.first).filter(|_| !is_present && member.claim.is_some());
            let (note, stored) = own.open(edits, false, first).await?;
            if is_present && member.claim.is_some() {
                if matches!(earlier, Earlier::InNote(_)) {
                    let earlier = Profile { groups: groups_in(&stored), ..fields::profile_in(&note) };
                    member.set_profile(profile.continuing(earlier, self.first));
                }
                return Ok(seen_by_worker(stored, &note.unseen));
            }
        }
        if !is_present {
            return Ok(Vec::new());
        }
        let asked = Arc::new(ClientsAsked::Describe((member.broker, member.id.clone())));
        let found = ask_worker(member, |answer| Mail::Clients { asked, answer }).await;
        Ok(found.into_iter().flat_map(|it| it.clients).flat_map(|it| it.subscriptions).collect())
    }
}
