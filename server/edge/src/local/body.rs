//! Memory for the bodies of requests. A body takes memory only as its bytes arrive.

use std::time::Duration;

use rookery_base::ids::BrokerId;
use rookery_base::quota::{Limits, Permit};

use super::{Local, Refused};

/// Bytes of bodies in memory.
pub(super) const BODY_BYTES: Limits = Limits { node: 64 << 20, client: 16 << 20, ..Limits::NONE };
/// How long a body waits for more memory. Then it is refused: otherwise bodies that have a part of theirs would wait
/// for each other.
const WAIT: Duration = Duration::from_secs(2);

/// The memory of one body. It is given back when this is dropped.
pub struct BodyMemory(Permit);

impl Local {
    /// Memory for a new body of a client: none at first.
    pub fn body_memory(&self, broker: BrokerId, client: &str) -> BodyMemory {
        BodyMemory(self.0.bodies.permit(self.0.node.holder(broker).client(client)))
    }
}

impl BodyMemory {
    /// Waits until there is memory for `bytes` bytes of the body, those before included.
    ///
    /// # Errors
    /// Other bodies have all the memory that the client may use.
    pub async fn hold(&mut self, bytes: usize) -> Result<(), Refused> {
        let more = (bytes as u64).saturating_sub(self.0.amount());
        if more == 0 || self.0.try_grow(more).is_ok() {
            return Ok(());
        }
        let full = |_| Refused::busy("too many uploads are in progress at this node: send the request again");
        tokio::time::timeout(WAIT, self.0.grow(more)).await.map_err(full)
    }

    /// Gives all of it back, because the body is thrown away.
    pub fn clear(&mut self) {
        self.0.set(0);
    }
}
