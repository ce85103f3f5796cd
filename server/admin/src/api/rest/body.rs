//! Reads the bodies of requests.

use std::time::Duration;

use axum::body::{Body, Bytes};
use rookery_edge::local::{BodyError, read_body};

use super::codes::{Failure, NOT_JSON, TOO_LARGE, TOO_SLOW};

/// Largest body, bytes. The largest useful one sets all limits of a broker.
pub const MAX_BODY_BYTES: usize = 64 << 10;
/// How long a body may take to arrive.
pub const BODY_DEADLINE: Duration = Duration::from_secs(10);

/// Reads a body that is neither too large nor too slow.
pub async fn read(body: Body, most: usize, deadline: Duration) -> Result<Bytes, Failure> {
    Ok(read_body(body, most, deadline, None).await?)
}

impl From<BodyError> for Failure {
    fn from(error: BodyError) -> Self {
        match error {
            BodyError::Incomplete => Self::new(NOT_JSON, "the body ended too early"),
            BodyError::TooLarge(limit) => Self::new(TOO_LARGE, format!("the body has more than {limit} bytes")),
            BodyError::TooSlow(deadline) => {
                Self::new(TOO_SLOW, format!("the body did not arrive within {} s", deadline.as_secs()))
            }
            BodyError::NoMemory(refused) => refused.into(),
        }
    }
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
