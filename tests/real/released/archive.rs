//! Unpacks the stored data, so that the tests need no `tar`.

use std::fs::{self, File, Permissions};
use std::io::Read as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use flate2::read::GzDecoder;

const BLOCK_BYTES: usize = 512;

/// Unpacks a `.tar.gz` that has only files and directories, with paths of at most 100 bytes.
pub fn unpack(archive: &Path, into: &Path) {
    let mut bytes = Vec::new();
    GzDecoder::new(File::open(archive).expect("opens")).read_to_end(&mut bytes).expect("is gzip");
    fs::create_dir_all(into).expect("is made");
    let mut rest = &bytes[..];
    while rest[0] != 0 {
        let (header, content) = rest.split_at(BLOCK_BYTES);
        let path = into.join(text(&header[..100]));
        let size = octal(&header[124..136]) as usize;
        rest = &content[size.next_multiple_of(BLOCK_BYTES)..];
        match header[156] {
            b'0' => fs::write(&path, &content[..size]).expect("is written"),
            b'5' => fs::create_dir_all(&path).expect("is made"),
            // An extended header, with the times of the next entry.
            b'x' => continue,
            kind => panic!("{} has the unknown type {kind}", path.display()),
        }
        fs::set_permissions(&path, Permissions::from_mode(octal(&header[100..108]))).expect("is set");
    }
}

fn text(field: &[u8]) -> &str {
    str::from_utf8(field).expect("is text").trim_end_matches(['\0', ' '])
}

fn octal(field: &[u8]) -> u32 {
    u32::from_str_radix(text(field), 8).expect("is an octal number")
}
