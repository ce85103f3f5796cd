//! The file with the lag of the cluster time behind this node's wall clock. A node whose clock has always agreed with
//! the cluster time has none.
//!
//! ```text
//! version 1: u8 | milliseconds: i64 | crc32c of both: u32
//! ```
//! Numbers are little-endian.

use std::io;

use rookery_base::disk;

use super::open::Folder;
use crate::retained::Lag;

const NAME: &str = "clock";
const VERSION: u8 = 1;

fn encode(lag: Lag) -> Vec<u8> {
    let mut bytes = vec![VERSION];
    bytes.extend(lag.0.to_le_bytes());
    bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
    bytes
}

pub(super) fn read(folder: &Folder) -> io::Result<Lag> {
    let path = folder.dir.join(NAME);
    if !folder.disk.exists(&path)? {
        return Ok(Lag::default());
    }
    let bytes = disk::read_all(&*folder.disk.open(&path)?)?;
    let lag = bytes.get(1..).and_then(<[u8]>::first_chunk).map(|millis| Lag(i64::from_le_bytes(*millis)));
    Ok(lag.filter(|lag| encode(*lag) == bytes).unwrap_or_else(|| {
        tracing::warn!(file = %path.display(), "the record of this node's clock is damaged; the node assumes that its clock was never corrected");
        Lag::default()
    }))
}

pub(super) fn write(folder: &Folder, lag: Lag) -> io::Result<()> {
    let path = folder.dir.join(NAME);
    let temporary = path.with_extension("new");
    let file = folder.disk.create(&temporary)?;
    disk::replace(&*folder.disk, &*file, &temporary, &path, [&encode(lag)[..]])
}
