//! Reads gzip and zstd. PURE.

use std::io::{self, Read};

/// The first bytes of gzip.
pub(crate) const GZIP_MAGIC: &[u8] = b"\x1f\x8b\x08";
/// The first bytes of zstd.
pub(crate) const ZSTD_MAGIC: &[u8] = b"\x28\xb5\x2f\xfd";

/// The content of one gzip file, or of several that were joined. The caller bounds how much it reads.
pub fn gunzip(bytes: &[u8]) -> impl Read {
    flate2::bufread::MultiGzDecoder::new(bytes)
}

/// The content of `bytes`, or `None` if they are not compressed. Fails if it has more than `most` bytes.
pub(crate) fn decompress(bytes: &[u8], most: u64) -> io::Result<Option<Vec<u8>>> {
    let reader: Box<dyn Read> = match bytes {
        _ if bytes.starts_with(GZIP_MAGIC) => Box::new(gunzip(bytes)),
        _ if bytes.starts_with(ZSTD_MAGIC) => Box::new(zstd::Decoder::with_buffer(bytes)?),
        _ => return Ok(None),
    };
    let mut plain = Vec::new();
    if reader.take(most + 1).read_to_end(&mut plain)? as u64 > most {
        return Err(io::Error::other(format!("its content has more than {} MiB", most >> 20)));
    }
    Ok(Some(plain))
}
