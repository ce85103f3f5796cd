//! Reads text files as editors and shells save them.

use std::path::Path;

use rookery_base::text::{decode, tidy_pem};

/// Reads a file with a token, credentials or certificates. Removes a byte-order mark, and spaces and line ends around
/// the text.
///
/// # Errors
/// What is wrong with the file, without its name.
pub fn read_text(file: &Path) -> Result<String, String> {
    let bytes = std::fs::read(file).map_err(|error| error.to_string())?;
    text_of(&bytes).map_err(str::to_owned)
}

fn text_of(bytes: &[u8]) -> Result<String, &'static str> {
    decode(bytes).map(|text| tidy_pem(text.trim()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_editors_add_is_no_part_of_it() {
        for saved in ["token", "\u{feff}token\r\n", " token \n\n", "\u{feff}token"] {
            assert_eq!(text_of(saved.as_bytes()).as_deref(), Ok("token"));
        }
        let utf16 = |bytes: fn(u16) -> [u8; 2]| "token".encode_utf16().flat_map(bytes).collect::<Vec<u8>>();
        let (little, big) = (utf16(u16::to_le_bytes), utf16(u16::to_be_bytes));
        for saved in [[&b"\xff\xfe"[..], &little].concat(), [&b"\xfe\xff"[..], &big].concat(), little, big] {
            assert!(text_of(&saved).unwrap_err().contains("save it as UTF-8"));
        }
        assert!(text_of(b"Ger\xe4t").is_err());
    }
}
