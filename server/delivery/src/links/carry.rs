//! Serves the two connections of a link until one of them fails.

use std::future::poll_fn;
use std::task::{Context, Poll};

use rookery_base::limits::MAX_PACKET_BYTES;
use rookery_edge::client::Duplex;

use super::dial::{Opened, text};
use super::splice::{History, Splice};
use super::topics::{Side, Topics};

/// A broker is not read while so many bytes wait for the other one. That is more than the PUBRELs of all identifiers.
const FULL_BYTES: usize = 320 << 10;
/// Nor is it read while the largest packet and so many more bytes wait for itself, because some packets are answered at once.
const OVERFULL_BYTES: usize = 1 << 20;
/// Packets of one broker that are handled before anything else gets a turn.
const TURN_PACKETS: usize = 1024;

/// Which broker has failed, and how.
pub type Failure = (Side, String);

/// Calls `show` whenever packets have passed.
pub async fn carry(
    topics: &Topics,
    ends: [Opened; 2],
    history: &mut History,
    mut show: impl FnMut(&mut Splice<'_>),
) -> Failure {
    let terms = ends.each_ref().map(|end| end.terms.clone());
    let mut connections = ends.map(|end| Duplex::new(end.connection));
    let mut splice = Splice::begin(topics, terms, history, &mut connections.each_mut().map(Duplex::output));
    poll_fn(|cx| {
        let result = turn(cx, &mut splice, &mut connections);
        show(&mut splice);
        result.map_or_else(Poll::Ready, |()| Poll::Pending)
    })
    .await
}

fn turn(cx: &mut Context<'_>, splice: &mut Splice<'_>, connections: &mut [Duplex; 2]) -> Result<(), Failure> {
    let waits = Side::BOTH.map(|side| read(cx, side, splice, connections));
    // Also after a failure: what the other broker is told now, it need not send again.
    let written = Side::BOTH.map(|side| connections[side as usize].poll_write(cx, waits[side as usize] == Ok(true)));
    for ((side, waits), written) in Side::BOTH.into_iter().zip(waits).zip(written) {
        if !waits.map_err(|why| (side, why))? && has_room(side, connections) {
            // It may have said why a write has failed.
            cx.waker().wake_by_ref();
        } else if let Poll::Ready(Err(why)) = written {
            return Err((side, text(why)));
        }
    }
    Ok(())
}

/// Passes on some packets of `side`. Returns whether these were all that have arrived.
fn read(
    cx: &mut Context<'_>,
    side: Side,
    splice: &mut Splice<'_>,
    connections: &mut [Duplex; 2],
) -> Result<bool, String> {
    for _ in 0..TURN_PACKETS {
        if !has_room(side, connections) {
            break;
        }
        let Poll::Ready(frame) = connections[side as usize].poll_frame(cx) else { return Ok(true) };
        let (first_byte, body) = frame.map_err(text)?;
        splice.on_frame(side, first_byte, &body, &mut connections.each_mut().map(Duplex::output))?;
    }
    Ok(false)
}

fn has_room(side: Side, connections: &mut [Duplex; 2]) -> bool {
    let largest = connections.iter().map(Duplex::max_packet).fold(MAX_PACKET_BYTES, usize::min);
    connections[side.other() as usize].output().len() < FULL_BYTES
        && connections[side as usize].output().len() < largest + OVERFULL_BYTES
}
