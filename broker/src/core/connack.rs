//! Sends CONNACK and everything that follows it at once. From then on the client is served.

use super::clients::{Client, FirstRequests};
use super::read::Fault;
use super::{ConnKey, Core, Effect, Principal, Transport};
use crate::mqtt::codec::{Connect, Packet, QoS};
use crate::mqtt::session::{CLAIM, LINK, POSITION, connect};

impl Core {
    /// Sends CONNACK, and then the session's waiting messages. `present`: the client resumes a session.
    pub(super) fn activate(
        &mut self,
        key: ConnKey,
        connect: &Connect,
        mut client: Box<Client>,
        present: bool,
        out: &mut Vec<Effect>,
    ) {
        let now = self.clock;
        let mut connack = connect::connack(connect, client.id(), client.settings(), present);
        let is_of_hub = matches!(client.admitted().principal, Principal::Hub(_));
        if let (true, Some(session), Packet::Connack(connack)) = (is_of_hub, client.session_name(), &mut connack) {
            connack
                .properties
                .user_properties
                .push((CLAIM.to_owned(), format!("{}.{}", session.id.0, client.epoch().0)));
        }
        // Streams of server-sent events and reliable clients of hubs number their messages by positions.
        if connect.properties.user_properties.iter().any(|(name, _)| name == POSITION)
            && (is_of_hub || self.clients.line(key).is_some_and(|line| line.transport == Transport::Http))
            && let (Some(session), Packet::Connack(connack)) = (client.durable(), &mut connack)
            && let Some(feed) = client.session_mut().feed_mut()
        {
            let id = feed.original_id.unwrap_or(session.id);
            let next = format!("{}.{}", id.0, feed.name_positions());
            connack.properties.user_properties.push((POSITION.to_owned(), next));
        }
        if let Some((_, qos)) = connect.properties.user_properties.iter().find(|(name, _)| name == LINK)
            && let Packet::Connack(connack) = &mut connack
        {
            connack.properties.user_properties.push((LINK.to_owned(), client.broker().to_string()));
            let qos = if qos == "2" { client.settings().qos() } else { QoS::AtLeastOnce };
            client.session_mut().feed_mut().into_iter().for_each(|feed| feed.link_qos = Some(qos));
        }
        self.report_connected(key, &client, present, out);
        *client.first_requests() = FirstRequests::new(now);
        self.gates.finish_request(now, (key, None));
        self.clients.activate(key, connect.version, &connack, client);
        self.stats.clients_admitted += 1;
        if present {
            self.drop_forbidden(key, out);
        }
        if let Err(ending) = self.clients.send_waiting(now, key) {
            self.note_last_refusal(key, ending);
            return self.fault(key, Fault::End(ending), out);
        }
        self.open_feed(key, out);
        self.begin_consuming(key, out);
        self.drop_unsent(key);
        self.continue_reads(key);
        self.clients.resume(key);
    }
}
