//! Sends messages for shared subscriptions to members elsewhere, if the receiving node ended before it had accepted
//! them.
//!
//! The node may have delivered a message before it ended. At QoS 1, the group may then get the message twice. At QoS 2
//! this is forbidden (MQTT-4.8.2-5). So other members get a QoS 2 message only if the batch never left this node.
//! Otherwise the publisher gets a PUBREC with the reason "unspecified error": the outcome is unknown. MQTT 3.1.1 has no
//! reason code for that.

use super::{Core, DropReason, Selection};
use crate::core::keys::{RouteIndex, TenantIndex};
use crate::core::routes::encoding::{self, Framed, Item};
use crate::core::routes::{Unaccepted, Waiter};
use crate::mqtt::codec::{QoS, Sender, Version, decode_publish};
use crate::mqtt::session::Message;

impl Core {
    /// Gives the messages that were not accepted on the route `gone` to other members. Their publishers then wait for
    /// these.
    pub(in crate::core) fn reroute(&mut self, gone: RouteIndex, all: &[Unaccepted]) {
        for unaccepted in all {
            let tenant = self.tenants.of(unaccepted.broker);
            let mut taken_by = Vec::new();
            if self.reroute_run(tenant, gone, unaccepted, &mut taken_by).is_none() {
                self.stats.drop(DropReason::Corrupt, 1);
            }
            taken_by.sort_unstable();
            taken_by.dedup();
            self.await_others(unaccepted, &taken_by);
            self.tenants.drop_idle(tenant);
        }
    }

    /// `None` if the bytes are invalid.
    fn reroute_run(
        &mut self,
        tenant: TenantIndex,
        gone: RouteIndex,
        unaccepted: &Unaccepted,
        taken_by: &mut Vec<RouteIndex>,
    ) -> Option<()> {
        let mut rest = &unaccepted.body[..];
        while !rest.is_empty() {
            let Framed { name, directions, item, .. } = encoding::take(&mut rest)?;
            let (Some(directions), Item::Publish(first, body)) = (directions, item) else { continue };
            let publish = decode_publish(Version::V5, Sender::Client, first, body).ok()?;
            let mut message = Message::new(publish.topic, &publish);
            message.will = name;
            if message.qos == QoS::AtMostOnce {
                continue;
            }
            if message.qos == QoS::ExactlyOnce && unaccepted.sent {
                self.count_dropped(tenant, DropReason::ShareUnfinished, directions.filters().count() as u64);
                continue;
            }
            let selection = Selection::without(gone, &directions, &message);
            for filter in directions.filters() {
                message.dedup_key = self.next_dedup_key(message.qos);
                self.stats.publishes_redelivered += 1;
                taken_by.extend(self.give_to_group(self.clock, tenant, filter, selection, &mut message));
            }
        }
        Some(())
    }

    /// Publishers now wait for the routes that took their messages, or are told that the outcome is unknown.
    fn await_others(&mut self, unaccepted: &Unaccepted, taken_by: &[RouteIndex]) {
        for &waiter in &unaccepted.waiters {
            let (conn, ack) = match waiter {
                Waiter::Publisher { conn, ack } => (conn, ack),
                Waiter::Program(ticket) => {
                    if !(unaccepted.sent && self.held.doubt(ticket)) {
                        for &route in taken_by {
                            if self.routes.await_unsent(route, unaccepted.broker, waiter) {
                                self.held.wait_more(ticket);
                            }
                        }
                    }
                    continue;
                }
                _ => continue,
            };
            let Some(client) = self.clients.active(conn) else { continue };
            if unaccepted.sent && client.session_mut().doubt(ack) {
                self.release_if_refused(conn, ack);
                continue;
            }
            for &route in taken_by {
                if self.routes.await_unsent(route, unaccepted.broker, waiter)
                    && let Some(client) = self.clients.active(conn)
                {
                    client.session_mut().acks.wait_more(ack);
                }
            }
        }
    }
}
