//! Forwards messages to other workers and nodes, and waits until they have accepted them.

use std::borrow::Cow;
use std::sync::Arc;

use rookery_base::clock::Moment;
use rookery_shard::worker_api::{Holder, Retained};

use super::broadcast::may_broadcast;
use super::pipeline::Plan;
use super::{ConnKey, Core, DropReason, Source};
use crate::core::Effect;
use crate::core::clients::Forwarded;
use crate::core::dropped::Missed;
use crate::core::gates::GateId;
use crate::core::keys::{RouteIndex, TenantIndex};
use crate::core::routes::Waiter;
use crate::mqtt::codec::QoS;
use crate::mqtt::session::Message;

impl Core {
    /// Sends the turn's messages on all routes to workers and nodes that have credit. Publishers that waited for these
    /// routes continue.
    pub(in crate::core) fn flush_routes(&mut self, now: Moment, out: &mut Vec<Effect>) {
        for route in self.routes.take_due() {
            if self.routes.holder(route) == Holder::Store {
                continue;
            }
            self.send_batches(now, route, out);
            if self.routes.may_unpause(route) {
                self.unblock(route);
            }
        }
    }

    /// Forwards a message to the subscribers of `plan` and, if it is `retained`, to the nodes that must keep it. Returns
    /// how many acceptances its acknowledgement waits for.
    pub(super) fn forward(
        &mut self,
        now: Moment,
        source: Source,
        tenant: TenantIndex,
        plan @ Plan { members, replica_routes, .. }: &Plan,
        message: &Message<'_>,
        retained: Option<&Arc<Retained>>,
    ) -> u16 {
        let retained = replica_routes.as_ref().zip(retained);
        let (broker, ordinary) = (self.tenants[tenant].broker(), plan.ordinary_routes());
        let ordinary = retained.map_or(Cow::Borrowed(ordinary), |(replica_routes, _)| replica_routes.with(ordinary));
        let routes = members.with_routes(&ordinary);
        let waits = message.qos != QoS::AtMostOnce || matches!(source, Source::Will(_));
        let forwarded =
            if waits && !plan.has_bystanders() { Forwarded::Awaited } else { Forwarded::Unawaited(&routes) };
        let waiter = self.waiter_for(now, source, (!routes.is_empty()).then_some(forwarded));
        let mut waiting = 0;
        for (at, &route) in routes.iter().enumerate() {
            if self.routes.is_stuck(route, now) || self.routes.overflows(route, broker) && plan.is_for_bystanders(route)
            {
                self.drop_message(tenant, DropReason::DestinationStuck, Missed::BySome, message);
                continue;
            }
            let appended = match members.are_here() {
                true => self.routes.append(route, broker, |body| body.put(message)),
                false => self.append_for_members(tenant, route, at < ordinary.len(), members, message),
            };
            if !plan.matches.broadcasts.is_empty() && at < ordinary.len() && may_broadcast(source) {
                self.count_broadcast(now, (route, broker), &plan.matches, message);
            }
            self.stats.publishes_forwarded += 1;
            let Some(waiter) = waiter.filter(|_| waits) else { continue };
            if plan.is_for_bystanders(route) {
                waiting += u16::from(self.routes.await_briefly(route, appended, waiter));
            } else {
                self.routes.await_appended(route, appended, waiter, members.are_at(route));
                waiting += 1;
            }
        }
        match retained.zip(waiter) {
            Some(((replica_routes, retained), waiter)) => {
                waiting + self.forward_retained(now, waits.then_some(waiter), tenant, replica_routes, &routes, retained)
            }
            None => waiting,
        }
    }

    /// Lets publishers go on that wait for bystanders whose node does not answer. Returns the routes that have now
    /// fallen silent.
    pub(in crate::core) fn give_up_on_bystanders(&mut self) -> Vec<RouteIndex> {
        let (waiters, silent) = self.routes.tick();
        self.accepted(&waiters, false);
        silent.iter().for_each(|route| self.unblock(*route));
        silent
    }

    /// Who waits until a message of `source` is accepted. `forwarded`: how it goes to other workers or nodes.
    #[inline(always)]
    pub(super) fn waiter_for(
        &mut self,
        now: Moment,
        source: Source,
        forwarded: Option<Forwarded<'_>>,
    ) -> Option<Waiter> {
        Some(match source {
            Source::Client(conn) => Waiter::Publisher { conn, ack: self.next_ack(now, conn, forwarded) },
            Source::Held { conn, ack } => {
                if let Some((how, client)) = forwarded.zip(self.clients.active(conn)) {
                    client.forwarded(now, how);
                }
                Waiter::Publisher { conn, ack }
            }
            Source::Program(ticket) => Waiter::Program(ticket),
            Source::Will(number) => Waiter::Will(number),
            Source::Node => return None,
        })
    }

