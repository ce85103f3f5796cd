//! Splits a message into its JSON values and the damaged parts between them. The work grows as the message does. PURE.

use crate::json::{SyntaxError, value_end};

/// What some editors write before UTF-8. Files that were joined have it in the middle.
pub const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";
/// Begins each value in `application/json-seq`.
const RECORD_SEPARATOR: u8 = 0x1e;

/// A part of a message.
pub struct Part<'a> {
    /// With the spaces around it on its line.
    pub bytes: &'a [u8],
    /// Whether it is one JSON value.
    pub is_json: bool,
}

/// The parts of `rest`. Objects and arrays may share a line. Any other value needs its own, because `2026-12-18` is not
/// three numbers.
pub fn parts(mut rest: &[u8]) -> impl Iterator<Item = Part<'_>> {
    std::iter::from_fn(move || {
        let gap = gap(rest, b"\r\n");
        let indent = rest[..gap].iter().rev().take_while(|byte| is_blank(byte)).count();
        let text = rest.get(gap..).filter(|text| !text.is_empty())?;
        let (length, is_json) = match whole_value(text) {
            Ok(end) => (end + blanks(&text[end..]), true),
            Err(error) => (damaged_length(text, error.at, indent), false),
        };
        let bytes = &rest[gap - indent..gap + length];
        rest = text[length..].strip_prefix(b",").unwrap_or(&text[length..]);
        Some(Part { bytes, is_json })
    })
}

/// `bytes` without the white space, zero bytes and byte-order marks around them.
pub fn trimmed(bytes: &[u8]) -> &[u8] {
    let mut bytes = &bytes[gap(bytes, b"\r\n")..];
    loop {
        bytes = match bytes {
            [before @ .., b' ' | b'\t' | b'\r' | b'\n' | 0 | RECORD_SEPARATOR] | [before @ .., 0xef, 0xbb, 0xbf] => {
                before
            }
            _ => return bytes,
        };
    }
}

/// Whether `text` begins as an object or an array does.
pub fn is_bracketed(text: &[u8]) -> bool {
    matches!(text, [b'{' | b'[', ..])
}

/// The length of the value that `text` begins with, if what follows is no sign of damage.
pub fn whole_value(text: &[u8]) -> Result<usize, SyntaxError> {
    let end = value_end(text, 0)?;
    let after = &text[end + blanks(&text[end..])..];
    let is_whole = if is_bracketed(text) {
        let after = after.strip_prefix(b",").unwrap_or(after);
        // The zero byte of a C string may be followed by whatever its buffer had before.
        after.starts_with(&[0])
            || matches!(after[gap(after, b"")..], [] | [b'\r' | b'\n' | b'{' | b'[' | b'#' | b'/', ..])
    } else {
        matches!(after[gap(after, b"")..], [] | [b'\r' | b'\n', ..])
    };
    if is_whole { Ok(end) } else { Err(SyntaxError { at: end, expected: "the end of the line" }) }
}

/// How many bytes at the start of `bytes` only separate values, or are among `also`.
fn gap(bytes: &[u8], also: &[u8]) -> usize {
    let mut rest = bytes;
    loop {
        rest = match rest {
            [b' ' | b'\t' | 0 | RECORD_SEPARATOR, after @ ..] | [0xef, 0xbb, 0xbf, after @ ..] => after,
            [first, after @ ..] if also.contains(first) => after,
            _ => return bytes.len() - rest.len(),
        };
    }
}

fn is_blank(byte: &u8) -> bool {
    matches!(byte, b' ' | b'\t')
}

fn is_line_end(byte: &u8) -> bool {
    matches!(byte, b'\r' | b'\n')
}

fn blanks(bytes: &[u8]) -> usize {
    bytes.iter().take_while(|byte| is_blank(byte)).count()
}

/// The length of the damaged part that `text` begins with. Its first `valid` bytes could begin a value.
fn damaged_length(text: &[u8], valid: usize, indent: usize) -> usize {
    if let Some(length) = comment_length(text) {
        return length;
    }
    let (end, is_open) = first_line(text, valid);
    if !is_open {
        return end;
    }
    // A line that is cut after a colon takes the next line as its value. So the last line that was read may be intact.
    let last_read = text[..valid].trim_ascii_end().iter().rposition(is_line_end).unwrap_or(0);
    end + inner_lines(&text[end..], last_read.saturating_sub(end), indent)
}

/// `None` unless `text` begins with a comment. One that is not closed ends with its line.
pub fn comment_length(text: &[u8]) -> Option<usize> {
    let line = || text.iter().position(is_line_end).unwrap_or(text.len());
    match text {
        [b'#', ..] | [b'/', b'/', ..] => Some(line()),
        [b'/', b'*', rest @ ..] => {
            let next = rest.windows(2).position(|it| it == b"*/" || it == b"/*");
            Some(next.filter(|at| rest[*at] == b'*').map_or_else(line, |at| at + 4))
        }
        _ => None,
    }
}

/// Where a damaged part ends in its first line, and whether it leaves a bracket open for the next lines.
fn first_line(text: &[u8], valid: usize) -> (usize, bool) {
    let (mut depth, mut is_in_string, mut is_escaped) = (0_i64, false, false);
    let begins_object = |rest: &[u8]| rest.strip_prefix(b"{").is_some_and(|it| it[blanks(it)..].starts_with(b"\""));
    for (at, byte) in text.iter().enumerate() {
        let rest = &text[at + 1..];
        match byte {
            b'\r' | b'\n' => return (at, depth > 0),
            0 if begins_object(rest) => return (at, false),
            b'"' if !is_escaped => is_in_string = !is_in_string,
            b'{' | b'[' if !is_in_string => depth += 1,
            b'}' | b']' if !is_in_string => depth -= 1,
            _ => {}
        }
        is_escaped = *byte == b'\\' && !is_escaped;
        if *byte == b'}' && at + 1 >= valid {
            // Inside a value, objects follow each other only with a comma.
            let rest = rest.strip_prefix(b",").filter(|_| depth == 0 && is_bracketed(text)).unwrap_or(rest);
            if begins_object(&rest[gap(rest, b"")..]) {
                return (at + 1, false);
            }
        }
    }
    (text.len(), false)
}

/// How many bytes of `lines` are the further lines of a damaged value; at least `known`. Some of these may be valid JSON,
/// but they are no records.
fn inner_lines(lines: &[u8], known: usize, indent: usize) -> usize {
    let (mut start, mut length, mut follows_item) = (0, 0, false);
    for line in lines.split(is_line_end) {
        let (text, is_indented) = (line.trim_ascii(), blanks(line) > indent);
        if !text.is_empty() {
            let is_item = !is_indented && is_bracketed(text) && text.ends_with(b",");
            let continues = matches!(text[0], b'}' | b']' | b'"' | b',');
            if !(start < known || is_indented || is_item || follows_item || continues) {
                break;
            }
            (length, follows_item) = (start + line.len(), is_item && matches!(text, [.., b'}' | b']', b',']));
        }
        start += line.len() + 1;
    }
    length
}
