//! Encrypted backups. The operator's key encrypts a random key of the file, which encrypts the chunks.
//!
//! ```text
//! header:  "RKCRYPT1" | cluster ID: u128 | the file's key, sealed for the 24 bytes before it
//! chunk:   64 KiB of the backup, sealed for its number: u64
//! ```
//!
//! Only the last chunk is shorter, and it may be empty. So a reader notices changed, moved and missing chunks.

use std::io::{self, Cursor, Read, Write};

use rookery_base::ids::ClusterId;
use rookery_base::rng::Rng;
use rookery_edge::auth::{Sealer, sealed_len};

const MAGIC: &[u8] = b"RKCRYPT1";
/// The length of the header's unencrypted part.
pub const LABEL_BYTES: usize = MAGIC.len() + size_of::<u128>();
const KEY_BYTES: usize = 32;
const CHUNK_BYTES: usize = 64 << 10;

/// The cluster in the first [`LABEL_BYTES`] of a file. `None` if the file is not encrypted.
pub fn cluster_in(label: &[u8]) -> Option<ClusterId> {
    Some(ClusterId(u128::from_le_bytes(label.strip_prefix(MAGIC)?.try_into().ok()?)))
}

/// Reads fewer than `bytes` only at the end of the input.
pub fn read_up_to(input: impl Read, bytes: usize) -> io::Result<Vec<u8>> {
    let mut read = Vec::with_capacity(bytes);
    input.take(bytes as u64).read_to_end(&mut read)?;
    Ok(read)
}

pub struct Encryptor<'a, W> {
    out: W,
    key: Sealer,
    rng: &'a dyn Rng,
    chunk: Vec<u8>,
    number: u64,
}

impl<'a, W: Write> Encryptor<'a, W> {
    pub fn begin(mut out: W, cluster: ClusterId, keys: &Sealer, rng: &'a dyn Rng) -> io::Result<Self> {
        let mut key = [0; KEY_BYTES];
        rng.fill(&mut key);
        let label = [MAGIC, &cluster.0.to_le_bytes()].concat();
        out.write_all(&label)?;
        out.write_all(&keys.seal(&label, &key, rng))?;
        Ok(Self { out, key: Sealer::new(key, &[]), rng, chunk: Vec::new(), number: 0 })
    }

    pub fn finish(mut self) -> io::Result<()> {
        self.write_chunk()
    }

    fn write_chunk(&mut self) -> io::Result<()> {
        self.out.write_all(&self.key.seal(&self.number.to_le_bytes(), &self.chunk, self.rng))?;
        self.chunk.clear();
        self.number += 1;
        Ok(())
    }
}

impl<W: Write> Write for Encryptor<'_, W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let taken = bytes.len().min(CHUNK_BYTES - self.chunk.len());
        self.chunk.extend_from_slice(&bytes[..taken]);
        if self.chunk.len() == CHUNK_BYTES {
            self.write_chunk()?;
        }
        Ok(taken)
    }

    /// A short chunk would end the file, so it waits for [`Encryptor::finish`].
    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

pub struct Decryptor<R> {
    input: R,
    key: Sealer,
    chunk: Cursor<Vec<u8>>,
    number: u64,
}

impl<R: Read> Decryptor<R> {
    pub fn open(mut input: R, keys: &Sealer) -> io::Result<Self> {
        let label = read_up_to(&mut input, LABEL_BYTES)?;
        let sealed = read_up_to(&mut input, sealed_len(KEY_BYTES))?;
        let key = keys.unseal(&label, &sealed).ok().and_then(|key| key.try_into().ok());
        let key =
            key.ok_or_else(|| io::Error::other("the backup was encrypted with another key, or its header is damaged"))?;
        Ok(Self { input, key: Sealer::new(key, &[]), chunk: Cursor::default(), number: 0 })
    }
}

impl<R: Read> Read for Decryptor<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if self.number == 0 || self.chunk.position() == CHUNK_BYTES as u64 {
            let sealed = read_up_to(&mut self.input, sealed_len(CHUNK_BYTES))?;
            let chunk = self.key.unseal(&self.number.to_le_bytes(), &sealed);
            self.chunk = Cursor::new(chunk.map_err(|_| io::Error::other("the backup is damaged or incomplete"))?);
            self.number += 1;
        }
        self.chunk.read(into)
    }
}

#[cfg(test)]
mod tests {
    use rookery_base::rng::SystemRng;

    use super::*;

    fn encrypt(plain: &[u8]) -> Vec<u8> {
        let mut file = Vec::new();
        let mut out = Encryptor::begin(&mut file, ClusterId(7), &Sealer::new([1; 32], &[]), &SystemRng).unwrap();
        out.write_all(plain).unwrap();
        out.finish().unwrap();
        file
    }

    fn decrypt(file: &[u8]) -> io::Result<Vec<u8>> {
        read_up_to(Decryptor::open(file, &Sealer::new([2; 32], &[[1; 32]]))?, 4 * CHUNK_BYTES)
    }

    #[test]
    fn any_length_is_read_with_an_older_key() {
        for length in [0, 1, CHUNK_BYTES - 1, CHUNK_BYTES, CHUNK_BYTES + 1, 2 * CHUNK_BYTES] {
            let plain: Vec<u8> = (0..length).map(|at| (at % 251) as u8).collect();
            assert!(decrypt(&encrypt(&plain)).unwrap() == plain, "{length}");
        }
    }

    #[test]
    fn chunks_cannot_be_moved_dropped_added_or_taken_from_another_file() {
        let [file, other] = [(); 2].map(|()| encrypt(&[0; 2 * CHUNK_BYTES]));
        let (header, chunks) = file.split_at(LABEL_BYTES + sealed_len(KEY_BYTES));
        let [a, b, end] = Vec::from_iter(chunks.chunks(sealed_len(CHUNK_BYTES)))[..] else { panic!() };
        for chunks in [&[b, a, end][..], &[a, b], &[a, end], &[a, b, end, b"x"], &[&other[header.len()..]]] {
            assert!(decrypt(&[header, &chunks.concat()].concat()).is_err());
        }
        let mut relabelled = file.clone();
        relabelled[MAGIC.len()] ^= 1;
        assert!(decrypt(&relabelled).is_err());
    }
}
