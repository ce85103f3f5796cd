//! CSV files with client IDs and credentials, as people and spreadsheets save them.
//!
//! A spreadsheet takes a cell that begins with `=` for a formula, but not if an apostrophe stands before it. We write
//! that apostrophe before such client IDs. Some spreadsheets split lines at semicolons, even between quotes, so we also
//! write it behind a semicolon that a formula follows. When we read a file, we remove these apostrophes.

use std::collections::HashMap;

use csv::{ReaderBuilder, StringRecord, Terminator, WriterBuilder};
use encoding_rs::{UTF_8, WINDOWS_1252};
use rookery_proto::admin::Credential;

/// The columns of a file with credentials.
const HEADER: [&str; 4] = ["client_id", "password", "jti", "expires_on"];
/// What a cell begins with that a spreadsheet takes for a formula. Some take the wide forms of East Asian keyboards, too.
const FORMULA: [char; 10] = ['=', '+', '-', '@', '\t', '\r', '＝', '＋', '－', '＠'];
/// Makes a cell text.
const TEXT: char = '\'';

/// A client ID, and the line of the file that has it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Row {
    pub line: usize,
    pub client: String,
}

/// Reads the client IDs of a file, each only once. If the file has several columns, the first line names them.
///
/// # Errors
/// What is wrong, and in which line.
pub fn read_clients(bytes: &[u8]) -> Result<Vec<Row>, String> {
    let text = decode(bytes)?;
    let mut reader = ReaderBuilder::new();
    let mut reader = reader.has_headers(false).flexible(true).delimiter(delimiter(&text)).from_reader(text.as_bytes());
    let (mut lines, mut column, mut header) = (Lines::new(&text), None, false);
    let (mut rows, mut seen) = (Vec::new(), HashMap::new());
    for record in reader.records() {
        let record = record.map_err(|error| error.to_string())?;
        let line = lines.of(&record);
        let hint = column.is_none() && record.get(0).is_some_and(|cell| cell.starts_with("sep="));
        if hint || record.iter().all(|cell| cell.trim().is_empty()) {
            continue;
        }
        let at = match column {
            Some(at) => at,
            None => {
                let named = record.iter().position(is_title);
                column = Some(named.unwrap_or(0));
                header = named.is_some();
                if header {
                    continue;
                }
                0
            }
        };
        if !header && record.iter().skip(1).any(|cell| !cell.trim().is_empty()) {
            return Err(format!(
                "line {line}: there are several columns, so the first line must name the one with the client IDs `client_id`"
            ));
        }
        let client = plain(record.get(at).unwrap_or_default());
        check(&client).map_err(|why| format!("line {line}: {why}"))?;
        if let Some(first) = seen.insert(client.clone(), line) {
            return Err(format!("line {line}: client ID {client:?} is in line {first} already"));
        }
        rows.push(Row { line, client });
    }
    if rows.is_empty() { Err("it has no client IDs".to_owned()) } else { Ok(rows) }
}

/// The client IDs of the complete lines in a file that [`to_csv`] wrote, and how many bytes these lines have.
pub fn written(bytes: &[u8]) -> (Vec<String>, usize) {
    let complete = bytes.windows(2).rposition(|end| end == b"\r\n").map_or(0, |at| at + 2);
    let (text, ..) = UTF_8.decode(&bytes[..complete]);
    let mut reader = ReaderBuilder::new();
    let records = reader.flexible(true).from_reader(text.as_bytes()).into_records();
    (records.filter_map(|record| Some(plain(record.ok()?.get(0)?))).collect(), complete)
}

/// The first line of a file with credentials. If client IDs have letters beyond ASCII, spreadsheets need the byte-order
/// mark.
pub fn header(ascii: bool) -> Vec<u8> {
    let mark = if ascii { "" } else { "\u{feff}" };
    format!("{mark}{}\r\n", HEADER.join(",")).into_bytes()
}

/// Lines with credentials (RFC 4180).
pub fn to_csv(credentials: &[Credential]) -> Vec<u8> {
    // The writer quotes cells that contain the character of comments.
    let mut writer = WriterBuilder::new().terminator(Terminator::CRLF).comment(Some(b';')).from_writer(Vec::new());
    for Credential { client_id, token, jti, expires_on } in credentials {
        let (client_id, expires_on) = (as_text(client_id), expires_on.clone().unwrap_or_default());
        // Writing to a vector cannot fail.
        let _ = writer.write_record([&client_id, token, jti, &expires_on]);
    }
    writer.into_inner().unwrap_or_default()
}