    /// The number of the acknowledgement for the client's current publish.
    #[inline(always)]
    fn next_ack(&mut self, now: Moment, key: ConnKey, forwarded: Option<Forwarded<'_>>) -> u64 {
        let Some(client) = self.clients.active(key) else { return 0 };
        if let Some(how) = forwarded {
            client.forwarded(now, how);
        }
        client.session().acks.next_number()
    }

    pub(in crate::core) fn on_accepted(&mut self, from: Holder, through: u64) {
        let Some(route) = self.routes.find(from) else { return };
        let was_congested = self.routes.is_congested(route);
        if let Some(gate) = self.routes.gate(route) {
            while let Some((broker, ticket)) = self.routes.take_ticket(route, through) {
                self.gates.finish(self.clock, gate, broker, ticket);
            }
        }
        while let Some(broadcasts) = self.routes.take_broadcasts(route, through) {
            self.gates.finish_broadcasts(self.clock, route, broadcasts);
        }
        let waiters = self.routes.accepted(self.clock, route, through);
        self.accepted(&waiters, matches!(from, Holder::Peer(_)));
        if was_congested && !self.routes.is_congested(route) {
            self.unblock(route);
        }
    }

    /// Tells the waiters that a destination has accepted their messages, and writes the acknowledgements that are due
    /// now. `confirmed`: the destination is another node, which counts for the majority of P9.
    fn accepted(&mut self, waiters: &[Waiter], confirmed: bool) {
        let mut last: Option<ConnKey> = None;
        for waiter in waiters {
            let (conn, ack) = match *waiter {
                Waiter::Publisher { conn, ack } => (conn, ack),
                Waiter::Will(number) => {
                    self.wills.accepted(number, confirmed);
                    continue;
                }
                Waiter::Events(number) => {
                    self.events.accepted(number);
                    continue;
                }
                Waiter::Program(ticket) => {
                    self.held.accepted(ticket, confirmed);
                    continue;
                }
                Waiter::Claim(number) => {
                    self.held_claims.accepted(number);
                    continue;
                }
                Waiter::Delivered(number) => {
                    self.held_claims.delivered(number);
                    continue;
                }
                Waiter::Committed(number) => {
                    self.held_claims.committed(number);
                    continue;
                }
                Waiter::Release { .. } | Waiter::Page(_) | Waiter::Assigned(_) => {
                    self.committed_for_connection(*waiter);
                    continue;
                }
            };
            // The client may be gone, and its session with it.
            let Some(client) = self.clients.active(conn) else { continue };
            client.session_mut().acks.accepted(ack, confirmed);
            // Waiters of one publisher are mostly adjacent, so its acknowledgements are sent together.
            if let Some(before) = last.replace(conn)
                && before != conn
            {
                self.clients.send_due_acks(before);
            }
        }
        if let Some(last) = last {
            self.clients.send_due_acks(last);
        }
    }

    fn committed_for_connection(&mut self, waiter: Waiter) {
        let (Waiter::Release { conn, .. } | Waiter::Page(conn) | Waiter::Assigned(conn)) = waiter else { return };
        if matches!(waiter, Waiter::Page(_)) {
            self.on_page_committed(conn);
        }
        // The client may be gone by now.
        let Some(session) = self.clients.active(conn).map(|client| client.session_mut()) else { return };
        match waiter {
            Waiter::Release { ack, .. } => {
                session.handshakes().into_iter().for_each(|it| it.completions.accepted(ack, false))
            }
            Waiter::Page(_) => session.feed_mut().into_iter().for_each(|feed| feed.copies.awaits_commit = false),
            _ => session.assigned_is_queued(false),
        }
        self.clients.send_due_acks(conn);
        self.continue_reads(conn);
        self.note_feed(conn);
    }

    pub(in crate::core) fn on_expired(&mut self, holder: Holder) {
        let Some(route) = self.routes.find(holder) else { return };
        if let Some(gate) = self.routes.gate(route) {
            for (broker, ticket) in self.routes.take_all_tickets(route) {
                self.gates.cancel(gate, broker, ticket);
            }
        }
        for broadcasts in self.routes.take_all_broadcasts(route) {
            self.gates.cancel(GateId::Broadcasts(route), broadcasts.broker, broadcasts.ticket());
        }
        let (waiters, dropped, unaccepted) = self.routes.expired(route);
        self.stats.drop(DropReason::DestinationExpired, dropped);
        self.reroute(route, &unaccepted);
        for waiter in &waiters {
            if let Waiter::Events(number) = *waiter {
                self.events.missed(number);
            }
        }
        self.accepted(&waiters, false);
        self.unblock(route);
    }
}
