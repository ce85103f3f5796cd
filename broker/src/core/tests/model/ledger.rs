//! The model: who is owed which message, and which drops the program has made possible. It knows nothing of the product.

use std::collections::{BTreeMap, BTreeSet};

use super::program::{Kind, Post};
use crate::mqtt::codec::QoS;

/// The ages at which messages may expire, seconds.
pub const EXPIRY: u32 = 10;
pub const LOWERED_AGE: u32 = 20;

/// A message by its number, and the client whose session is owed it. `None` for a group or a named queue.
pub type Debt = (usize, Option<usize>);

#[derive(Debug)]
pub struct Sent {
    pub post: Post,
    /// When it was sent, seconds.
    pub at: u64,
    /// How often clients have got it, and how many of those deliveries they have left unacknowledged or rejected.
    pub deliveries: u32,
    /// The clients whose sessions may have taken it over, because they consumed with QoS 2 while it waited.
    pub may_be_with: BTreeSet<usize>,
}

/// What the program has done to the broker so far.
#[derive(Debug, Default)]
pub struct Choices {
    pub has_tight_queues: bool,
    pub is_full: bool,
    pub has_lowered_age: bool,
    /// Whether the shared subscription has been without a persistent member.
    pub had_empty_group: bool,
}

/// Why a client may miss a message in its session's queue.
#[derive(Clone, Copy, Debug, Default)]
pub struct Excuses {
    pub is_connected: bool,
    pub has_small_packets: bool,
    pub is_denied_last_topic: bool,
    /// Whether its session has ended in this step.
    pub has_ended: bool,
}

#[derive(Debug, Default)]
pub struct Ledger {
    pub messages: Vec<Sent>,
    pub owed: BTreeSet<Debt>,
    pub choices: Choices,
    /// The messages that were acknowledged to their publishers in this step.
    pub accepted_now: BTreeSet<usize>,
    /// The drops that the current worker has reported, by reason.
    pub reported: BTreeMap<String, u64>,
}

impl Ledger {
    pub fn debt(&self, number: usize, client: usize) -> Debt {
        (number, (self.messages[number].post.kind == Kind::Sessions).then_some(client))
    }

    /// The broker has reported a drop at the time `now`. `subscriber` is the client that the report names.
    pub fn on_drop(&mut self, number: usize, reason: &str, subscriber: Option<(usize, Excuses)>, now: u64) {
        *self.reported.entry(reason.to_owned()).or_default() += 1;
        let debt = subscriber.map_or((number, None), |(client, _)| self.debt(number, client));
        if !self.owed.remove(&debt) {
            // It is a copy of a message that somebody has acknowledged, or nobody was promised it.
            return;
        }
        let Sent { post, at, may_be_with, .. } = &self.messages[number];
        let excuses = subscriber.map(|(_, excuses)| excuses).unwrap_or_default();
        let is_own = post.kind == Kind::Sessions || subscriber.is_some_and(|(client, _)| may_be_with.contains(&client));
        let is_new = self.accepted_now.contains(&number);
        let is_chosen = match reason {
            "queue_full" => self.choices.has_tight_queues && is_new && !excuses.is_connected,
            "queues_full" => self.choices.is_full && is_new && !excuses.is_connected,
            "displaced" => self.choices.has_tight_queues && !excuses.is_connected,
            "expired" => {
                post.expires && now - at >= EXPIRY.into()
                    || self.choices.has_lowered_age && now - at >= LOWERED_AGE.into()
            }
            "session_ended" => is_own && excuses.has_ended,
            "packet_too_large" => is_own && excuses.has_small_packets && post.is_large,
            "forbidden" => is_own && excuses.is_denied_last_topic && post.topic == super::program::TOPICS - 1,
            "no_share_member" => post.kind == Kind::Group && self.choices.had_empty_group,
            "share_unfinished" => post.qos == QoS::ExactlyOnce && !may_be_with.is_empty(),
            _ => false,
        };
        assert!(
            is_chosen,
            "message {number} {post:?} was dropped as {reason} for {subscriber:?}, after {:?}",
            self.choices
        );
    }
}