fn decode(bytes: &[u8]) -> Result<String, String> {
    let assumed = if std::str::from_utf8(bytes).is_ok() { UTF_8 } else { WINDOWS_1252 };
    // A byte-order mark decides, if there is one.
    let (text, _, damaged) = assumed.decode(bytes);
    if damaged || text.contains('\0') {
        return Err("it is not text: save it as CSV in UTF-8".to_owned());
    }
    Ok(text.into_owned())
}

/// The separator that the first line has most often. Spreadsheets use semicolons where the comma is the decimal sign.
fn delimiter(text: &str) -> u8 {
    let first = text.lines().find(|line| !line.trim().is_empty()).unwrap_or_default();
    let outside: String = first.split('"').step_by(2).collect();
    let count = |delimiter: &u8| outside.bytes().filter(|byte| byte == delimiter).count();
    // Of equal counts, the last one wins.
    b"\t;,".iter().copied().max_by_key(count).unwrap_or(b',')
}

fn is_title(cell: &str) -> bool {
    let letters: String = cell.chars().filter(|c| c.is_alphanumeric()).collect();
    letters.eq_ignore_ascii_case("clientid")
}

/// Whether the client ID would not be read as it is written.
fn needs_text(client: &str) -> bool {
    client.starts_with(FORMULA) || client.starts_with(TEXT) || client.trim() != client
}

/// Whether a part of a client ID could be a formula if a cell began with it, or is one behind apostrophes.
fn hides_formula(part: &str) -> bool {
    part.trim_start_matches([' ', '"', TEXT]).starts_with(FORMULA)
}

fn as_text(client: &str) -> String {
    let marked = |(at, part): (usize, &str)| {
        let needs = if at == 0 { needs_text(client) } else { hides_formula(part) };
        if needs { format!("{TEXT}{part}") } else { part.to_owned() }
    };
    client.split(';').enumerate().map(marked).collect::<Vec<_>>().join(";")
}

/// Reverses [`as_text`]. Removes spaces around other cells.
fn plain(cell: &str) -> String {
    let cell = cell.strip_prefix(TEXT).filter(|rest| needs_text(rest)).unwrap_or(cell.trim());
    let parts = cell.split(';').enumerate();
    let parts =
        parts.map(|(at, part)| part.strip_prefix(TEXT).filter(|rest| at > 0 && hides_formula(rest)).unwrap_or(part));
    parts.collect::<Vec<_>>().join(";")
}

fn check(client: &str) -> Result<(), String> {
    if client.is_empty() {
        return Err("there is no client ID".to_owned());
    }
    if client.chars().any(char::is_control) {
        return Err(format!("client ID {client:?} has a line end or another control character: is a quote missing?"));
    }
    if is_rounded(client) {
        return Err(format!(
            "client ID {client:?} is a number that a spreadsheet has rounded: format the column as text, and enter it again"
        ));
    }
    Ok(())
}

