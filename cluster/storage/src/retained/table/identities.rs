//! Shares a broker's limits of retained messages between its identities. [`Holdings`] has the rule.

use std::collections::BTreeMap;

use rookery_base::ids::BrokerId;
use rookery_base::limits::ANONYMOUS_BYTES;
use rookery_base::quota::Holdings;
use serde::{Deserialize, Serialize};

use super::{Bounds, RECORD_BYTES, RetainedFull, Table, Totals};
use crate::retained::publisher::{ANONYMOUS, Identity, Publisher};
use crate::retained::slot::Slot;

/// Messages that are replaced again and again need so many times their size in free space: for obsolete records, for the
/// copy that a rewrite makes, and for what arrives meanwhile.
const REWRITE_FACTOR: u64 = 3;
/// Anonymous clients may leave so many bytes of obsolete records on any disk. Fewer may not be worth a rewrite.
const OBSOLETE_FLOOR: u64 = 4 * ANONYMOUS_BYTES;

/// The limit that a broker's anonymous clients have reached on a disk. The stricter one is greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum AnonymousLimit {
    /// They hold too much. They may still replace a message with one that is no larger.
    Held,
    /// They have left too many obsolete records. All their messages are refused.
    Obsolete,
}

/// What each identity of a broker has retained.
#[derive(Clone, Debug, Default)]
pub(super) struct Identities {
    pub messages: Holdings<Identity>,
    pub bytes: Holdings<Identity>,
}

impl Identities {
    /// Counts the change of a topic's slot.
    pub fn replace(&mut self, topic: &str, old: Option<Slot>, new: Option<Slot>) {
        let held = |slot: Option<Slot>| {
            let body = *slot?.body()?;
            Some((body.identity?, (topic.len() + body.len) as u64))
        };
        match (held(old), held(new)) {
            (Some((former, old)), Some((identity, new))) if former == identity => self.bytes.resize(identity, old, new),
            (old, new) => {
                if let Some((identity, bytes)) = old {
                    self.messages.resize(identity, 1, 0);
                    self.bytes.resize(identity, bytes, 0);
                }
                if let Some((identity, bytes)) = new {
                    self.messages.resize(identity, 0, 1);
                    self.bytes.resize(identity, 0, bytes);
                }
            }
        }
    }
}

impl Table {
    /// The broker's `bounds` as they apply to the publisher of a message in its stored form.
    pub(in crate::retained) fn bounds_for(&self, broker: BrokerId, message: &[u8], bounds: Bounds) -> Bounds {
        let Some(topics) = self.brokers.get(&broker) else { return bounds };
        let identity = Publisher::identity_in(message);
        let limit = |held: &Holdings<Identity>, limit: usize| held.limit_for(identity, limit as u64) as usize;
        let Identities { messages, bytes } = &topics.identities;
        let leaves_reserve = identity.is_some() && [messages.largest(), bytes.largest()].contains(&identity);
        Bounds {
            messages: limit(messages, bounds.messages).min(bounds.messages_ceiling),
            bytes: limit(bytes, bounds.bytes).min(bounds.bytes_ceiling),
            leaves_reserve,
            ..bounds
        }
    }

    /// Counts a record in the file that was replaced or deleted.
    pub(super) fn count_obsolete(&mut self, broker: BrokerId, topic: &str, old: Slot) {
        if let Some(body) = old.body()
            && body.identity == Some(ANONYMOUS)
        {
            *self.obsolete_anonymous.entry(broker).or_default() += Totals::of(topic, Some(body.len)).disk as u64;
        }
    }

    /// Whether any broker may have an [`AnonymousLimit`].
    pub(in crate::retained) fn is_disk_short(&self, spare: u64) -> bool {
        spare / REWRITE_FACTOR < self.totals.disk as u64 || self.awaits_rewrite(spare)
    }

    /// Whether anonymous clients are refused until a rewrite has freed their obsolete records.
    pub(in crate::retained) fn awaits_rewrite(&self, spare: u64) -> bool {
        self.obsolete_anonymous.keys().any(|broker| self.has_too_much_obsolete(*broker, spare))
    }

    /// The [`Table::anonymous_limit`] of each broker that has one.
    pub(in crate::retained) fn anonymous_limits(&self, spare: u64) -> BTreeMap<BrokerId, AnonymousLimit> {
        if !self.is_disk_short(spare) {
            return BTreeMap::new();
        }
        self.brokers.keys().filter_map(|&broker| Some((broker, self.anonymous_limit(broker, spare)?))).collect()
    }

