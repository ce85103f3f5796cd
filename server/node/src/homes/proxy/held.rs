//! Holds the new connections of a paused broker.
//!
//! A held connection has the bounds of a served one: its place in `limits.connections`, its broker's limit of connections
//! on one node, and its broker's share of the memory.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use rookery_base::ids::BrokerId;
use rookery_base::limits::CLAIM_TIMEOUT;
use rookery_broker::budgets::{Hold, Payer};
use rookery_broker::core::Passed;
use rookery_broker::mqtt::codec::{ReasonCode, packet_len};
use rookery_broker::mqtt::session::Ending;
use rookery_edge::admission::settings_of;
use rookery_edge::pauses::{STILL_PAUSED, after_pause};
use rookery_metadata::State;
use tokio::time::sleep;

use crate::homes::Parts;
use crate::homes::pump::Socket;

const TOO_MANY: Ending =
    Ending::with(ReasonCode::SERVER_BUSY, "too many clients wait on this node for the end of the broker's move");

/// Counts them by broker: each has a clone of its broker's entry.
#[derive(Default)]
pub(super) struct HeldConnections(Mutex<BTreeMap<BrokerId, Arc<()>>>);

impl HeldConnections {
    /// Returns when the pause is over.
    ///
    /// # Errors
    /// Why the client is refused, or `None` if it has left.
    pub async fn hold(&self, parts: &Parts, socket: &Socket, passed: &mut Passed) -> Result<(), Option<Ending>> {
        let (broker, before) = (passed.admitted.broker, parts.metadata.view());
        let _place = self.take_place(broker, passed.admitted.settings.connections).ok_or(Some(TOO_MANY))?;
        let memory = parts.budgets.of(Payer::Broker(broker)).hold();
        let after = tokio::select! {
            biased;
            ending = listen(socket, &mut passed.read, memory) => return Err(ending),
            view = after_pause(parts.metadata.watch(), broker) => view.map_err(Some)?,
        };
        let settings = |view: &State| Some(settings_of(view, view.broker(broker)?));
        if let Some(new) = settings(&after).filter(|new| Some(new) != settings(&before).as_ref()) {
            passed.admitted.reconfigure(&Arc::new(new));
        }
        Ok(())
    }

    /// `None` if the broker has `limit` places. 0 means no limit.
    fn take_place(&self, broker: BrokerId, limit: u32) -> Option<Arc<()>> {
        let mut all = self.0.lock();
        all.retain(|_, places| Arc::strong_count(places) > 1);
        let places = all.entry(broker).or_default();
        (limit == 0 || Arc::strong_count(places) <= limit as usize).then(|| places.clone())
    }
}

/// Adds what the client sends to `read`. Returns when the connection must end.
async fn listen(socket: &Socket, read: &mut Bytes, mut memory: Hold) -> Option<Ending> {
    while memory.resize(read.len()).is_ok() {
        if packet_len(read).is_some_and(|connect| read.len() > connect) {
            // A PUBLISH counts even if its client has left, so the socket is not read to its end. The wait is shorter,
            // because the client may have given up unnoticed (R5).
            sleep(CLAIM_TIMEOUT).await;
            return Some(STILL_PAUSED);
        }
        let more = socket.read().await?;
        *read = [&read[..], &more[..]].concat().into();
    }
    Some(TOO_MANY)
}

#[cfg(test)]
mod tests {
    use rookery_broker::transport::Incoming;
    use tokio::io::AsyncWriteExt as _;

    use rookery_broker::budgets::{Budgets, Payer};
    use rookery_broker::pipe::Pipe;

    use super::*;

    #[test]
    fn each_broker_has_its_own_limit() {
        let held = HeldConnections::default();
        let [first, second, third] = [(); 3].map(|()| held.take_place(BrokerId(1), 2));
        assert_eq!([&first, &second, &third].map(Option::is_some), [true, true, false]);
        assert!(held.take_place(BrokerId(2), 1).is_some());
        drop(first);
        assert!(held.take_place(BrokerId(1), 2).is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_that_leaves_is_dropped_unless_it_has_sent_more_than_its_connect() {
        for (sent, ending) in [(&b"\x10\x01c"[..], None), (&b"\x10\x01c\x30\x01p"[..], Some(STILL_PAUSED))] {
            let (mut client, server) = Pipe::pair(64, &Budgets::unlimited().of(Payer::Cluster));
            client.write_all(sent).await.unwrap();
            drop(client);
            let (socket, mut read) = (Socket::new(Incoming::Local(server)), Bytes::new());
            assert_eq!(listen(&socket, &mut read, Budgets::unlimited().of(Payer::Cluster).hold()).await, ending);
            assert_eq!(read, sent);
        }
    }
}
