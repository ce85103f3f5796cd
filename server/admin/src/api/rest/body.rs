//! Reads the bodies of requests.

use std::time::Duration;

use axum::body::{Body, Bytes};
use futures_util::StreamExt as _;

use super::codes::{Failure, NOT_JSON, TOO_LARGE, TOO_SLOW};

/// Largest body, bytes. The largest useful one sets all limits of a broker.
pub const MAX_BODY_BYTES: usize = 64 << 10;
/// This much of a body that is too large is read and thrown away, because most clients read the answer only after they
/// have sent everything.
pub const MAX_DRAINED_BYTES: usize = 16 << 20;
/// How long a body may take to arrive.
pub const BODY_DEADLINE: Duration = Duration::from_secs(10);

/// Reads a body that is neither too large nor too slow.
pub async fn read(body: Body, most: usize, deadline: Duration) -> Result<Bytes, Failure> {
    let reading = async {
        let (mut kept, mut size, mut chunks) = (Vec::new(), 0, body.into_data_stream());
        while size <= MAX_DRAINED_BYTES
            && let Some(chunk) = chunks.next().await
        {
            let chunk = chunk.map_err(|_| Failure::new(NOT_JSON, "the body ended too early"))?;
            size += chunk.len();
            if size <= most {
                kept.extend_from_slice(&chunk);
            }
        }
        if size > most {
            return Err(Failure::new(TOO_LARGE, format!("the body has more than {most} bytes")));
        }
        Ok(kept.into())
    };
    let late = || Failure::new(TOO_SLOW, format!("the body did not arrive within {} s", deadline.as_secs()));
    tokio::time::timeout(deadline, reading).await.unwrap_or_else(|_| Err(late()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_body_has_limits() {
        let most = read(Body::from(vec![b' '; MAX_BODY_BYTES]), MAX_BODY_BYTES, BODY_DEADLINE).await;
        assert_eq!(most.map(|body| body.len()), Ok(MAX_BODY_BYTES));
        let more = read(Body::from(vec![b' '; MAX_BODY_BYTES + 1]), MAX_BODY_BYTES, BODY_DEADLINE).await;
        assert_eq!(more.map_err(|failure| failure.code), Err(TOO_LARGE));
        let never = futures_util::stream::pending::<Result<Bytes, std::io::Error>>();
        let slow = read(Body::from_stream(never), MAX_BODY_BYTES, Duration::from_millis(1)).await;
        assert_eq!(slow.map_err(|failure| failure.code), Err(TOO_SLOW));
    }
}
