//! Reads the bodies of messages.

use axum::body::{Body, Bytes};
use futures_util::StreamExt as _;
use rookery_edge::local::BodyMemory;

use crate::api::rest::body::{BODY_DEADLINE, MAX_DRAINED_BYTES};
use crate::api::rest::codes::{Failure, NOT_JSON, TOO_LARGE, TOO_SLOW};

/// Reads a body of at most `most` bytes, each part as soon as `memory` has grown for it.
pub async fn read(body: Body, most: usize, memory: &mut BodyMemory) -> Result<Bytes, Failure> {
    let reading = async {
        let (mut kept, mut size, mut chunks) = (Vec::new(), 0, body.into_data_stream());
        while size <= MAX_DRAINED_BYTES
            && let Some(chunk) = chunks.next().await
        {
            let chunk = chunk.map_err(|_| Failure::new(NOT_JSON, "the body ended too early"))?;
            size += chunk.len();
            if size <= most {
                memory.hold(size).await?;
                kept.extend_from_slice(&chunk);
            } else {
                // The rest is read too, because most clients read the answer only after they have sent everything.
                kept = Vec::new();
                memory.clear();
            }
        }
        if size > most {
            return Err(Failure::new(TOO_LARGE, format!("the body has more than {most} bytes")));
        }
        Ok(Bytes::from(kept))
    };
    let late = || Failure::new(TOO_SLOW, format!("the body did not arrive within {} s", BODY_DEADLINE.as_secs()));
    tokio::time::timeout(BODY_DEADLINE, reading).await.unwrap_or_else(|_| Err(late()))
}
