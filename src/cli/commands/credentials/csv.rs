//! CSV files with client IDs and credentials, as people and spreadsheets save them.
//!
//! A spreadsheet takes a cell that begins with `=` for a formula, but not if an apostrophe stands before it. We write
//! that apostrophe before such client IDs. Some spreadsheets split lines at semicolons, even between quotes, so we also
//! write it behind a semicolon that a formula follows. When we read a file, we remove these apostrophes.

use std::collections::HashMap;

use csv::{ReaderBuilder, Terminator, WriterBuilder};
use encoding_rs::UTF_8;
use rookery_proto::admin::Credential;

use crate::cli::table::{Table, is_rounded};

/// The columns of a file with credentials.
const HEADER: [&str; 4] = ["client_id", "password", "jti", "expires_on"];
/// The name of the column with client IDs, as [`Table`] compares it.
const CLIENT_ID: &[&str] = &["clientid"];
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

/// Reads the client IDs of a file, each only once. If the file has several columns, a header names them.
///
/// # Errors
/// What is wrong, and in which line.
pub fn read_clients(bytes: &[u8]) -> Result<Vec<Row>, String> {
    let table = Table::read(bytes, CLIENT_ID)?;
    let (at, mut rows, mut seen) = (table.column(CLIENT_ID), Vec::new(), HashMap::new());
    for (line, record) in table.rows {
        if at.is_none() && record.iter().skip(1).any(|cell| !cell.trim().is_empty()) {
            return Err(format!(
                "line {line}: there are several columns, so the first line must name the one with the client IDs `client_id`"
            ));
        }
        let client = plain(record.get(at.unwrap_or(0)).unwrap_or_default());
        check(&client).map_err(|why| format!("line {line}: {why}"))?;
        if let Some(first) = seen.insert(client.clone(), line) {
            return Err(format!("line {line}: client ID {client:?} is in line {first} already"));
        }
        rows.push(Row { line, client });
    }
    if rows.is_empty() { Err("it has no client IDs".to_owned()) } else { Ok(rows) }
}

/// Whether a file with client IDs has a column for passwords.
pub fn has_passwords(bytes: &[u8]) -> bool {
    Table::read(bytes, CLIENT_ID).is_ok_and(|table| table.column(&["password"]).is_some())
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
        let cases: [Case<'_>; 14] = [
            (b"Devices of hall 2\nclient_id\ndev-1\n", &[(3, "dev-1")]),
            (b"Hall 2, east\n\nx;client_id\n1;dev-1\n", &[(4, "dev-1")]),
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
