//! Reads the bodies of HTTP requests. A body takes memory only as its bytes arrive.

use std::time::Duration;

use axum::body::{Body, Bytes};
use futures_util::StreamExt as _;
use rookery_base::ids::BrokerId;
use rookery_base::quota::{Limits, Permit};

use super::{Local, Refused};

/// Bytes of bodies in memory.
pub(super) const BODY_BYTES: Limits = Limits { node: 64 << 20, client: 16 << 20, ..Limits::NONE };
/// How long a body waits for more memory. Then it is refused: otherwise bodies that have a part of theirs would wait
/// for each other.
const WAIT: Duration = Duration::from_secs(2);
/// This much of an oversized body is read and discarded, because most clients read the response only after they have
/// sent everything.
pub const MAX_DRAINED_BYTES: usize = 16 << 20;

/// Why the body of a request was not read.
#[derive(Debug)]
pub enum BodyError {
    /// The connection failed before the end of the body.
    Incomplete,
    /// It has more than this many bytes.
    TooLarge(usize),
    /// It did not arrive within this time.
    TooSlow(Duration),
    /// Other bodies hold all the memory that the client may use.
    NoMemory(Refused),
}

/// Reads a body of at most `max_bytes` within `deadline`. With `memory`, each part waits until that has grown for it.
///
/// # Errors
/// See [`BodyError`].
pub async fn read_body(
    body: Body,
    max_bytes: usize,
    deadline: Duration,
    mut memory: Option<&mut BodyMemory>,
) -> Result<Bytes, BodyError> {
    let reading = async {
        let mut chunks = body.into_data_stream();
        let mut kept = Vec::new();
        let mut size = 0;
        while size <= MAX_DRAINED_BYTES.max(max_bytes)
            && let Some(chunk) = chunks.next().await
        {
            let chunk = chunk.map_err(|_| BodyError::Incomplete)?;
            size += chunk.len();
            if size <= max_bytes {
                if let Some(memory) = &mut memory {
                    memory.hold(size).await.map_err(BodyError::NoMemory)?;
                }
                kept.extend_from_slice(&chunk);
            } else {
                kept = Vec::new();
                if let Some(memory) = &mut memory {
                    memory.clear();
                }
            }
        }
        if size > max_bytes { Err(BodyError::TooLarge(max_bytes)) } else { Ok(kept.into()) }
    };
    tokio::time::timeout(deadline, reading).await.unwrap_or(Err(BodyError::TooSlow(deadline)))
}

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
