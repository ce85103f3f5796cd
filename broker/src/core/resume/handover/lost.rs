//! A session whose state was lost with its node. It is not known any more which packet identifiers are in use. The
//! client could take a new QoS 2 message for a repetition and drop it, and a repeated publish of the client could be
//! delivered twice. Therefore a session with a QoS 2 subscription is replaced by a new one, and CONNACK says that no
//! session is present. So is a session without subscriptions, of which nothing is left.

use rookery_shard::worker_api::{Subscription, ends_with_its_state};

use super::{ConnKey, Core, Effect};
use crate::core::clients::Importing;

impl Core {
    /// Only the subscriptions are left of the session that the connection `key` waits for.
    pub(in crate::core::resume) fn on_state_lost(
        &mut self,
        key: ConnKey,
        subscriptions: &[Subscription],
        out: &mut Vec<Effect>,
    ) {
        if !ends_with_its_state(subscriptions.iter().map(|(_, options)| *options)) {
            if let Some(importing) = self.clients.importing(key) {
                importing.client_mut().session_mut().forget_received();
            }
            return self.advertise(key, subscriptions, out);
        }
        let Some((connect, mut client)) = self.clients.take_importing(key).map(Importing::into_parts) else { return };
        tracing::debug!(client = %client.id(), "a session was lost with its node; a new one begins");
        client.set_filters(subscriptions.iter().map(|(filter, _)| filter.clone()));
        self.activate(key, &connect, client, false, out);
    }
}
