//! Lets pages of retained messages wait in the store until the node has memory for them, the disks have room (P12), and
//! the shards keep up (R21).

use std::collections::{BTreeMap, BTreeSet};

use rookery_base::clock::Moment;
use rookery_base::ids::BrokerId;
use rookery_base::quota::Ticket;
use rookery_storage::retained::Page;

use super::copies::Copies;
use super::read::decoded;
use super::{ConnKey, Core};
use crate::core::room::WaitList;
use crate::mqtt::codec::QoS;
use crate::mqtt::session::{LARGE_BYTES, Message};

#[derive(Debug, Default)]
pub(super) struct PageAdmission {
    copies: Copies,
    /// Connections that wait for the commit of those pages.
    behind_commits: WaitList,
    /// Those whose turn has come, until their pages are read again.
    rereading: BTreeSet<ConnKey>,
    /// The same with their brokers, until the next tick. Others wait behind these, but not for long behind a slow client.
    recently_woken: BTreeMap<ConnKey, BrokerId>,
    /// Connections with reads that wait for room on a disk.
    without_disk: BTreeSet<ConnKey>,
    /// Connections that wait for room in the node's pool.
    without_room: WaitList,
}

impl PageAdmission {
    /// The page is on its way into the queue of the connection's session.
    pub fn queue(&mut self, now: Moment, key: ConnKey, broker: BrokerId, page: &Page, is_shard_stalled: bool) {
        if let Some(bytes) = bytes_if_large(page) {
            self.copies.begin(key, broker, Ticket::new(now, bytes), is_shard_stalled);
        }
    }

    /// Whether a page of so many bytes may go into a queue now. If not, its connection waits.
    fn may_queue(&mut self, key: ConnKey, broker: BrokerId, bytes: usize) -> bool {
        let had_turn = self.rereading.remove(&key);
        self.recently_woken.remove(&key);
        let others_wait = self.behind_commits.has(broker) || self.recently_woken.values().any(|of| *of == broker);
        if (had_turn || !others_wait) && self.copies.room(broker) > 0 {
            return true;
        }
        if had_turn {
            self.behind_commits.push_front(broker, key, bytes);
        } else {
            self.behind_commits.push(broker, key, bytes);
        }
        false
    }
}

fn bytes_if_large(page: &Page) -> Option<usize> {
    let bytes = page.found.iter().map(|found| found.message.len()).sum();
    (bytes > LARGE_BYTES).then_some(bytes)
}

fn has_qos_above_0(page: &Page) -> bool {
    page.found.iter().filter_map(|found| decoded(&found.message)).any(|(_, publish)| publish.qos != QoS::AtMostOnce)
}

impl Core {
    /// Whether the client gets the page now. If not, the page is read again when its turn has come.
    pub(super) fn admit_page(&mut self, key: ConnKey, filter: &str, page: &Page) -> bool {
        let Some(client) = self.clients.served(key).filter(|_| !page.found.is_empty()) else { return true };
        // If its session stays, the next connection reads the page.
        if self.clients.is_lost(key) {
            return false;
        }
        let broker = client.broker();
        let options = self.tenants[client.tenant()].options(key, filter);
        let is_queued = client.session().feed().is_some() && options.is_some_and(|it| it.qos != QoS::AtMostOnce);
        // Otherwise subscribers alone could use up the reserve of a disk.
        if is_queued && self.feeds.refusals().lacks_any_disk(broker) && has_qos_above_0(page) {
            self.wait_for_disk(key);
            return false;
        }
        let Some(bytes) = bytes_if_large(page) else { return true };
        let large = page.found.iter().filter(|found| found.message.len() > LARGE_BYTES);
        let mut large = large.filter_map(|found| decoded(&found.message));
        let admission = &mut self.retention.admission;
        if !large.all(|(_, publish)| self.room.fits(broker, &Message::new(publish.topic, &publish))) {
            admission.without_room.push(broker, key, bytes);
        } else if !is_queued || admission.may_queue(key, broker, bytes) {
            return true;
        }
        self.stats.memory_waits += 1;
        false
    }

    fn wait_for_disk(&mut self, key: ConnKey) {
        if let Some(client) = self.clients.active(key) {
            client.put_off_read();
            self.retention.admission.without_disk.insert(key);
            self.stats.memory_waits += 1;
            self.continue_reads(key);
        }
    }

    /// A shard has committed the page of a connection, which may have ended since.
    pub(in crate::core) fn on_page_committed(&mut self, key: ConnKey) {
        if self.retention.admission.copies.finish(self.clock, self.gates.copy_target(), key) {
            self.repeat_queued_pages();
        }
    }

    /// Has the next flush request the waiting pages that fit now.
    pub(super) fn repeat_pages(&mut self) {
        let PageAdmission { copies, behind_commits, rereading, recently_woken, without_room, .. } =
            &mut self.retention.admission;
        copies.tick(self.clock, self.gates.copy_target());
        let is_open = |key| self.clients.served(key).is_some() && !self.clients.is_lost(key);
        behind_commits.retain(is_open);
        without_room.retain(is_open);
        rereading.retain(|key| is_open(*key));
        recently_woken.clear();
        for key in without_room.take(|broker| self.room.left(broker)) {
            self.repeat_page(key);
        }
        self.repeat_queued_pages();
        self.resume_reads_with_disk();
    }

    fn resume_reads_with_disk(&mut self) {
        let lacks_disk =
            |key| self.clients.served(key).is_some_and(|it| self.feeds.refusals().lacks_any_disk(it.broker()));
        let waiting = &self.retention.admission.without_disk;
        let resumed = Vec::from_iter(waiting.iter().copied().filter(|key| !lacks_disk(*key)));
        for key in resumed {
            self.retention.admission.without_disk.remove(&key);
            if let Some(client) = self.clients.active(key) {
                client.resume_reads();
                self.continue_reads(key);
            }
        }
    }

    fn repeat_queued_pages(&mut self) {
        let PageAdmission { copies, behind_commits, .. } = &mut self.retention.admission;
        for key in behind_commits.take(|broker| copies.room(broker)) {
            let admission = &mut self.retention.admission;
            admission.rereading.insert(key);
            admission.recently_woken.extend(self.clients.served(key).map(|client| (key, client.broker())));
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
