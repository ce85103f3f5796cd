//! Replaces partly overlapping filters with a single wider filter. PURE.
//!
//! A server may send a copy of a message for each matching filter. Without Subscription Identifiers, a link cannot tell
//! such a copy from a second message. So it subscribes to a wider filter, and leaves out what no rule matches.

use std::collections::BTreeMap;

use rookery_base::topics::overlap;
use rookery_broker::mqtt::codec::Publish;

use super::repeats::fingerprint;
use super::splice::Terms;

/// A wider filter counts as refused after so many connections have ended before its SUBACK.
const MAX_FAILURES: u8 = 3;
/// Most filters that [`possible`] finds.
const MAX_POSSIBLE: usize = 256;
/// Wider filters are *wasteful* once they have brought so many more unwanted messages than wanted ones. That is half of
/// the queue that mosquitto gives a session.
const MAX_SURPLUS: u32 = 500;
/// So many messages in a row must come once for each filter, before the link returns to wasteful filters. A publisher
/// may really have sent the same message twice, so the link still delivers every copy.
const DOUBLED_MESSAGES: u8 = 3;

/// The narrowest filter that covers two overlapping ones.
pub fn join(one: &str, other: &str) -> String {
    let mut ones = one.split('/');
    let mut others = other.split('/');
    let mut levels = Vec::new();
    while levels.last() != Some(&"#") {
        levels.push(match (ones.next(), others.next()) {
            (None, None) => break,
            (None | Some("#"), _) | (_, None | Some("#")) => "#",
            (Some(one), Some(other)) if one == other => one,
            _ => "+",
        });
    }
    levels.join("/")
}

/// The wider filters that a link may have subscribed to for any of these filters.
pub fn possible(mut filters: Vec<String>) -> Vec<String> {
    let given = filters.len();
    let mut next = 0;
    while next < filters.len() {
        for earlier in 0..next {
            if filters.len() < given + MAX_POSSIBLE && overlap(&filters[next], &filters[earlier]) {
                let wider = join(&filters[next], &filters[earlier]);
                if !filters.contains(&wider) {
                    filters.push(wider);
                }
            }
        }
        next += 1;
    }
    filters.split_off(given)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Answer {
    Granted,
    /// So many connections have ended without an answer.
    Missing(u8),
    Refused,
}

/// Equal messages in a row, whose topic matches several filters.
#[derive(Clone, Copy, Debug)]
struct Run {
    fingerprint: u64,
    count: usize,
    filters: usize,
    has_grown: bool,
}

/// What a link has learned about its server.
#[derive(Clone, Debug, Default)]
pub struct Covers {
    answers: BTreeMap<String, Answer>,
    /// See [`MAX_SURPLUS`].
    surplus: u32,
    run: Option<Run>,
    /// See [`DOUBLED_MESSAGES`].
    doubled: u8,
    are_kept: bool,
}

impl Covers {
    /// Whether the link does without wider filters. A server that accepts the bridge bit is probably a mosquitto, which
    /// usually sends one copy anyway.
    pub fn are_given_up(&self, terms: &Terms) -> bool {
        terms.has_bridge_bit && self.surplus >= MAX_SURPLUS && !self.are_kept
    }

    /// From now on, the link uses wider filters even if they are wasteful.
    pub fn keep(&mut self) {
        self.are_kept = true;
    }

    pub fn is_refused(&self, filter: &str) -> bool {
        self.answers.get(filter) == Some(&Answer::Refused)
    }

    pub fn on_answer(&mut self, filter: &str, is_granted: bool) {
        self.answers.insert(filter.to_owned(), if is_granted { Answer::Granted } else { Answer::Refused });
    }

    /// The server has closed the connection before it answered the subscription. Some servers refuse in this way.
    pub fn on_failure(&mut self, filter: &str) {
        let answer = self.answers.entry(filter.to_owned()).or_insert(Answer::Missing(0));
        if let Answer::Missing(count) = *answer {
            *answer = if count + 1 < MAX_FAILURES { Answer::Missing(count + 1) } else { Answer::Refused };
        }
    }

    /// A wider filter has brought a message.
    pub fn on_message(&mut self, is_wanted: bool) {
        if self.surplus < MAX_SURPLUS {
            self.surplus = if is_wanted { self.surplus.saturating_sub(1) } else { self.surplus + 1 };
        }
    }

    pub fn begin_connection(&mut self) {
        self.run = None;
    }

    /// While the wider filters are given up, the server has sent a new message that matches so many subscriptions.
    pub fn watch(&mut self, message: &Publish, filters: usize) {
        if filters < 2 {
            return;
        }
        let fingerprint = fingerprint(message);
        if self.run.is_some_and(|run| run.fingerprint != fingerprint) {
            self.end_run();
        }
        let run = self.run.get_or_insert(Run { fingerprint, count: 0, filters, has_grown: true });
        run.count += 1;
        run.has_grown = true;
    }

    /// A second has passed.
    pub fn tick(&mut self) {
        if self.run.as_mut().is_some_and(|run| !std::mem::take(&mut run.has_grown)) {
            self.end_run();
        }
    }

    fn end_run(&mut self) {
        let Some(Run { count, filters, .. }) = self.run.take() else { return };
        if count == filters {
            self.doubled = self.doubled.saturating_add(1);
            self.are_kept |= self.doubled >= DOUBLED_MESSAGES;
        } else if !count.is_multiple_of(filters) {
            self.doubled = 0;
        }
    }
}

/// Whether a link may ever subscribe to wider filters at this broker.
pub fn may_be_needed(terms: &Terms) -> bool {
    !terms.is_rookery && !terms.has_subscription_ids
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use rookery_base::topics::{ParsedFilter, covers, validate_filter};

    use super::*;

    #[test]
    fn closed_connections_refuse_only_a_filter_that_was_never_granted() {
        let mut covers = Covers::default();
        covers.on_answer("a/#", true);
        let refused = [(); MAX_FAILURES as usize].map(|()| {
            ["a/#", "b/#"].map(|filter| {
                covers.on_failure(filter);
                covers.is_refused(filter)
            })
        });
        assert_eq!(refused, [[false, false], [false, false], [false, true]]);
    }

    proptest! {
        #[test]
        fn a_join_covers_both_filters(filters in prop::array::uniform2("[ab+](/[ab+]){0,2}(/#)?")) {
            if overlap(&filters[0], &filters[1]) {
                let wider = join(&filters[0], &filters[1]);
                prop_assert!(validate_filter(&wider).is_ok(), "{wider}");
                for filter in &filters {
                    let inner = ParsedFilter { share: None, filter };
                    prop_assert!(covers(&wider, &inner), "{wider}");
                }
            }
        }
    }
}
