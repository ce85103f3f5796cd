//! Keeps outsiders' text from breaking a line of the log or acting on a terminal. All log lines are escaped here,
//! including lines from libraries, so callers need not escape anything.

use std::{fmt, io};

use rookery_base::plain::{plain, plain_json};
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::FormatFields;
use tracing_subscriber::fmt::format::{DefaultFields, Writer};

/// Formats the message and the fields of a line of text. The rest of the line may have colours.
pub(super) struct TextFields;

impl<'line> FormatFields<'line> for TextFields {
    fn format_fields<R: RecordFields>(&self, mut line: Writer<'line>, fields: R) -> fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        line.write_str(&plain(&text))
    }
}

/// Takes whole lines of JSON.
pub(super) struct JsonLines<W>(pub(super) W);

impl<W: io::Write> io::Write for JsonLines<W> {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.0.write_all(plain_json(&String::from_utf8_lossy(line)).as_bytes()).map(|()| line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}