/// Whether the text looks like `8.67531E+14`, to which spreadsheets shorten long numbers.
fn is_rounded(text: &str) -> bool {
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

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// A file, and the clients in it with their lines.
    type Case<'a> = (&'a [u8], &'a [(usize, &'a str)]);

    fn clients(bytes: &[u8]) -> Result<Vec<(usize, String)>, String> {
        read_clients(bytes).map(|rows| rows.into_iter().map(|row| (row.line, row.client)).collect())
    }

    #[test]
    fn files_as_people_save_them() {
        let utf16 = |text: &str| text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>();
        let cases: [Case<'_>; 12] = [
            (b"dev-1\ndev-2\n", &[(1, "dev-1"), (2, "dev-2")]),
            (b"\xef\xbb\xbfClient ID\r\ndev-1\r\n\r\n\r\ndev-2", &[(2, "dev-1"), (5, "dev-2")]),
            (b"Serial;client_id;Note\r\n7;dev-1;\"a;b\r\nc\"\r\n8; dev-2 ;\r\n;;\r\n", &[(2, "dev-1"), (4, "dev-2")]),
            (b"\"dev,1\"\n\"dev\"\"2\"\n", &[(1, "dev,1"), (2, "dev\"2")]),
            (b"clientId\rdev-1\rdev-2\r", &[(2, "dev-1"), (3, "dev-2")]),
            (b"Ger\xe4t-1\n\x80\n", &[(1, "Ger\u{e4}t-1"), (2, "\u{20ac}")]),
            (b"sep=;\nclient_id;x\ndev-1;1\n", &[(3, "dev-1")]),
            (b"x\tclient_id\n1\t'=1+1\n", &[(2, "=1+1")]),
            (b"client_id,x\n'-7,1\n''a,2\n'b,3\n=2,4\n", &[(2, "-7"), (3, "'a"), (4, "'b"), (5, "=2")]),
            (b"client_id,x\ndev-1\ndev-2,,,\n", &[(2, "dev-1"), (3, "dev-2")]),
            (&[&b"\xff\xfe"[..], &utf16("client_id\tx\r\ndev-1\t1\r\n")].concat(), &[(2, "dev-1")]),
            (b"\n\n  \ndev-1,\n", &[(4, "dev-1")]),
        ];
        for (bytes, expected) in cases {
            let expected = expected.iter().map(|(line, client)| (*line, (*client).to_owned())).collect();
            assert_eq!(clients(bytes), Ok(expected), "{:?}", String::from_utf8_lossy(bytes));
        }
    }

    #[test]
    fn errors_name_the_line() {
        for (bytes, why) in [
            (&b""[..], "it has no client IDs"),
            (b"client_id\r\n", "it has no client IDs"),
            (b"a\n\nb\na\n", "line 4: client ID \"a\" is in line 1 already"),
            (b"a;1\n", "line 1: there are several columns"),
            (b"a\nb;2\n", ""),
            (b"a\nb,2\n", "line 2: there are several columns"),
            (b"x,client_id\n1,\n", "line 2: there is no client ID"),
            (b"a\n\"b\nc\n", "line 2: client ID \"b\\nc\" has a line end"),
            (b"client_id;x\n8,67531E+14;1\n", "line 2: client ID \"8,67531E+14\" is a number"),
            (b"a\0\n", "it is not text"),
        ] {
            match clients(bytes) {
                Err(said) => assert!(said.starts_with(why) && !why.is_empty(), "{said}"),
                // Nothing but the first line tells what separates columns.
                Ok(rows) => assert!(why.is_empty(), "{rows:?} instead of {why}"),
            }
        }
    }

    #[test]
    fn formulas_stay_text() {
        let credential = |client_id: &str| Credential { client_id: client_id.to_owned(), ..Credential::default() };
        let text = to_csv(&[credential("=1+1"), credential("a\",b"), credential("dev-1")]);
        assert_eq!(String::from_utf8(text).unwrap(), "'=1+1,,,\r\n\"a\"\",b\",,,\r\ndev-1,,,\r\n");
        assert_eq!(to_csv(&[credential("a;b;=1+1")]), b"\"a;b;'=1+1\",,,\r\n");
    }

    proptest! {
        #[test]
        fn no_formula_begins_behind_a_semicolon(client in "[a;;;=+@＝'\" -]{1,8}") {
            let line = to_csv(&[Credential { client_id: client, ..Credential::default() }]);
            for cell in String::from_utf8(line).unwrap().split(';').skip(1) {
                prop_assert!(!cell.trim_start_matches([' ', '"']).starts_with(FORMULA), "{cell}");
            }
        }

        #[test]
        fn a_client_id_comes_back(clients in prop::collection::btree_set("[ -~äＺ＝'=+@;,\"-]{1,6}|[a;=' ]{1,6}", 1..5), torn in 0_usize..9) {
            let credential = |client: &String| Credential { client_id: client.clone(), ..Credential::default() };
            let credentials: Vec<_> = clients.iter().map(credential).collect();
            let file = [header(false), to_csv(&credentials)].concat();
            let all: Vec<String> = clients.into_iter().collect();
            if !all.iter().any(|client| is_rounded(client)) {
                let read = read_clients(&file).unwrap();
                prop_assert_eq!(&read.into_iter().map(|row| row.client).collect::<Vec<_>>(), &all);
            }
            prop_assert_eq!(written(&file), (all.clone(), file.len()));
            let cut = &file[..file.len() - torn.min(5)];
            let (kept, length) = written(cut);
            prop_assert_eq!(&kept, &all[..all.len() - usize::from(torn > 0)]);
            prop_assert!(length <= cut.len() && file[..length].ends_with(b"\r\n"));
        }
    }
}
