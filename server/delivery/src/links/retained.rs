//! Decides when a link copies retained messages, which it does by subscribing again. PURE.
//!
//! The backlog goes first: a copy with QoS 0 would overtake it, and an older message would then replace the copy. Then
//! the link copies from its own broker, and last from the other one. If both copied at once, they would swap their values.
//!
//! If the other broker has no session for the link, it may have lost its retained messages too. The link then copies from
//! there first. The copy from its own broker *restores* the messages that came by the link and are missing there now.
//!
//! In either order, the copy from the other broker ends with [lookups](super::lookups) of the topics that it has not brought.

use std::collections::BTreeSet;

use rookery_base::topics::name_hash;
use rookery_broker::mqtt::codec::{Publish, QoS};
use rookery_metadata::Side;

use super::lookups::BATCH;

/// A busy link that has no lag begins after so many seconds.
const CATCH_UP_SECONDS: u32 = 10;
/// A copy counts as finished after so many seconds, even if retained messages keep coming.
const COPY_SECONDS: u32 = 30;
/// After so many connections have ended during a copy, the next one carries other messages for [`POSTPONED_SECONDS`] first.
const MAX_FAILURES: u32 = 3;
const POSTPONED_SECONDS: u32 = 60;
/// If the other broker has so many retained messages, nothing is restored.
const MAX_PRESENT: usize = 1 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    OwnFirst,
    ServerFirst,
    /// The same with MQTT 3.1.1, whose first SUBSCRIBE brings the retained messages.
    ServerAtOnce,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// See [`Order::ServerAtOnce`].
    Subscribing,
    CatchingUp,
    Copying(Side),
}

/// What else decides whether the next phase can begin.
#[derive(Clone, Copy, Debug, Default)]
pub struct Load {
    /// A SUBSCRIBE has no answer yet.
    pub is_subscribing: bool,
    /// A message has no answer yet.
    pub is_sending: bool,
    /// The backlog has old messages.
    pub lags: bool,
    /// The other broker has not sent all the retained messages that it is expected to have.
    pub has_missing: bool,
}

/// The copy of one pair of connections.
#[derive(Debug)]
pub struct RetainedCopy {
    /// The current one, and those that follow.
    phases: &'static [Phase],
    /// Seconds since the phase began.
    seconds: u32,
    /// Whether a message of this phase has come since the last tick.
    is_active: bool,
    is_postponed: bool,
    is_looking_up: bool,
    /// The hashes of the topics that the other broker has, if this copy restores.
    present: Option<BTreeSet<u64>>,
}

impl RetainedCopy {
    /// `order`: `None` if nothing is copied. `failures`: how many connections have ended during a copy since the last one was finished.
    pub fn new(order: Option<Order>, failures: u32) -> Self {
        let phases: &[Phase] = match order {
            None => &[],
            Some(Order::OwnFirst) => &[Phase::CatchingUp, Phase::Copying(Side::Local), Phase::Copying(Side::Remote)],
            Some(Order::ServerFirst) => &[Phase::CatchingUp, Phase::Copying(Side::Remote), Phase::Copying(Side::Local)],
            Some(Order::ServerAtOnce) => &[Phase::Subscribing, Phase::CatchingUp, Phase::Copying(Side::Local)],
        };
        // The other broker may close the connection at a message that it has published itself.
        let restores = order.is_some_and(|it| it != Order::OwnFirst) && failures < MAX_FAILURES;
        let is_postponed = order.is_some() && failures >= MAX_FAILURES;
        Self {
            phases,
            seconds: 0,
            is_active: false,
            is_postponed,
            is_looking_up: false,
            present: restores.then(BTreeSet::new),
        }
    }

    fn phase(&self) -> Option<Phase> {
        self.phases.first().copied()
    }

    pub fn is_done(&self) -> bool {
        self.phases.is_empty()
    }

    /// Whether the link has subscribed for the sake of this copy.
    pub fn is_copying(&self) -> bool {
        matches!(self.phase(), Some(Phase::Copying(_))) || self.is_looking_up
    }

    pub fn is_looking_up(&self) -> bool {
        self.is_looking_up
    }

    /// Whether a later phase restores all that the other broker lacks.
    pub fn will_restore(&self) -> bool {
        self.present.is_some()
    }

