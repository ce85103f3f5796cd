//! Connections from which nothing is read until the log of their ingest has room.

use std::mem;

use rookery_base::ids::IngestId;

use super::Clients;
use super::connection::Phase;
use crate::core::keys::ConnKey;

impl Clients {
    /// Stops reading from the connection until [`Clients::resume_for_log`].
    pub fn pause_for_log(&mut self, key: ConnKey) {
        if let Some(client) = self.active(key) {
            client.awaits_log = true;
        }
    }

    /// Reads again from the connections that waited for the log of `ingest`.
    pub fn resume_for_log(&mut self, ingest: IngestId) {
        self.table.for_each_busy(|conn| {
            if let Phase::Active(client) = &mut conn.phase
                && client.admitted.ingest() == Some(ingest)
                && mem::take(&mut client.awaits_log)
            {
                self.resumable.push(conn.key);
            }
        });
    }
}
