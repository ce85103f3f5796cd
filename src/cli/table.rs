//! CSV files as people and spreadsheets save them.

use csv::{ReaderBuilder, StringRecord};
use encoding_rs::{UTF_8, WINDOWS_1252};

/// Most lines of a title above the header.
const TITLE_LINES: usize = 10;
const DELIMITERS: [char; 3] = ['\t', ';', ','];

/// The content of a file.
pub struct Table {
    /// The names of the columns. Empty if there is no header.
    pub header: Vec<String>,
    /// The rows below the header, each with its line. Empty ones are left out.
    pub rows: Vec<(usize, StringRecord)>,
}

impl Table {
    /// Reads a file. Its header is the first row with a column that has one of these `names`.
    ///
    /// # Errors
    /// It is not text.
    pub fn read(bytes: &[u8], names: &[&str]) -> Result<Self, String> {
        let (text, is_name) = (decode(bytes)?, |cell: &str| names.contains(&&*letters(cell)));
        let mut top = text.split(['\r', '\n']).filter(|line| !line.trim().is_empty()).take(TITLE_LINES + 1);
        let sample = top.clone().find(|line| line.split(DELIMITERS).any(is_name)).or_else(|| top.next());
        let mut reader = ReaderBuilder::new();
        reader.has_headers(false).flexible(true).delimiter(delimiter(sample.unwrap_or_default()));
        let (mut lines, mut rows) = (Lines::new(&text), Vec::new());
        for record in reader.from_reader(text.as_bytes()).into_records() {
            let record = record.map_err(|error| error.to_string())?;
            let is_hint = rows.is_empty() && record.get(0).is_some_and(|cell| cell.starts_with("sep="));
            if !is_hint && record.iter().any(|cell| !cell.trim().is_empty()) {
                rows.push((lines.of(&record), record));
            }
        }
        let at = rows.iter().take(TITLE_LINES + 1).position(|(_, row)| row.iter().any(is_name));
        let header = at
            .and_then(|at| rows.drain(..=at).next_back())
            .map(|(_, row)| row.iter().map(|name| name.trim().to_owned()).collect());
        Ok(Self { header: header.unwrap_or_default(), rows })
    }

    /// The column with the first of these `names` that the header has. Only letters and digits count, in lower case.
    pub fn column(&self, names: &[&str]) -> Option<usize> {
        names.iter().find_map(|name| self.header.iter().position(|it| letters(it) == *name))
    }
}

/// The text of a file in UTF-8, UTF-16 or Windows-1252.
pub fn decode(bytes: &[u8]) -> Result<String, String> {
    let assumed = if std::str::from_utf8(bytes).is_ok() { UTF_8 } else { WINDOWS_1252 };
    // A byte-order mark decides, if there is one.
    let (text, _, damaged) = assumed.decode(bytes);
    if damaged || text.contains('\0') {
        return Err("it is not text: save it as text in UTF-8".to_owned());
    }
    Ok(text.into_owned())
}

/// The separator that a line has most often. Spreadsheets use semicolons where the comma is the decimal sign.
fn delimiter(line: &str) -> u8 {
    let outside: String = line.split('"').step_by(2).collect();
    // Of equal counts, the last one wins.
    DELIMITERS.into_iter().max_by_key(|it| outside.matches(*it).count()).unwrap_or(',') as u8
}

fn letters(cell: &str) -> String {
    cell.chars().filter(|it| it.is_alphanumeric()).map(|it| it.to_ascii_lowercase()).collect()
}

/// Whether the text looks like `8.67531E+14`, to which spreadsheets shorten long numbers.
pub fn is_rounded(text: &str) -> bool {
    let Some((digits, exponent)) = text.split_once("E+") else { return false };
    let all = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    all(exponent) && digits.split(['.', ',']).all(all)
}

/// Finds the lines of records. The reader of the library also counts the empty lines before a record as its own.
struct Lines<'a> {
    text: &'a [u8],
    at: usize,
    line: usize,
}

impl<'a> Lines<'a> {
    fn new(text: &'a str) -> Self {
        Self { text: text.as_bytes(), at: 0, line: 1 }
    }

    /// The line in which `record` begins. Records must come in their order.
    fn of(&mut self, record: &StringRecord) -> usize {
        let begin = record.position().map_or(0, |position| position.byte() as usize);
        while let Some(byte) = self.text.get(self.at).filter(|byte| self.at < begin || b"\r\n".contains(byte)) {
            let ends = *byte == b'\n' || *byte == b'\r' && self.text.get(self.at + 1) != Some(&b'\n');
            self.line += usize::from(ends);
            self.at += 1;
        }
        self.line
    }
}
