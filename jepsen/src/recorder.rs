//! Writes and reads histories: one entry in JSON on each line.

use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Write};
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use anyhow::{Context, Result, bail};
use parking_lot::Mutex;
use rookery_check::history::{Entry, Event, Time};

/// The name of the history in a run's folder.
pub const HISTORY: &str = "history.jsonl";

#[expect(clippy::disallowed_methods, reason = "the suite runs in real time, and reads the clock only here")]
pub fn now() -> Instant {
    Instant::now()
}

struct Inner {
    entries: Vec<Entry>,
    file: BufWriter<File>,
    error: Option<io::Error>,
    last_number: u64,
}

/// The history of a run. Entries are written to the file as they come, so a killed run loses only the last few.
#[derive(Clone)]
pub struct Recorder {
    began: Instant,
    inner: Arc<Mutex<Inner>>,
}

impl Recorder {
    pub fn create(path: &Path) -> Result<Self> {
        let file = File::create(path).with_context(|| format!("cannot create {}", path.display()))?;
        let inner = Inner { entries: Vec::new(), file: BufWriter::new(file), error: None, last_number: 0 };
        Ok(Self { began: now(), inner: Arc::new(Mutex::new(inner)) })
    }

    pub fn time(&self) -> Time {
        self.began.elapsed().as_micros() as Time
    }

    pub fn record(&self, event: Event) {
        let inner = &mut *self.inner.lock();
        let entry = Entry { at: self.time(), event };
        let written = serde_json::to_writer(&mut inner.file, &entry).map_err(io::Error::from);
        if let Err(error) = written.and_then(|()| inner.file.write_all(b"\n")) {
            inner.error.get_or_insert(error);
        }
        inner.entries.push(entry);
    }

    /// A new number for a connection, message, call or fault.
    pub fn number(&self) -> u64 {
        let mut inner = self.inner.lock();
        inner.last_number += 1;
        inner.last_number
    }

    /// Shows `look` the history as it would be if it ended here with [`Event::Drained`].
    pub fn as_if_drained<T>(&self, look: impl FnOnce(&[Entry]) -> T) -> T {
        let entries = &mut self.inner.lock().entries;
        entries.push(Entry { at: self.time(), event: Event::Drained });
        let seen = look(entries);
        entries.pop();
        seen
    }

    /// Ends the history, and returns it.
    pub fn finish(&self) -> Result<Vec<Entry>> {
        let mut inner = self.inner.lock();
        inner.error.take().map_or_else(|| inner.file.flush(), Err).context("cannot write the history")?;
        Ok(std::mem::take(&mut inner.entries))
    }
}

/// Reads a stored history. A run that was killed leaves half a line at the end, which is ignored.
pub fn read(path: &Path) -> Result<Vec<Entry>> {
    let mut file = BufReader::new(File::open(path).with_context(|| format!("cannot open {}", path.display()))?);
    let (mut entries, mut line) = (Vec::new(), Vec::new());
    for number in 1.. {
        line.clear();
        if file.read_until(b'\n', &mut line).with_context(|| format!("cannot read {}", path.display()))? == 0 {
            break;
        }
        let text = line.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&line).trim_ascii();
        match serde_json::from_slice::<Entry>(text) {
            _ if text.is_empty() => {}
            Ok(entry) if entries.last().is_some_and(|last: &Entry| last.at > entry.at) => {
                bail!("line {number} of {} has an earlier time than the line before it", path.display())
            }
            Ok(entry) => entries.push(entry),
            Err(error) if error.is_eof() && !line.ends_with(b"\n") => break,
            Err(error) => bail!("line {number} of {} is not an entry of a history: {error}", path.display()),
        }
    }
    if !matches!(entries.first(), Some(Entry { event: Event::Begin(_), .. })) {
        bail!("{} is not a history: it does not begin with the entry `begin`", path.display());
    }
    Ok(entries)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_history_is_read_back_even_if_its_last_line_is_cut() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join(HISTORY);
        let recorder = Recorder::create(&path).unwrap();
        recorder.record(Event::Begin(Box::default()));
        recorder.record(Event::Panicked { node: 1, line: "a \"line\"\nwith <b>".into() });
        let entries = recorder.finish().unwrap();
        assert_eq!(read(&path).unwrap(), entries);

        let text = std::fs::read_to_string(&path).unwrap();
        let read_as = |text: String| std::fs::write(&path, text).map(|()| read(&path)).unwrap();
        assert_eq!(read_as(format!("\u{feff}{}\n", text.replace('\n', "\r\n"))).unwrap(), entries);
        assert_eq!(read_as(text[..text.len() - 9].to_owned()).unwrap(), entries[..1]);
        assert!(read_as(text.replace("panicked", "what")).unwrap_err().to_string().starts_with("line 2 of "));
        assert!(read_as(String::new()).unwrap_err().to_string().contains("is not a history"));
    }
}
