//! Handles the passing of time, and changes of the metadata.

use std::sync::Arc;
use std::time::Duration;

use rookery_base::clock::Moment;
use rookery_base::ids::BrokerId;

use super::clients::{EXPIRED, UNACCEPTED};
use super::gates::GateId;
use super::keys::FOR_SHARDS;
use super::turns::still_waits;
use super::{ConnKey, Core, Effect, Settings, View, Work};
use crate::mqtt::codec::ReasonCode;
use crate::mqtt::session::Ending;

/// How often deadlines are checked, so they may be exceeded by this much. The shortest one is the second for which a
/// connection with a revoked token may live (P2).
const TICK: Duration = Duration::from_millis(250);
/// The same for a worker that has no connections.
const IDLE_TICK: Duration = Duration::from_millis(500);
/// The time after a pause of the process in which the worker catches up with its sockets and its mail.
const CATCHING_UP: Duration = Duration::from_secs(2);

impl Core {
    pub(super) fn on_tick(&mut self, now: Moment, view: &dyn View, out: &mut Vec<Effect>) {
        self.next_tick = now + if self.clients.len() == 0 { IDLE_TICK } else { TICK };
        self.closes_on_transient = view.closes_on_transient();
        self.calendar.set(now, view.wall());
        let overdue = self.overdue(now, view);
        self.end_overdue(overdue, out);
        self.tick_feeds(now, out);
        for key in self.feeds.take_timed() {
            self.check_deadlines(now, key, out);
        }
        let blockers = self.recount(now);
        if !blockers.is_empty() {
            self.end_overdue(blockers, out);
        }
        self.tick_system(now);
        self.end_abandoned_traces(now);
        self.end_abandoned_samplers(now);
        self.end_overdue_waits(now, view, out);
        for silent in self.give_up_on_bystanders() {
            self.retry_publishers(now, GateId::Broadcasts(silent), out);
        }
        self.release_overdue_claims(now);
        self.confirm_kept(now, out);
        self.retain_again(now);
        self.retry_reads();
        self.tenants.repay();
        self.tick_slow_subscribers(now);
        self.clients.resume_paced(now);
        self.tick_gates(now, view);
        if !self.feeds.unknown_shards().is_empty() && self.feeds.has_waited_too_long(now) {
            self.clients.unblock(FOR_SHARDS);
        }
        for route in self.routes.stuck(now) {
            // Reads from the route's publishers again, and refuses their publishes (R10): QoS 0 is dropped, QoS 1 and 2
            // end the connection.
            self.unblock(route);
        }
    }

    fn end_overdue(&mut self, overdue: Vec<(ConnKey, Ending)>, out: &mut Vec<Effect>) {
        for (key, why) in overdue.iter().filter(|(_, why)| why.reason != ReasonCode::KEEP_ALIVE_TIMEOUT) {
            self.note_last_refusal(*key, *why);
        }
        self.end_all(overdue, out);
    }

    /// The connections that must end now, and why.
    fn overdue(&mut self, now: Moment, view: &dyn View) -> Vec<(ConnKey, Ending)> {
        let mut overdue = self.clients.overdue(now, view.wall(), self.interest_complete);
        if now < self.lenient_until {
            overdue.retain(|(_, why)| *why == EXPIRED);
        }
        if overdue.iter().any(|(_, why)| *why == UNACCEPTED) {
            let spared = self.routes.publishers_with_progress(now);
            overdue.retain(|(key, why)| *why != UNACCEPTED || !spared.contains(key));
        }
        overdue
    }

    pub(super) fn on_pause_ended(&mut self, now: Moment) {
        self.lenient_until = now + CATCHING_UP;
        self.routes.restart_timers(now);
    }

    fn tick_gates(&mut self, now: Moment, view: &dyn View) {
        if self.gates.is_unused() {
            // A burst may begin before the next tick.
            return self.gates.set_targets(view.targets());
        }
        if now >= self.lenient_until {
            self.parking.refuse_overdue(now);
        }
        self.stats.backlog = self.gates.tick(now, view.targets(), still_waits(&self.clients, &self.parking));
        if self.stats.backlog.waiters(Work::Connects) > 0 {
            self.gates.align_connects(view.wall());
            self.clients.note_epochs(|broker, client| view.known_epoch(broker, client));
        }
    }

    /// Checks whether the clients of `broker`, or of all brokers, are still admitted.
    pub(super) fn on_recheck(&mut self, broker: Option<BrokerId>, view: &dyn View, out: &mut Vec<Effect>) {
        let of = |it: BrokerId| broker.is_none_or(|broker| broker == it);
        let clients = self.clients.admitted().filter(|(_, it)| of(it.broker));
        let withdrawn: Vec<(ConnKey, Ending)> =
            clients.filter_map(|(key, admitted)| Some((key, view.admits(admitted).err()?))).collect();
        self.end_all(withdrawn, out);
    }

    /// The broker's limits or its named queues have changed.
    pub(super) fn on_reconfigured(&mut self, broker: BrokerId, settings: &Arc<Settings>, out: &mut Vec<Effect>) {
        self.clients.reconfigure(broker, settings);
        self.end_all_keeping_sessions(self.readers_of_changed_queues(broker, settings), out);
        if settings.queues.is_some() {
            self.renew_consumers(broker, out);
        }
        if let Some(tenant) = self.tenants.find(broker) {
            self.tenants[tenant].set_strategy(settings.shared_strategy);
        }
    }
}
