//! Empties a data folder whose node belongs to no cluster. A mark comes first, so that an interrupted deletion continues.

use std::path::Path;
use std::{fs, io};

use rookery_base::disk::{Disk as _, SystemDisk, write_atomic};

use super::recover::DATA;
use super::{NodeError, bootstrap};

const MARK: &str = "discard";
/// The content of a mark that includes the files of ingests.
const ALL: &[u8] = b"all";

/// Marks the node's data for deletion. With `keeps_ingests`, the next node in this folder delivers their backlog.
pub fn mark(data: &Path, keeps_ingests: bool) -> io::Result<()> {
    write_atomic(&data.join(MARK), if keeps_ingests { b"" } else { ALL })
}

/// Marks what will be written to a folder that has no data of a node yet.
pub fn mark_empty(data: &Path) -> Result<(), NodeError> {
    bootstrap::no_member(data)?;
    mark(data, true).map_err(NodeError::Files)
}

pub fn unmark(data: &Path) -> io::Result<()> {
    fs::remove_file(data.join(MARK))?;
    SystemDisk.sync_dir(data)
}

/// Deletes the node's data if it is marked. Other files in the folder stay.
pub fn if_marked(data: &Path) -> io::Result<()> {
    let mark = match fs::read(data.join(MARK)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        mark => mark?,
    };
    for path in DATA.into_iter().chain((mark == ALL).then_some("ingest")).map(|name| data.join(name)) {
        match if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) } {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    SystemDisk.sync_dir(data)?;
    unmark(data)
}
