//! Messages that programs publish without a connection.

use rookery_base::clock::Moment;
use rookery_base::ids::is_push_client_id;

use super::{FULL, Held, INVALID, ProgramPublish};
use crate::core::hook::{Asked, Author};
use crate::core::publish::{encoded, publish_in};
use crate::core::{Core, Effect, PAUSED, View};
use crate::mqtt::codec::{QoS, ReasonCode};
use crate::mqtt::session::hub::Forwarded;
use crate::mqtt::session::stamp::Stamp;
use crate::mqtt::session::{Ending, allow};

impl Core {
    /// A program publishes a message.
    pub(in crate::core) fn on_program(
        &mut self,
        now: Moment,
        ticket: u64,
        publish: &ProgramPublish,
        view: &dyn View,
        out: &mut Vec<Effect>,
    ) {
        let checked = self.check_program(now, ticket, publish, view);
        if checked.is_ok() {
            let tenant = self.tenants.of(publish.broker);
            self.tenants[tenant].count_from_program(publish.packet.len());
            self.tenants.drop_idle(tenant);
        }
        match checked {
            Err(why) => out.push(Effect::Published { ticket, reason: why.reason }),
            Ok((held, true)) => self.ask_hook(now, Asked::Message(held), publish.jti.clone()),
            Ok((held, false)) => {
                self.held.keep_ready(held);
                self.publish_ready(now, out);
            }
        }
    }

    /// Checks a program's message as a client's PUBLISH is checked. Returns whether the hook must be asked.
    fn check_program(
        &mut self,
        now: Moment,
        ticket: u64,
        publish: &ProgramPublish,
        view: &dyn View,
    ) -> Result<(Held, bool), Ending> {
        if self.lapsed || !self.interest_complete {
            return Err(Ending::with(ReasonCode::SERVER_BUSY, "this node does not serve now"));
        }
        let broker = publish.broker;
        let Some(settings) = view.settings(broker) else {
            return Err(Ending::with(ReasonCode::NOT_AUTHORIZED, "there is no such broker"));
        };
        if !view.serves_broker(broker) {
            return Err(PAUSED);
        }
        let message = publish_in(&publish.packet).ok_or(INVALID)?;
        if publish.packet.len() > settings.max_packet {
            return Err(Ending::with(ReasonCode::PACKET_TOO_LARGE, "the message is larger than the broker allows"));
        }
        allow::publish(&message, &settings)?;
        allow::topic_of_broker(message.topic, &settings)?;
        // Only the caller knows the publisher, and has removed the properties that are reserved for hubs.
        let forwarded = if settings.forward_user_properties { Forwarded::All } else { Forwarded::Nothing };
        let stamp = Stamp {
            client: &publish.client,
            user: publish.user.as_deref().unwrap_or_default(),
            received: Some(view.wall()),
            ..Stamp::default()
        };
        let packet = encoded(&message, message.topic, (&settings, stamp), forwarded).ok_or(INVALID)?;
        if !self.held.has_room(broker, packet.len()) || self.has_memory_limit(broker) {
            return Err(FULL);
        }
        if self.tenants.find(broker).is_some_and(|tenant| self.tenants[tenant].has_matched_too_much()) {
            return Err(Ending::with(ReasonCode::QUOTA_EXCEEDED, "the broker's topics take too long to match"));
        }
        if let Some(tenant) = self.tenants.find(broker)
            && is_push_client_id(&publish.client)
            && self.has_slow_queue(tenant, message.topic)
        {
            return Err(Ending::with(ReasonCode::QUOTA_EXCEEDED, "a consumer of the dead letters has a full queue"));
        }
        let behind = || self.held.has_of(&(broker, publish.client.clone()));
        let asks = settings.hook.as_ref().map_or_else(behind, |hook| hook.selects(message.topic));
        let held = Held {
            broker,
            client: publish.client.clone(),
            owner: publish.owner,
            packet,
            author: Author::Program { ticket },
            strategy: settings.shared_strategy,
            since: now,
            time: self.time_on_arrival(message.retain),
            ingest: None,
            will_qos: QoS::AtMostOnce,
        };
        Ok((held, asks))
    }
}
