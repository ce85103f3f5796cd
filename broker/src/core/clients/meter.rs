//! What a client may send: rates and topics, as its tenant's settings and its token allow.

use rookery_base::clock::Moment;
use rookery_base::limits::MAX_KEPT_FILTER_BYTES;
use rookery_base::topics::validate_filter;

use super::client::Client;
use crate::mqtt::codec::{ReasonCode, Subscribe, SubscribeFilter};
use crate::mqtt::session::{Ending, allow};

/// Replays that one client may have. Each makes a shard read from its disk.
const REPLAYS: usize = 8;

impl Client {
    /// Whether the rate of its packets or bytes is limited.
    pub fn is_metered(&self) -> bool {
        self.admitted.settings.packets_per_second | self.admitted.settings.bytes_per_second != 0
    }

    /// Counts an incoming packet of `bytes` bytes. Returns whether the client has to wait from now on.
    ///
    /// # Errors
    /// 0x96: more packets per second than the tenant's settings allow.
    pub(super) fn meter(&mut self, now: Moment, bytes: usize) -> Result<bool, Ending> {
        let (settings, rates) = (&self.admitted.settings, self.rates.get_or_insert_default());
        let limits = (settings.packets_per_second, settings.bytes_per_second);
        if settings.exempt {
            rates.owe(now, limits, bytes);
        } else {
            rates.count(now, limits, bytes)?;
        }
        let waited = self.is_paced;
        self.is_paced = rates.is_in_debt(now, limits);
        Ok(self.is_paced && !waited)
    }

    /// Takes back the count of a packet that could not be performed yet: it is counted when it is performed.
    pub fn unmeter(&mut self, now: Moment, bytes: usize) {
        let Some(rates) = &mut self.rates else { return };
        let settings = &self.admitted.settings;
        if settings.packets_per_second != 0 {
            rates.packets.put_back(settings.packets_per_second, 1);
        }
        if settings.bytes_per_second != 0 {
            rates.bytes.put_back(settings.bytes_per_second, bytes as u64);
            self.is_paced &= rates.bytes.in_debt(now);
        }
    }

    /// Whether the client still has to wait because of its rates. If the limit was removed, the wait ends.
    pub(super) fn still_waits(&mut self, now: Moment) -> bool {
        let settings = &self.admitted.settings;
        self.is_paced = self
            .rates
            .get_or_insert_default()
            .is_in_debt(now, (settings.packets_per_second, settings.bytes_per_second));
        self.is_paced
    }

    /// Checks that the client may publish to this topic name, which must be valid.
    #[inline(always)]
    pub fn may_publish(&self, topic: &str) -> Result<(), Ending> {
        allow::topic(topic, &self.admitted.settings, &self.admitted.acl)
    }

    /// Checks that the client may publish another message now, and counts the message.
    pub fn may_publish_now(&mut self, now: Moment) -> Result<(), Ending> {
        let most = self.admitted.settings.publishes_per_second;
        if most == 0 || self.rates.get_or_insert_default().publishes.take(now, most) {
            return Ok(());
        }
        Err(Ending::with(ReasonCode::QUOTA_EXCEEDED, "more messages per second than allowed"))
    }

    /// Checks a SUBSCRIBE. After an error the connection ends.
    pub fn may_ask(&self, subscribe: &Subscribe) -> Result<(), Ending> {
        allow::subscribe(subscribe, &self.admitted.settings)
    }

    /// Checks whether the client may have this subscription. Returns whether it already has, or the reason code for
    /// SUBACK. Limits on the number of subscribers are checked elsewhere.
    pub fn may_have(&self, wanted: &SubscribeFilter) -> Result<bool, Ending> {
        let invalid = |what| Ending::with(ReasonCode::TOPIC_FILTER_INVALID, what);
        let parsed = validate_filter(&wanted.filter).map_err(|_| invalid("this is not a valid topic filter"))?;
        if parsed.share.is_some() && !self.admitted.settings.shared() {
            return Err(Ending::with(
                ReasonCode::SHARED_SUBSCRIPTIONS_NOT_SUPPORTED,
                "shared subscriptions are disabled on this broker",
            ));
        }
        if self.durable().is_some() && wanted.filter.len() > MAX_KEPT_FILTER_BYTES {
            return Err(invalid("the filter is too long to be stored with a session"));
        }
        allow::filter(&wanted.filter, &parsed, &self.admitted.settings, &self.admitted.acl)?;
        let known = self.has_filter(&wanted.filter);
        let is_replay = |filter: &str| matches!(self.admitted.settings.queue_for(filter), Some((_, Some(_))));
        let has_all_replays = is_replay(&wanted.filter) && self.filters().filter(|it| is_replay(it)).count() >= REPLAYS;
        if !known && (has_all_replays || self.filters.len() >= self.admitted.settings.max_subscriptions) {
            let what = match has_all_replays {
                true => "too many replays on one connection",
                false => "more subscriptions than this broker's limit subscriptions_per_client",
            };
            return Err(Ending::with(ReasonCode::QUOTA_EXCEEDED, what));
        }
        Ok(known)
    }
}
