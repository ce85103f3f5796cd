//! Frees disk space: deletes segments without live entries. If the oldest segment has few live entries, but the log
//! occupies too much space, they are written again.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

use rookery_base::disk::SPARE_SEGMENTS;
use rookery_base::ids::GroupId;

use super::group::Location;
use super::writer::{Move, read_entry, total};
use super::{Segment, Shared, State, no_segment};

/// Bytes of entries that one batch writes again. This is small, because other writes wait for the batch.
const MOVE_BYTES: usize = 256 << 10;

#[derive(Default)]
pub(super) struct Cleaner {
    /// Live entries of the oldest segment that must still be written again.
    moving: VecDeque<(GroupId, u64, Location)>,
    /// A segment without live entries, and the number of the queue's last item when that was noticed. The segment may
    /// be deleted after that item is on disk. Before that, a crash could undo the change that made its last entry
    /// obsolete.
    dead: Option<(u64, u64)>,
    durable: u64,
}

impl Cleaner {
    /// All items of the queue up to this number are on disk.
    pub(super) fn durable_through(&mut self, item: u64) {
        self.durable = item;
    }

    /// The next entries to write again. `current` is the segment that is being written.
    pub(super) fn next(&mut self, shared: &Shared, current: u64, segment_bytes: u64) -> io::Result<Vec<Move>> {
        if self.moving.is_empty() {
            let state = shared.state.lock();
            self.moving = choose(&state, current, segment_bytes);
        }
        let mut moves = Vec::new();
        let mut bytes = 0;
        while let Some((group, index, old)) = self.moving.front().copied().filter(|_| bytes < MOVE_BYTES) {
            self.moving.pop_front();
            // The lock ends here, because the disk may hang, and appends would wait for the lock.
            let file = still_at(&shared.state.lock(), group, index, old)?;
            if let Some(file) = file {
                let entry = read_entry(&*file, group, index, old)?;
                bytes += entry.len() + 1;
                moves.push(Move { group, index, old, bytes: entry });
            }
        }
        Ok(moves)
    }

    /// Removes the oldest segment from the list if its file may be deleted now.
    pub(super) fn dead_segment(&mut self, shared: &Shared, current: u64) -> Option<u64> {
        let state = &mut *shared.state.lock();
        let (&oldest, segment) = state.segments.first_key_value()?;
        if oldest == current || segment.live > 0 {
            return None;
        }
        let (_, since) = *self.dead.get_or_insert((oldest, state.queued));
        if self.durable < since {
            return None;
        }
        self.dead = None;
        state.segments.remove(&oldest);
        Some(oldest)
    }
}

/// All live entries of the oldest segment, if the log occupies too much space.
fn choose(state: &State, current: u64, segment_bytes: u64) -> VecDeque<(GroupId, u64, Location)> {
    let live: u64 = state.segments.values().map(|segment| segment.live).sum();
    let allowed = 2 * live + SPARE_SEGMENTS * segment_bytes;
    let oldest = state.segments.first_key_value().filter(|(id, _)| **id != current);
    let wasteful = |(_, segment): &(&u64, &Segment)| segment.live > 0 && total(&state.segments) > allowed;
    let Some((oldest, _)) = oldest.filter(wasteful) else { return VecDeque::new() };
    let of_group = |(group, of): (&GroupId, &super::group::Group)| {
        let (group, first) = (*group, of.bounds.first);
        let numbered = (first..).zip(&of.locations).filter(|(_, location)| location.segment == *oldest);
        numbered.map(move |(index, location)| (group, index, *location)).collect::<Vec<_>>()
    };
    state.groups.iter().flat_map(of_group).collect()
}

fn still_at(
    state: &State,
    group: GroupId,
    index: u64,
    old: Location,
) -> io::Result<Option<Arc<dyn rookery_base::disk::DiskFile>>> {
    if state.groups.get(&group).and_then(|of| of.location_of(index)) != Some(old) {
        return Ok(None);
    }
    let segment = state.segments.get(&old.segment).ok_or_else(|| no_segment(old.segment))?;
    Ok(Some(segment.file.clone()))
}