    /// Whether the other broker is sending its retained messages.
    pub fn is_receiving(&self) -> bool {
        matches!(self.phase(), Some(Phase::Subscribing | Phase::Copying(Side::Remote)))
    }

    pub fn is_postponed(&self) -> bool {
        self.is_postponed
    }

    /// Whether the own broker must also send the messages that came by the link.
    pub fn is_restoring(&self) -> bool {
        self.phase() == Some(Phase::Copying(Side::Local)) && self.present.is_some()
    }

    /// The other broker has a retained message on this topic, or has deleted it.
    pub fn note_present(&mut self, topic: &str) {
        if let Some(present) = &mut self.present
            && present.len() < MAX_PRESENT
        {
            present.insert(name_hash(topic));
        }
    }

    pub fn is_present(&self, topic: &str) -> bool {
        self.present.as_ref().is_some_and(|present| present.contains(&name_hash(topic)))
    }

    /// Whether the other broker gets back its message on this topic.
    pub fn restores(&mut self, topic: &str) -> bool {
        let lacks = |present: &BTreeSet<u64>| present.len() < MAX_PRESENT && !present.contains(&name_hash(topic));
        let restores = self.is_restoring() && self.present.as_ref().is_some_and(lacks);
        if restores {
            self.seconds = 0;
        }
        restores
    }

    pub fn note(&mut self, from: Side, message: &Publish) {
        self.is_active |= match self.phase() {
            Some(Phase::Subscribing) => from == Side::Remote && message.retain,
            Some(Phase::CatchingUp) => message.qos != QoS::AtMostOnce,
            Some(Phase::Copying(side)) => side == from && message.retain,
            None => false,
        };
    }

    /// A second has passed. Returns the broker to ask for its retained messages now.
    pub fn tick(&mut self, load: Load) -> Option<Side> {
        self.seconds = self.seconds.saturating_add(1);
        self.is_postponed &= self.seconds < POSTPONED_SECONDS;
        let is_quiet = !std::mem::take(&mut self.is_active) && !load.is_sending;
        let may_end = match self.phase()? {
            Phase::CatchingUp => !self.is_postponed && (is_quiet || self.seconds >= CATCH_UP_SECONDS && !load.lags),
            Phase::Subscribing | Phase::Copying(_) => is_quiet || self.seconds >= COPY_SECONDS,
        };
        let ends = may_end && !load.is_subscribing;
        // A broker that has restarted empty sends too few messages to drop any, and should get the others soon.
        let may_have_dropped = self.present.as_ref().is_none_or(|present| present.len() > BATCH);
        if load.has_missing && self.is_receiving() && may_have_dropped && (ends || self.is_looking_up) {
            self.is_looking_up = true;
            self.seconds = 0;
            return None;
        }
        if !ends {
            return None;
        }
        self.is_looking_up = false;
        self.phases = &self.phases[1..];
        self.seconds = 0;
        if self.is_done() {
            self.present = None;
        }
        if let Some(Phase::Copying(side)) = self.phase() { Some(side) } else { None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds until the next request, while such a message comes in each.
    fn seconds(copy: &mut RetainedCopy, message: &Publish, load: Load) -> Option<(u32, Side)> {
        (1..100).find_map(|second| {
            copy.note(Side::Local, message);
            Some((second, copy.tick(load)?))
        })
    }

    #[test]
    fn the_backlog_goes_first_then_this_broker_then_the_other() {
        let queued = Publish { qos: QoS::AtLeastOnce, ..Publish::default() };
        let mut copy = RetainedCopy::new(Some(Order::OwnFirst), 0);
        assert_eq!(seconds(&mut copy, &queued, Load { lags: true, ..Load::default() }), None);
        assert_eq!(seconds(&mut copy, &queued, Load::default()), Some((1, Side::Local)));
        let retained = Publish { retain: true, ..Publish::default() };
        assert_eq!(seconds(&mut copy, &retained, Load::default()), Some((COPY_SECONDS, Side::Remote)));
        assert_eq!(seconds(&mut copy, &queued, Load::default()), None);
        assert!(copy.is_done());
    }

    #[test]
    fn a_copy_that_keeps_failing_leaves_time_for_other_messages() {
        let mut copy = RetainedCopy::new(Some(Order::OwnFirst), MAX_FAILURES);
        assert_eq!(seconds(&mut copy, &Publish::default(), Load::default()), Some((POSTPONED_SECONDS, Side::Local)));
    }
}
