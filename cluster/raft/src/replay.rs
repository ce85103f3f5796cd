//! The state of a group from its files alone, without running the group: for a node whose cluster lost its majority for good.

use std::io;
use std::path::Path;
use std::sync::Arc;

use openraft::EntryPayload;
use rookery_base::consensus::{Replicated, UnknownCommand};
use rookery_base::disk::SystemDisk;
use rookery_base::ids::{GroupId, LogIndex};
use rookery_storage::log::GroupLog;

use crate::codec;
use crate::snapshot::SnapshotFile;

/// Entries read at one time.
const AT_ONCE: u64 = 64;

/// Brings `machine`, which is empty, to the state that the snapshot in `dir` and the log have. All of the log is applied: nobody is
/// left to say which of its last entries were committed. Blocks.
///
/// # Errors
/// A file is damaged, or holds what this version does not know.
pub fn replay(dir: &Path, group: GroupId, log: &dyn GroupLog, machine: &mut dyn Replicated) -> io::Result<()> {
    let bad = |why: String| io::Error::new(io::ErrorKind::InvalidData, format!("group {group}: {why}"));
    let unknown = |error: UnknownCommand| bad(error.to_string());
    let mut next = 0;
    if let Some(snapshot) = SnapshotFile::open(Arc::new(SystemDisk), dir, group)?.read()? {
        machine.restore(&snapshot.snapshot).map_err(unknown)?;
        next = snapshot.meta.last_log_id.map_or(0, |id| id.index() + 1);
    }
    let found = log.state();
    if let Some((purged, _)) = found.purged
        && purged.0 >= next
    {
        return Err(bad(format!("its log begins after entry {purged}, and its snapshot ends before that")));
    }
    let end = found.last.map_or(0, |last| last.0 + 1);
    while next < end {
        let to = end.min(next + AT_ONCE);
        for (index, bytes) in log.read(LogIndex(next), LogIndex(to))? {
            if let EntryPayload::Normal(batch) = codec::entry_from_bytes(&bytes)?.payload {
                for command in &batch.0 {
                    machine.apply(index, command).map_err(unknown)?;
                }
            }
        }
        next = to;
    }
    machine.applied(LogIndex(next.saturating_sub(1)));
    Ok(())
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use openraft::vote::RaftLeaderId;
    use rookery_storage::log::MemLog;

    use super::*;
    use crate::types::{Batch, Entry, LeaderId, LogId, SnapshotMeta};

    /// All commands, one after the other.
    #[derive(Default)]
    struct Text(Vec<u8>);

    impl Replicated for Text {
        fn apply(&mut self, _: LogIndex, command: &[u8]) -> Result<Bytes, UnknownCommand> {
            self.0.extend_from_slice(command);
            Ok(Bytes::new())
        }

        fn applied(&mut self, _: LogIndex) {}

        fn snapshot(&self) -> Bytes {
            self.0.clone().into()
        }

        fn restore(&mut self, snapshot: &[u8]) -> Result<(), UnknownCommand> {
            self.0 = snapshot.to_vec();
            Ok(())
        }
    }

    fn id(index: u64) -> LogId {
        LogId::new(LeaderId::new(1, 2), index)
    }

    #[test]
    fn the_state_has_the_snapshot_and_all_of_the_log_behind_it() {
        let dir = std::env::temp_dir().join(format!("rookery-replay-{}", std::process::id()));
        let _ = std::fs::remove_dir_all(&dir);
        let log = MemLog::new();
        let entries = (0..200).map(|index| {
            let command = Bytes::from(vec![index as u8]);
            let payload = if index == 0 { EntryPayload::Blank } else { EntryPayload::Normal(Batch(vec![command])) };
            (LogIndex(index), codec::entry_to_bytes(&Entry { log_id: id(index), payload }))
        });
        log.append(entries.collect(), Box::new(|result| result.unwrap()));
        let text = |log: &MemLog| {
            let mut text = Text::default();
            replay(&dir, GroupId(3), log, &mut text).map(|()| text.0)
        };
        let all: Vec<u8> = (1..200).collect();
        assert_eq!(text(&log).unwrap(), all);

        let file = SnapshotFile::open(Arc::new(SystemDisk), &dir, GroupId(3)).unwrap();
        let meta = SnapshotMeta { last_log_id: Some(id(150)), ..SnapshotMeta::default() };
        file.save(&meta, &all[..150].to_vec().into()).unwrap();
        log.purge(LogIndex(100), codec::log_id_to_bytes(&id(100)), Box::new(|result| result.unwrap()));
        assert_eq!(text(&log).unwrap(), all);
        std::fs::remove_dir_all(&dir).unwrap();
        assert!(text(&log).is_err(), "without its snapshot the log is of no use");
        std::fs::remove_dir_all(&dir).unwrap();
    }
}
