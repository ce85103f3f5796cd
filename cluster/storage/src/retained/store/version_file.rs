//! The file with the versions of the brokers' copies. A store that never got a moved broker has none.
//!
//! ```text
//! format 1: u8 | for each broker, its ID: u128 and its version: u64 | crc32c of all: u32
//! ```
//! Numbers are little-endian.

use std::collections::BTreeMap;
use std::io;

use bytes::{Buf, BufMut};
use rookery_base::disk;
use rookery_base::ids::{BrokerId, LogIndex};

use super::open::Folder;

const NAME: &str = "versions";
const FORMAT: u8 = 1;

pub(super) type Versions = BTreeMap<BrokerId, LogIndex>;

fn encode(versions: &Versions) -> Vec<u8> {
    let mut bytes = vec![FORMAT];
    for (broker, version) in versions {
        bytes.put_u128_le(broker.0);
        bytes.put_u64_le(version.0);
    }
    bytes.put_u32_le(crc32c::crc32c(&bytes));
    bytes
}

/// `None` if the file is damaged.
pub(super) fn read(folder: &Folder) -> io::Result<Option<Versions>> {
    let path = folder.dir.join(NAME);
    let mut versions = Versions::new();
    if !folder.disk.exists(&path)? {
        return Ok(Some(versions));
    }
    let bytes = disk::read_all(&*folder.disk.open(&path)?)?;
    let mut rest = bytes.get(1..).unwrap_or_default();
    while let Ok(broker) = rest.try_get_u128_le()
        && let Ok(version) = rest.try_get_u64_le()
    {
        versions.insert(BrokerId(broker), LogIndex(version));
    }
    if encode(&versions) != bytes {
        tracing::error!(file = %path.display(), "this file is damaged; if a broker was moved while this node was down, its deleted retained messages may return");
        return Ok(None);
    }
    Ok(Some(versions))
}

pub(super) fn write(folder: &Folder, versions: &Versions) -> io::Result<()> {
    let path = folder.dir.join(NAME);
    let temporary = path.with_extension("new");
    let file = folder.disk.create(&temporary)?;
    disk::replace(&*folder.disk, &*file, &temporary, &path, [&encode(versions)[..]])
}
