//! Finds where JSON values end, without building them. PURE.
//!
//! Like DuckDB, and unlike serde_json, it also takes what firmware prints: `nan`, `inf` and `Infinity` in any letter
//! case, and a comma before a closing bracket. It does not check UTF-8.

use std::fmt;

/// How deeply arrays and objects may be nested.
const MAX_DEPTH: u32 = u128::BITS;

/// Why bytes are no JSON value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SyntaxError {
    /// The bytes before it.
    pub at: usize,
    pub expected: &'static str,
}

impl fmt::Display for SyntaxError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "expected {} at byte {}", self.expected, self.at + 1)
    }
}

/// The end of the value that begins at `at`.
pub fn value_end(bytes: &[u8], mut at: usize) -> Result<usize, SyntaxError> {
    // A bit for each open bracket, which is set for an object. The innermost is the lowest.
    let (mut objects, mut depth) = (0_u128, 0);
    loop {
        let mut needs_comma = true;
        at = match bytes.get(at) {
            Some(b'{' | b'[') if depth == MAX_DEPTH => return fail(at, "at most 128 nested arrays and objects"),
            Some(bracket @ (b'{' | b'[')) => {
                (objects, depth, needs_comma) = (objects << 1 | u128::from(*bracket == b'{'), depth + 1, false);
                at + 1
            }
            Some(b'"') => string_end(bytes, at)?,
            _ => number_end(bytes, at).or_else(|| word_end(bytes, at)).map_or(fail(at, "a value"), Ok)?,
        };
        // Goes on to the next value.
        loop {
            if depth == 0 {
                return Ok(at);
            }
            at = after_space(bytes, at);
            match (bytes.get(at), objects & 1 == 1) {
                (Some(b'}'), true) | (Some(b']'), false) => {
                    (objects, depth, needs_comma) = (objects >> 1, depth - 1, true)
                }
                (Some(b','), _) if needs_comma => needs_comma = false,
                _ if needs_comma => return fail(at, "a comma or a closing bracket"),
                _ => break,
            }
            at += 1;
        }
        if objects & 1 == 1 {
            (_, at) = name_and_colon(bytes, at)?;
        }
    }
}

/// The items of a valid array, as JSON. `None` if `json` is another value.
pub fn items(json: &[u8]) -> Option<impl Iterator<Item = &[u8]>> {
    item_ranges(json).map(|ranges| ranges.map(|range| &json[range]))
}

/// Where those items are.
pub fn item_ranges(json: &[u8]) -> Option<impl Iterator<Item = std::ops::Range<usize>>> {
    let mut at = 1;
    let next = move || {
        let start = after_space(json, at);
        let end = value_end(json, start).ok()?;
        at = after_space(json, end) + 1;
        Some(start..end)
    };
    json.starts_with(b"[").then(|| std::iter::from_fn(next))
}

/// The names and values of a valid object, both as JSON. Any other value has none.
pub fn members(json: &str) -> impl Iterator<Item = (&str, &str)> {
    let (bytes, mut at) = (json.as_bytes(), if json.starts_with('{') { 1 } else { json.len() });
    std::iter::from_fn(move || {
        let name = after_space(bytes, at);
        let (name_end, value) = name_and_colon(bytes, name).ok()?;
        let end = value_end(bytes, value).ok()?;
        at = after_space(bytes, end) + 1;
        Some((&json[name..name_end], &json[value..end]))
    })
}

fn fail<T>(at: usize, expected: &'static str) -> Result<T, SyntaxError> {
    Err(SyntaxError { at, expected })
}

fn after_space(bytes: &[u8], mut at: usize) -> usize {
    while matches!(bytes.get(at), Some(b' ' | b'\t' | b'\r' | b'\n')) {
        at += 1;
    }
    at
}

/// The end of the name at `at`, and the start of its value.
fn name_and_colon(bytes: &[u8], at: usize) -> Result<(usize, usize), SyntaxError> {
    if bytes.get(at) != Some(&b'"') {
        return fail(at, "a name in double quotes");
    }
    let end = string_end(bytes, at)?;
    let colon = after_space(bytes, end);
    if bytes.get(colon) == Some(&b':') { Ok((end, after_space(bytes, colon + 1))) } else { fail(colon, "a colon") }
}

fn string_end(bytes: &[u8], mut at: usize) -> Result<usize, SyntaxError> {
    at += 1;
    loop {
        at += ordinary_bytes(&bytes[at..]);
        at += match &bytes[at..] {
            [b'"', ..] => return Ok(at + 1),
            [b'\\', b'"' | b'\\' | b'/' | b'b' | b'f' | b'n' | b'r' | b't', ..] => 2,
            [b'\\', b'u', code @ ..] if code.get(..4).is_some_and(|it| it.iter().all(u8::is_ascii_hexdigit)) => 6,
            [b'\\', ..] => return fail(at + 1, "a valid escape"),
            [] | [b'\r' | b'\n', ..] => return fail(at, "a closing quote"),
            _ => return fail(at, "an escape instead of a control character"),
        };
    }
}

/// How many bytes come before the first quote, backslash or control character. It looks at eight at a time.
fn ordinary_bytes(bytes: &[u8]) -> usize {
    let each = |byte: u8| u64::from_le_bytes([byte; 8]);
    // The first byte below `limit` is the first whose high bit is set in the result.
    let below = |word: u64, limit: u8| word.wrapping_sub(each(limit)) & !word & each(0x80);
    let mut at = 0;
    while let Some(word) = bytes[at..].first_chunk().copied().map(u64::from_le_bytes) {
        match below(word, b' ') | below(word ^ each(b'"'), 1) | below(word ^ each(b'\\'), 1) {
            0 => at += 8,
            found => return at + found.trailing_zeros() as usize / 8,
        }
    }
    at + bytes[at..].iter().take_while(|byte| !matches!(byte, b'"' | b'\\' | ..b' ')).count()
}

fn number_end(bytes: &[u8], at: usize) -> Option<usize> {
    let digits_end = |at: usize| {
        let count = bytes.get(at..)?.iter().take_while(|byte| byte.is_ascii_digit()).count();
        (count > 0).then_some(at + count)
    };
    let start = at + usize::from(bytes.get(at) == Some(&b'-'));
    let mut end = if bytes.get(start) == Some(&b'0') { start + 1 } else { digits_end(start)? };
    if bytes.get(end) == Some(&b'.') {
        end = digits_end(end + 1)?;
    }
    match bytes[end..] {
        [b'e' | b'E', b'+' | b'-', ..] => digits_end(end + 2),
        [b'e' | b'E', ..] => digits_end(end + 1),
        _ => Some(end),
    }
}

fn word_end(bytes: &[u8], at: usize) -> Option<usize> {
    let start = at + usize::from(matches!(bytes.get(at)?, b'+' | b'-'));
    let end = start + bytes[start..].iter().take_while(|byte| byte.is_ascii_alphabetic()).count();
    let is_number = ["nan", "inf", "infinity"].iter().any(|it| it.as_bytes().eq_ignore_ascii_case(&bytes[start..end]));
    (is_number || matches!(&bytes[at..end], b"true" | b"false" | b"null")).then_some(end)
}
