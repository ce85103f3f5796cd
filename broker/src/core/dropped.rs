//! Reports dropped messages below `$dropped/`. While a broker has no subscriber there, a drop costs one comparison.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use rookery_base::clock::Moment;
use rookery_base::ids::BrokerId;
use rookery_base::limits::USUAL_PACKET_BYTES;

use super::clients::Client;
use super::keys::TenantIndex;
use super::tenants::DROPPED;
use super::{ConnKey, Core, DropReason};
use crate::mqtt::codec::{MessageProperties, QoS};
use crate::mqtt::session::allow::is_below;
use crate::mqtt::session::{Message, stamp};

/// Most reports that a worker makes for one broker in [`WINDOW`]. A message that a thousand subscribers drop would
/// otherwise become a thousand messages, just when there are too many already.
const REPORTS: u32 = 10_000;
/// Most bytes of these reports.
const REPORT_BYTES: usize = 16 << 20;
/// Most bytes of topics whose subscribers a worker looks up in that time, each with [`SEARCH_OVERHEAD`] more. Drops that
/// nobody wants to hear of cost a search, too.
const SEARCH_BYTES: usize = 16 << 20;
const SEARCH_OVERHEAD: usize = 64;
const WINDOW: Duration = Duration::from_secs(1);
/// More bytes than a report has besides its topic, its payload and the properties of the dropped message.
const OVERHEAD: usize = 2048;

/// The user properties that a report adds.
const SUBSCRIBER: &str = "rookery-subscriber";
const PUBLISHER: &str = "rookery-publisher";
const OMITTED: &str = "rookery-omitted-bytes";

/// The report of one dropped message.
#[derive(Debug)]
pub(super) struct Notice {
    pub broker: BrokerId,
    pub topic: String,
    pub qos: QoS,
    pub properties: Bytes,
    pub payload: Bytes,
}

/// Reports that are published at the end of the turn.
#[derive(Debug, Default)]
pub(super) struct Notices {
    due: Vec<Notice>,
    used: BTreeMap<BrokerId, Used>,
    /// When the current [`WINDOW`] began.
    since: Moment,
}

impl Notices {
    /// Whether there is something to publish.
    pub fn are_due(&self) -> bool {
        !self.due.is_empty()
    }

    /// Takes what is to be published.
    pub fn take(&mut self) -> Vec<Notice> {
        std::mem::take(&mut self.due)
    }

    fn used(&mut self, now: Moment, broker: BrokerId) -> &mut Used {
        if now.since(self.since) >= WINDOW {
            (self.used, self.since) = (BTreeMap::new(), now);
        }
        self.used.entry(broker).or_default()
    }
}

/// What the reports of one broker have taken in the current [`WINDOW`].
#[derive(Debug, Default)]
struct Used {
    searched: usize,
    reports: u32,
    bytes: usize,
}

impl Used {
    /// Counts a search for the subscribers of a report. False if the broker has reached its limit.
    fn search(&mut self, topic: &str) -> bool {
        self.searched = self.searched.saturating_add(topic.len() + SEARCH_OVERHEAD);
        self.searched <= SEARCH_BYTES
    }

    /// Counts a report. False if the broker has reached its limit.
    fn report(&mut self, bytes: usize) -> bool {
        let allowed = self.reports < REPORTS && self.bytes + bytes <= REPORT_BYTES;
        if allowed {
            (self.reports, self.bytes) = (self.reports + 1, self.bytes + bytes);
        }
        allowed
    }
}

