//! Lets large pages of retained messages wait in the store until the node has memory for them, and the disks have room (P12).

use std::collections::BTreeMap;

use rookery_base::ids::BrokerId;
use rookery_base::limits::FORWARD_WINDOW_BYTES;
use rookery_shard::worker_api::Refusals;
use rookery_storage::retained::Page;

use super::read::decoded;
use super::{ConnKey, Core};
use crate::core::room::WaitList;
use crate::mqtt::codec::QoS;
use crate::mqtt::session::{LARGE_BYTES, Message};

/// Bytes of one broker's large pages that a worker may have on their way into queues. Each session gets a copy.
const UNCOMMITTED_BYTES: usize = FORWARD_WINDOW_BYTES;

#[derive(Debug, Default)]
pub(super) struct PageAdmission {
    /// The large pages on their way into queues, with their bytes.
    uncommitted: BTreeMap<ConnKey, (BrokerId, usize)>,
    /// Connections that wait for the commit of those pages, or for room on a disk.
    behind_commits: WaitList,
    /// Connections that wait for room in the node's pool.
    without_room: WaitList,
}

impl PageAdmission {
    /// The page is on its way into the queue of the connection's session.
    pub fn queue(&mut self, key: ConnKey, broker: BrokerId, page: &Page) {
        if let Some(bytes) = bytes_if_large(page) {
            self.uncommitted.insert(key, (broker, bytes));
        }
    }
}

fn bytes_if_large(page: &Page) -> Option<usize> {
    let bytes = page.found.iter().map(|found| found.message.len()).sum();
    (bytes > LARGE_BYTES).then_some(bytes)
}

fn room_to_queue(uncommitted: &BTreeMap<ConnKey, (BrokerId, usize)>, refusals: &Refusals, broker: BrokerId) -> usize {
    // Otherwise subscribers alone could use up the reserve of a disk.
    if refusals.lacks_any_disk(broker) {
        return 0;
    }
    let own = uncommitted.values().filter(|(of, _)| *of == broker);
    UNCOMMITTED_BYTES.saturating_sub(own.map(|(_, bytes)| bytes).sum())
}

impl Core {
    /// Whether the client gets the page now. If not, the page is read again when its turn has come.
    pub(super) fn admit_page(&mut self, key: ConnKey, filter: &str, page: &Page) -> bool {
        let Some((bytes, client)) = bytes_if_large(page).zip(self.clients.served(key)) else { return true };
        let broker = client.broker();
        let options = self.tenants[client.tenant()].options(key, filter);
        let is_queued = client.session().feed().is_some() && options.is_some_and(|it| it.qos != QoS::AtMostOnce);
        let large = page.found.iter().filter(|found| found.message.len() > LARGE_BYTES);
        let mut large = large.filter_map(|found| decoded(&found.message));
        let admission = &mut self.retention.admission;
        if !large.all(|(_, publish)| self.room.fits(broker, &Message::new(publish.topic, &publish))) {
            admission.without_room.push(broker, key, bytes);
        } else if is_queued && room_to_queue(&admission.uncommitted, self.feeds.refusals(), broker) == 0 {
            admission.behind_commits.push(broker, key, bytes);
        } else {
            return true;
        }
        self.stats.memory_waits += 1;
        false
    }

    /// A shard has committed the page of a connection, which may have ended since.
    pub(in crate::core) fn on_page_committed(&mut self, key: ConnKey) {
        if self.retention.admission.uncommitted.remove(&key).is_some() {
            self.repeat_queued_pages();
        }
    }

    /// Has the next flush request the waiting pages that fit now.
    pub(super) fn repeat_pages(&mut self) {
        let PageAdmission { behind_commits, without_room, .. } = &mut self.retention.admission;
        behind_commits.retain(|key| self.clients.served(key).is_some());
        without_room.retain(|key| self.clients.served(key).is_some());
        for key in without_room.take(|broker| self.room.left(broker)) {
            self.repeat_page(key);
        }
        self.repeat_queued_pages();
    }

    fn repeat_queued_pages(&mut self) {
        let PageAdmission { uncommitted, behind_commits, .. } = &mut self.retention.admission;
        for key in behind_commits.take(|broker| room_to_queue(uncommitted, self.feeds.refusals(), broker)) {
            self.repeat_page(key);
        }
    }

    fn repeat_page(&mut self, key: ConnKey) {
        if let Some(client) = self.clients.active(key) {
            client.repeat_page();
            self.continue_reads(key);
        }
    }
}
