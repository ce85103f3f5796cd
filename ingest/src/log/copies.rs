//! The copies that a node keeps of other nodes' segments. It delivers a copy only if the other node never will.
//! These functions block.

use std::io;

use rookery_base::ids::NodeId;
use rookery_proto::ingest::SegmentName;

use super::Log;
use super::files::{SegmentId, Stage};

/// Appends frames to a copy that has `offset` bytes, and syncs it.
pub fn append(log: &Log, from: NodeId, name: SegmentName, offset: u64, frames: &[u8]) -> io::Result<()> {
    let (_alone, id, files) = (log.copying.lock(), SegmentId::named(from, name), &log.shared.files);
    let (length, is_closed) = log.update(|state| (state.copies.get(&id).copied(), state.is_closed));
    let file = match length {
        _ if is_closed => return Err(io::Error::other("it stops, or the ingest was deleted")),
        Some(length) if length == offset => {
            log.check_room(frames.len() as u64).and_then(|()| files.open(id, Stage::Open))?
        }
        None if offset == 0 => log.prepare_segment().and_then(|()| files.create(id))?,
        _ => return Err(io::Error::other("its copy lacks earlier frames")),
    };
    let written = file.write_at(offset, frames).and_then(|()| file.sync_data());
    // After a failure too, so that the file is removed one day. The other node goes on with another segment.
    log.update(|state| state.set_copy(id, Some(offset + frames.len() as u64)));
    written
}

/// `from` has delivered this segment, but is sure of only `bytes` of it. No release removes a longer copy.
pub fn keep(log: &Log, from: NodeId, name: SegmentName, bytes: u64) -> io::Result<()> {
    let (_alone, id, files) = (log.copying.lock(), SegmentId::named(from, name), &log.shared.files);
    if log.state.lock().copies.get(&id).is_none_or(|length| *length <= bytes) {
        return Ok(());
    }
    files.set_aside(id, Stage::Open, Stage::Kept)?;
    let file = files.path(id, Stage::Kept);
    tracing::error!(file = %file.display(), "the copy of a segment of an ingest may have frames that its node has not delivered; the file is kept");
    log.update(|state| {
        state.set_copy(id, None);
        state.counted.log_errors += 1;
    });
    Ok(())
}

/// `from` has delivered the segments of an epoch up to this one. A node delivers in order, so it has nothing of earlier
/// epochs any more. A copy of these either has its marker, or was lost with the node's data folder.
pub fn release(log: &Log, from: NodeId, through: SegmentName) {
    let through = SegmentId::named(from, through);
    settle(log, |id| id.node == from && id <= through, |id| id.epoch < through.epoch);
}

/// Delivers the copies of nodes that were removed from the cluster.
pub fn take_over(log: &Log) {
    settle(log, |id| log.shared.parts.node.was_removed(id.node), |_| true);
}

/// Settles each copy for which `is_due` holds: the copy is delivered if its original `may_be_lost`, and removed
/// otherwise.
fn settle(log: &Log, is_due: impl Fn(SegmentId) -> bool, may_be_lost: impl Fn(SegmentId) -> bool) {
    let _alone = log.copying.lock();
    let due: Vec<SegmentId> = log.state.lock().copies.keys().copied().filter(|id| is_due(*id)).collect();
    for id in due {
        if may_be_lost(id) {
            log.adopt(id);
        } else if let Err(error) = log.shared.files.remove(id, Stage::Open) {
            tracing::warn!(segment = %id, %error, "the copy of a delivered segment cannot be removed");
        }
        log.update(|state| state.set_copy(id, None));
    }
    log.to_deliver.notify_one();
}