    /// Keeps a broker's anonymous clients within the `spare` bytes above the disk's low watermark. Otherwise they could take
    /// the disk to it, where the whole broker is refused.
    pub(in crate::retained) fn anonymous_limit(&self, broker: BrokerId, spare: u64) -> Option<AnonymousLimit> {
        if self.has_too_much_obsolete(broker, spare) {
            Some(AnonymousLimit::Obsolete)
        } else {
            self.holds_too_much(broker, spare).then_some(AnonymousLimit::Held)
        }
    }

    /// Refuses an anonymous message if the broker's `limit` applies to it.
    pub(in crate::retained) fn room_on_disk(
        &self,
        broker: BrokerId,
        topic: &str,
        message: &[u8],
        limit: impl FnOnce() -> Option<AnonymousLimit>,
    ) -> Result<(), RetainedFull> {
        if Publisher::identity_in(message) != Some(ANONYMOUS) {
            return Ok(());
        }
        let grows =
            || Totals::of(topic, Some(message.len())).disk > Totals::of_slot(topic, self.slot(broker, topic)).disk;
        match limit() {
            Some(AnonymousLimit::Obsolete) => Err(RetainedFull::DiskForAnonymous),
            Some(AnonymousLimit::Held) if grows() => Err(RetainedFull::DiskForAnonymous),
            Some(AnonymousLimit::Held) | None => Ok(()),
        }
    }

    /// Whether the broker's anonymous clients hold more than they can replace within the `spare` bytes.
    fn holds_too_much(&self, broker: BrokerId, spare: u64) -> bool {
        let Some(Identities { messages, bytes }) = self.brokers.get(&broker).map(|it| &it.identities) else {
            return false;
        };
        let held = bytes.amount(ANONYMOUS) + messages.amount(ANONYMOUS) * RECORD_BYTES as u64;
        held > ANONYMOUS_BYTES.max(spare / REWRITE_FACTOR)
    }

    /// Without any `spare` bytes, the disk refuses the largest brokers instead. A small one must not suffer for them.
    fn has_too_much_obsolete(&self, broker: BrokerId, spare: u64) -> bool {
        let most = OBSOLETE_FLOOR.max(self.totals.obsolete_worth_a_rewrite(spare));
        spare > 0 && self.obsolete_anonymous.get(&broker).is_some_and(|bytes| *bytes > most)
    }
}

impl Totals {
    /// The number of obsolete bytes at which a rewrite pays off on a disk with `spare` bytes. The rewrite must at least
    /// double the spare space. To limit extra disk writes, it must also free at least 1 byte for every 16 it copies.
    pub(in crate::retained) fn obsolete_worth_a_rewrite(self, spare: u64) -> u64 {
        spare.max(self.disk as u64 / 16)
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use rookery_base::clock::Moment;

    use super::*;
    use crate::retained::table::bodies::Offsets;
    use crate::retained::tests::{put, stamp};
    use crate::retained::{Record, Source};

    /// How many messages of 100 kB an identity can retain, up to 30, while the disk has `spare` bytes.
    fn fill(owner: Identity, spare: u64) -> usize {
        let (mut table, mut message) = (Table::default(), BytesMut::new());
        Publisher::of("c").owned_by(u64::from(owner).try_into().ok()).encode(&mut message);
        message.resize(100_000, 0);
        let record = Record { message: Some(message.clone().freeze()), ..put(stamp(0, 1), "") };
        let stores = |topic: &String| {
            table.room_on_disk(BrokerId(1), topic, &message, || table.anonymous_limit(BrokerId(1), spare)).is_ok()
                && table.merge(Moment::default(), BrokerId(1), topic, record.clone(), Source::Published)
        };
        (0..30).map(|n| n.to_string()).take_while(stores).count()
    }

    #[test]
    fn a_message_that_is_replaced_on_its_way_to_the_disk_counts_as_obsolete() {
        let (mut table, mut message) = (Table::default(), BytesMut::new());
        Publisher::of("c").owned_by(u64::from(ANONYMOUS).try_into().ok()).encode(&mut message);
        message.resize(3_000_000, 0);
        let replace = |table: &mut Table, time| {
            let record = Record { message: Some(message.clone().freeze()), ..put(stamp(time, 1), "") };
            assert!(table.merge(Moment::default(), BrokerId(1), "t", record, Source::Published));
        };
        replace(&mut table, 1);
        let on_its_way = table.get(BrokerId(1), "t").unwrap();
        replace(&mut table, 2);
        assert!(!table.awaits_rewrite(1), "nothing is on disk yet");
        table.written(&on_its_way, Offsets { current: Some(100), next: None });
        assert!(table.awaits_rewrite(1));
    }

    #[test]
    fn only_anonymous_clients_stop_at_a_third_of_the_spare_room_and_they_always_have_a_floor() {
        assert_eq!([fill(ANONYMOUS, 5_850_000), fill(ANONYMOUS, 0), fill(7, 0)], [20, 6, 30]);
    }
}
