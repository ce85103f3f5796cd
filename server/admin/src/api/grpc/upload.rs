//! Calls whose request is a stream of messages.

use std::sync::Arc;
use std::time::Duration;

use rookery_broker::budgets::Hold;
use tonic::{Request, Status, Streaming};

use super::run;
use crate::api::connections::Connection;
use crate::api::{ApiError, ApiErrorKind, ApiResult, Call, Service};

/// How long an action waits for the next message.
const SILENCE: Duration = Duration::from_secs(20);

/// The messages of a request. By default, there are none.
#[derive(Default)]
pub struct Upload<T> {
    messages: Option<Streaming<T>>,
    memory: Option<Hold>,
}

impl<T> Upload<T> {
    /// `None` after the last message.
    pub(crate) async fn message(&mut self) -> ApiResult<Option<T>> {
        let Some(messages) = &mut self.messages else { return Ok(None) };
        match tokio::time::timeout(SILENCE, messages.message()).await {
            Ok(read) => read.map_err(|status| ApiError::invalid(status.message())),
            Err(_) => Err(ApiError::unavailable("the rest of the request did not arrive in time")),
        }
    }

    /// Charges the caller's memory budget for the `bytes` that the action keeps of all messages so far.
    pub(crate) fn hold(&mut self, bytes: usize) -> ApiResult<()> {
        let Some(memory) = &mut self.memory else { return Ok(()) };
        let why = "the node has no memory for a request of this size: split it, or try again later";
        memory.resize(bytes).map_err(|_| ApiError::new(ApiErrorKind::LimitReached, why))
    }
}

/// As [`run`], for an action that reads a stream.
pub async fn upload<R, T, F>(
    service: &Service,
    action: fn(Call, Upload<R>) -> F,
    request: Request<Streaming<R>>,
) -> Result<T, Status>
where
    F: Future<Output = ApiResult<T>>,
{
    let memory = request.extensions().get::<Arc<Connection>>().map(|connection| connection.charge().hold());
    run(service, action, request.map(|messages| Upload { messages: Some(messages), memory })).await
}
