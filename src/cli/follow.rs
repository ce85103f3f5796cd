//! Reads a stream of the API for as long as the user wants, from whichever node answers.

use std::ops::ControlFlow;
use std::time::Duration;

use rookery_admin::api::grpc::HEARTBEAT;
use rookery_base::backoff::Backoff;
use rookery_base::plain::plain;
use rookery_telemetry::tell;
use tonic::{Code, Response, Status, Streaming};

use super::Failure;
use super::connect::errors::{failure, is_broken, may_retry};
use super::connect::{Api, ApiOptions, Authorized};

/// Pauses before a stream is opened again.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(10));
/// A node that sends nothing for this long is given up.
const SILENCE: Duration = HEARTBEAT.saturating_mul(2);

/// Gives each reply to `take`, together with whether it is the first of its stream. If a stream breaks and
/// `reconnects` is set, opens another one.
pub(crate) async fn follow<R, F>(
    options: &ApiOptions,
    reconnects: bool,
    open: impl Fn(Authorized) -> F,
    mut take: impl FnMut(R, bool) -> ControlFlow<()>,
) -> Result<(), Failure>
where
    F: Future<Output = Result<Response<Streaming<R>>, Status>>,
{
    let (mut was_open, mut failures) = (false, 0);
    loop {
        // The token of --data-dir is short-lived, so each stream gets a new one.
        let api = Api::find(options)?;
        let why = match api.call_async(true, &open).await {
            Ok(stream) => {
                (was_open, failures) = (true, 0);
                let Err(status) = read(stream, &mut take).await else { return Ok(()) };
                if !reconnects || !(may_retry(&status) || status.code() == Code::Unauthenticated) {
                    return Err(failure(&status));
                }
                api.move_on();
                status.message().to_owned()
            }
            Err(failure) if was_open && failure.may_pass() => failure.to_string(),
            Err(failure) => return Err(failure),
        };
        tell(&format!("rookery: {}; reconnecting", plain(&why)));
        tokio::time::sleep(BACKOFF.fail(&mut failures)).await;
    }
}

async fn read<R>(mut stream: Streaming<R>, mut take: impl FnMut(R, bool) -> ControlFlow<()>) -> Result<(), Status> {
    let mut is_first = true;
    loop {
        let reply = match tokio::time::timeout(SILENCE, stream.message()).await {
            Ok(Ok(Some(reply))) => reply,
            Ok(Err(status)) if !is_broken(&status) => return Err(status),
            Ok(_) => return Err(Status::unavailable("the connection to the node broke")),
            Err(_) => return Err(Status::unavailable("the node has stopped responding")),
        };
        if take(reply, std::mem::take(&mut is_first)).is_break() {
            return Ok(());
        }
    }
}
