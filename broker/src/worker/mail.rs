//! Turns a worker's mail into inputs for its core.

use std::collections::VecDeque;
use std::mem;
use std::sync::atomic::Ordering;

use rookery_base::clock::Moment;
use rookery_base::ids::WorkerId;
use rookery_base::small_map::SmallMap;
use rookery_shard::worker_api::{ClusterEvent, FeedEvent, Holder, Run};

use super::Shared;
use super::arrivals::Arrival;
use super::turns::{LONGEST_STEP, Turns};
use crate::core::{Input, Passed, Via, origin};
use crate::mailbox::Mail;
use crate::transport::Incoming;

/// The state of one pass over the mail.
#[derive(Default)]
struct Sweep {
    /// The last batch of each other worker.
    accepted: SmallMap<WorkerId, u64>,
    /// Set at the first batch.
    deadline: Option<Moment>,
}

impl Turns {
    /// Handles the mail that was taken from the mailbox. If batches take long, the rest stays for the next turn, in order.
    pub(super) fn sweep(&mut self) {
        let (mut mail, mut sweep) = (VecDeque::from(mem::take(&mut self.mail)), Sweep::default());
        while let Some(item) = mail.pop_front() {
            if !self.deliver_batch(&item, &mut sweep) {
                mail.push_front(item);
                break;
            }
            self.handle(item, &mut sweep);
        }
        self.mail = mail.into();
        let config = &self.shared.config;
        for (to, &through) in sweep.accepted.iter() {
            config.mailboxes[usize::from(to.0)].post(Mail::LocalAccepted { from: config.id, through });
        }
    }

    /// Delivers the messages of `item`, if it is a batch. Returns `false` if some are left.
    fn deliver_batch(&mut self, item: &Mail, sweep: &mut Sweep) -> bool {
        let shared = &self.shared;
        let (origin, via, runs): (_, _, &[Run]) = match item {
            Mail::Local(batch) => (origin(shared.config.incarnation, batch.from), Via::Worker, &batch.runs),
            Mail::Cluster(ClusterEvent::Forwarded(batch)) => {
                (origin(batch.origin, batch.worker), Via::Node { workers: &batch.workers, seq: batch.seq }, &batch.runs)
            }
            _ => return true,
        };
        for (number, runs) in runs.chunks(1).enumerate().skip(mem::take(&mut self.delivered_runs)) {
            let now = shared.now();
            if now >= *sweep.deadline.get_or_insert(now + LONGEST_STEP) {
                self.delivered_runs = number;
                return false;
            }
            shared.step(Input::Forwarded { origin, via, runs });
        }
        true
    }

