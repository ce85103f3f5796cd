//! Counts the messages that a worker has admitted in its current turn, which the table does not have yet.

use std::collections::BTreeMap;

use rookery_base::ids::BrokerId;

use super::{Bounds, RetainedFull, Table, Totals};

/// What one worker is about to add to brokers with a ceiling.
#[derive(Debug, Default)]
pub struct Unstored(BTreeMap<BrokerId, Growth>);

#[derive(Debug, Default)]
struct Growth {
    messages: usize,
    bytes: usize,
    /// The new size of each topic that grows.
    topics: BTreeMap<Box<str>, usize>,
}

impl Unstored {
    /// Counts a message of so many bytes, unless that would take the broker above a ceiling.
    pub(in crate::retained) fn add(
        &mut self,
        table: &Table,
        broker: BrokerId,
        topic: &str,
        bytes: usize,
        bounds: Bounds,
    ) -> Result<(), RetainedFull> {
        let growth = self.0.entry(broker).or_default();
        let old = match growth.topics.get(topic) {
            Some(bytes) => Totals::of(topic, Some(*bytes)),
            None => Totals::of_slot(topic, table.slot(broker, topic)),
        };
        let more = Totals::of(topic, Some(bytes)).bytes.saturating_sub(old.bytes);
        let is_new = old.messages == 0;
        if more == 0 && !is_new {
            return Ok(());
        }
        let held = table.totals_of(broker);
        if held.bytes + growth.bytes + more > bounds.bytes_ceiling
            || is_new && held.messages + growth.messages >= bounds.messages_ceiling
        {
            return Err(RetainedFull::Limit);
        }
        growth.messages += usize::from(is_new);
        growth.bytes += more;
        growth.topics.insert(topic.into(), bytes);
        Ok(())
    }
}