/// Whose message it was.
#[derive(Clone, Copy, Debug)]
pub(super) enum Missed<'a> {
    /// This subscriber did not get it.
    By(&'a str),
    /// Some subscribers did not get it.
    BySome,
    /// Nobody got this publisher's message. No hook has let it pass, so the report has only its topic (P11).
    From(&'a str),
}

impl Core {
    /// Counts publishes of a tenant that were not delivered.
    pub(super) fn count_dropped(&mut self, tenant: TenantIndex, reason: DropReason, n: u64) {
        self.stats.drop(reason, n);
        self.tenants[tenant].count_dropped(reason, n);
    }

    /// Counts a dropped message, and reports it if somebody wants that.
    #[cold]
    pub(super) fn drop_message(
        &mut self,
        tenant: TenantIndex,
        why: DropReason,
        missed: Missed<'_>,
        message: &Message<'_>,
    ) {
        self.count_dropped(tenant, why, 1);
        self.report_drop(tenant, why.label(), missed, message);
    }

    /// As [`Core::drop_message`], for a message to the client of `key`.
    pub(super) fn drop_delivery(&mut self, tenant: TenantIndex, why: DropReason, key: ConnKey, message: &Message<'_>) {
        self.count_dropped(tenant, why, 1);
        if self.tenants[tenant].wants_dropped()
            && let Some(client) = self.clients.client(key).map(|client| client.id().clone())
        {
            self.report_drop(tenant, why.label(), Missed::By(&client), message);
        }
    }

    /// Counts and reports the messages that the session of `key` has dropped from its queue.
    pub(super) fn drop_unsent(&mut self, key: ConnKey) {
        let Some(client) = self.clients.active(key) else { return };
        let unsent = client.session_mut().take_unsent();
        if unsent.is_empty() {
            return;
        }
        let (tenant, id) = (client.tenant(), client.id().clone());
        for unsent in unsent {
            self.drop_message(tenant, DropReason::Subscriber(unsent.why), Missed::By(&id), &unsent.message());
        }
    }

    /// The client's connection has ended. Drops the messages that waited for it in this worker's memory.
    pub(super) fn drop_queue(&mut self, client: &mut Client) {
        for unsent in client.session_mut().take_queue(self.clock) {
            let why = DropReason::Subscriber(unsent.why);
            self.drop_message(client.tenant(), why, Missed::By(client.id()), &unsent.message());
        }
    }

    pub(super) fn report_drop(&mut self, tenant: TenantIndex, reason: &str, missed: Missed<'_>, message: &Message<'_>) {
        // A report about a dropped report might be dropped as well.
        if !self.tenants[tenant].wants_dropped() || is_below(DROPPED, message.topic) {
            return;
        }
        let broker = self.tenants[tenant].broker();
        if !self.notices.used(self.clock, broker).search(message.topic) {
            self.stats.drops_unreported += 1;
            return;
        }
        let topic = format!("{DROPPED}/{reason}/{}", message.topic);
        if self.tenants[tenant].matches(&topic).is_empty() {
            return;
        }
        let whole = !matches!(missed, Missed::From(_)) && message.size() + OVERHEAD <= USUAL_PACKET_BYTES;
        let bytes = if whole { message.size() } else { topic.len() };
        let fits = topic.len() <= usize::from(u16::MAX) && self.notices.used(self.clock, broker).report(bytes);
        match fits.then(|| notice(broker, topic, missed, message, whole)).flatten() {
            Some(notice) => self.notices.due.push(notice),
            None => self.stats.drops_unreported += 1,
        }
    }
}

/// The report. `whole`: with the payload and the properties of the message.
fn notice(broker: BrokerId, topic: String, missed: Missed<'_>, message: &Message<'_>, whole: bool) -> Option<Notice> {
    let (mut properties, mut payload) = (MessageProperties::default(), Bytes::new());
    if whole {
        properties = MessageProperties::from_forwardable(&message.properties.parts().concat()).ok()?;
        // The publisher must not be able to forge them.
        properties.user_properties.retain(|(name, _)| {
            ![SUBSCRIBER, PUBLISHER, OMITTED, stamp::NAME, stamp::LONG_NAME].contains(&name.as_str())
        });
        payload = Bytes::copy_from_slice(message.payload);
    }
    let who = match missed {
        Missed::By(client) => Some((SUBSCRIBER, client.to_owned())),
        Missed::From(client) => Some((PUBLISHER, client.to_owned())),
        Missed::BySome => None,
    };
    let omitted = (!whole).then(|| (OMITTED, message.payload.len().to_string()));
    properties.user_properties.extend(who.into_iter().chain(omitted).map(|(name, value)| (name.to_owned(), value)));
    let (qos, properties) = (message.qos.min(QoS::AtLeastOnce), properties.to_forwardable().ok()?);
    Some(Notice { broker, topic, qos, properties, payload })
}
