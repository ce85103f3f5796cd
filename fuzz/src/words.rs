//! Changes whole words of a text. Changed bytes seldom leave JSON or YAML valid, so they test only the parser's first
//! check.

use std::ops::Range;

use crate::rng::Rng;

/// Values at which readers of JSON and YAML often go wrong.
const VALUES: &[&str] = &[
    "0",
    "-1",
    "1.5",
    "301",
    "1e308",
    "1e999",
    "4294967296",
    "9007199254740993",
    "9223372036854775807",
    "-9223372036854775808",
    "18446744073709551616",
    "253402300800000",
    "null",
    "true",
    "[]",
    "[[0]]",
    "{}",
    r#""""#,
    r#"" ""#,
    r#""\u0000""#,
    r#""\ud800""#,
    r#""a\r\nb: c""#,
    r#""\"\\""#,
    r#""../%2F""#,
    r#""$SYS/+/#""#,
    r#""İß𝄞""#,
];
/// How often a word is repeated, to pass limits of length.
const TIMES: [usize; 4] = [2, 20, 300, 1100];

/// Whether `input` consists of texts, with bytes 0xff between them.
pub fn is_text(input: &[u8]) -> bool {
    let is_text = |part| str::from_utf8(part).is_ok_and(|text| !text.contains(|c: char| c.is_control() && c != '\n'));
    input.split(|byte| *byte == 0xff).all(is_text)
}

/// Replaces a word of `input`: by a word of `other`, by one of [`VALUES`], or by its own repetition.
pub fn change(input: &mut Vec<u8>, other: &[u8], rng: &mut Rng) {
    let Some(mut place) = word(input, rng) else { return };
    let new = match rng.below(8) {
        0 => input[place.clone()].repeat(TIMES[rng.below(TIMES.len())]),
        1..=4 => word(other, rng).map_or(Vec::new(), |word| other[word].to_vec()),
        _ => {
            if input[..place.start].ends_with(b"\"") && input[place.end..].starts_with(b"\"") {
                place = place.start - 1..place.end + 1;
            }
            VALUES[rng.below(VALUES.len())].into()
        }
    };
    input.splice(place, new);
}

/// The place of a run of letters and digits.
fn word(text: &[u8], rng: &mut Rng) -> Option<Range<usize>> {
    let is_letter = |at: usize| text.get(at).is_some_and(|byte| byte.is_ascii_alphanumeric() || *byte == b'_');
    let starts: Vec<usize> = (0..text.len()).filter(|at| is_letter(*at) && !is_letter(at.wrapping_sub(1))).collect();
    let start = *starts.get(rng.below(starts.len()))?;
    Some(start..(start..).find(|at| !is_letter(*at))?)
}