    /// Handles one piece of mail. A batch is only confirmed here, after [`Turns::deliver_batch`].
    fn handle(&mut self, item: Mail, sweep: &mut Sweep) {
        let shared = &self.shared;
        // Every handled message proves that the worker is not stuck (R4), even if the whole mailbox takes long.
        shared.config.progress.fetch_add(1, Ordering::Relaxed);
        match item {
            Mail::Cluster(event) => on_cluster(shared, event),
            Mail::Adopt { incoming, from, server_name, is_default, proxy_certified, transport, spent } => {
                let (accepted, read) = (Moment(shared.now().0.saturating_sub(spent)), Box::default());
                self.arrive(Arrival {
                    incoming,
                    from,
                    server_name,
                    is_default,
                    proxy_certified,
                    transport,
                    accepted,
                    read,
                });
            }
            Mail::AdoptLocal { stream, from, transport, admitted } => {
                let now = shared.config.clock.now();
                let key = shared.core.borrow_mut().open_admitted(now, from, transport, admitted, true);
                self.adopt(key, Incoming::Local(stream));
            }
            Mail::AdoptPassed { incoming, passed } => self.adopt_passed(incoming, *passed),
            Mail::Authenticated { conn, result } => shared.step(Input::Authenticated { conn, result }),
            Mail::Local(batch) => _ = sweep.accepted.insert(batch.from, batch.seq),
            Mail::LocalAccepted { from, through } => {
                shared.step(Input::Accepted { from: Holder::Worker(from), through });
            }
            Mail::Clients { asked, answer } => shared.clients(&asked, answer),
            Mail::Evict { client, answer } => shared.evict(&client, answer),
            Mail::Counted { conn, elsewhere } => shared.step(Input::Counted { conn, elsewhere }),
            Mail::Stored { batches, through } => shared.stored(batches, through),
            Mail::Retained { conn, broker, filter, page } => shared.on_retained(conn, broker, &filter, page),
            Mail::Hooked(verdicts) => shared.step(Input::Hooked(verdicts)),
            Mail::Ingested { ingest, token, logged } => shared.step(Input::Ingested { ingest, token, logged }),
            Mail::IngestReady(ingest) => shared.step(Input::IngestReady(ingest)),
            Mail::Publish { publish, answer } => shared.publish(publish, answer),
            Mail::Address { broker, to, packet, answer } => {
                shared.step(Input::Address {
                    ticket: shared.await_published(answer),
                    broker,
                    to: &to,
                    packet: &packet,
                });
            }
            Mail::Recheck { broker } => shared.step(Input::Recheck { broker }),
            Mail::Pause(broker) => shared.step(Input::Pause(broker)),
            Mail::HasPrograms { broker, answer } => answer(shared.core.borrow().has_programs(broker)),
            Mail::Reconfigured { broker, settings } => shared.step(Input::Reconfigured { broker, settings }),
            Mail::CloseAll { reason } => self.close_all(reason),
            Mail::Redirect { most, answer } => {
                shared.step(Input::Redirect { most });
                answer(shared.core.borrow().claimants());
            }
            Mail::EndRedirect => shared.step(Input::EndRedirect),
            Mail::Rebalance { most, before, answer } => {
                let moved = shared.core.borrow().movable(before).take(most).count();
                shared.step(Input::Rebalance { most, before });
                answer(moved);
            }
            Mail::CountClients(answer) => answer(shared.core.borrow().claimants()),
            Mail::SlowSubscribers { most, answer } => answer(shared.core.borrow().slow_subscribers(most)),
            Mail::Scan { mut scan, answer } => answer(shared.core.borrow().scan_clients(&mut scan), *scan),
            Mail::Tap { wanted, answer } => answer(shared.core.borrow_mut().tap(shared.now(), wanted)),
            Mail::Sync(done) => done(),
            Mail::Stop { reason } => self.stop = Some(reason),
        }
    }

    fn adopt_passed(&mut self, mut incoming: Incoming, passed: Passed) {
        let shared = &self.shared;
        if let Err(error) = incoming.attach() {
            return tracing::warn!(%error, "a new connection cannot be served");
        }
        let Passed { admitted, from, transport, is_local, read } = passed;
        let now = shared.config.clock.now();
        let conn = shared.core.borrow_mut().open_admitted(now, from, transport, Box::new(admitted), is_local);
        shared.step(Input::Read { conn, bytes: &read });
        self.adopt(conn, incoming);
    }
}

fn on_cluster(shared: &Shared, event: ClusterEvent) {
    match event {
        ClusterEvent::Forwarded(batch) => batch.receipt.done(),
        ClusterEvent::Accepted { peer, through } => {
            shared.step(Input::Accepted { from: Holder::Peer(peer), through });
        }
        ClusterEvent::Credit { peer } => shared.step(Input::Credit { to: Holder::Peer(peer) }),
        ClusterEvent::PeerExpired { peer, sent } => {
            let holder = Holder::Peer(peer.node);
            shared.step(Input::Sent { to: holder, through: sent });
            shared.step(Input::Expired { holder });
            shared.step(Input::Left { holder });
        }
        ClusterEvent::Interest { token, changes } => shared.step(Input::Interest { token, changes: &changes }),
        ClusterEvent::Barrier { token, seen } => shared.step(Input::Barrier { token, seen }),
        ClusterEvent::InterestComplete(true) => shared.step(Input::InterestComplete),
        ClusterEvent::InterestComplete(false) => {}
        ClusterEvent::RetainedInStep => shared.step(Input::RetainedInStep),
        ClusterEvent::RetainedComplete => shared.step(Input::RetainedComplete),
        ClusterEvent::Events(batch) => shared.step(Input::Events(&batch)),
        ClusterEvent::Feed(event) => {
            shared.step(Input::Feed(&event));
            if let FeedEvent::Filters { receipt, .. } | FeedEvent::Sync(receipt) = event {
                receipt.done();
            }
        }
        ClusterEvent::Claim(event) => shared.step(Input::Claim(event)),
        ClusterEvent::Will { token, broker, will } => shared.step(Input::Will { token, broker, will: &will }),
    }
}
