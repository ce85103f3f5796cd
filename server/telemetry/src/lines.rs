//! Lines of the log on their way to standard error.
//!
//! Standard error may be a file on a full or hanging disk, or a pipe that nobody reads. Threads that serve clients must
//! not wait for it. They put their lines into a queue, and a separate thread writes them. Lines that cannot be queued
//! or written are counted. As soon as the log can be written again, it says how many are missing.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

/// Most bytes that wait to be written: some seconds of a busy log. Further lines are lost.
const MOST_WAITING: usize = 1 << 20;
/// Pause before a line is written again to a non-blocking pipe that is full.
const FULL_PIPE: Duration = Duration::from_millis(10);

/// The queue of lines, and counts of lost ones.
#[derive(Debug)]
pub(super) struct Lines {
    queue: Mutex<Queue>,
    /// Notified of new lines, and when all lines are written.
    news: Condvar,
    /// Lines that could not be written to standard error.
    refused: AtomicU64,
    /// Lines that did not fit into the queue.
    dropped: AtomicU64,
}

#[derive(Debug)]
struct Queue {
    lines: VecDeque<Vec<u8>>,
    bytes: usize,
    /// A line has left the queue and is not completely written yet.
    writing: bool,
}

impl Lines {
    pub(super) const fn new() -> Self {
        let queue = Queue { lines: VecDeque::new(), bytes: 0, writing: false };
        Self { queue: Mutex::new(queue), news: Condvar::new(), refused: AtomicU64::new(0), dropped: AtomicU64::new(0) }
    }

    /// Lost lines, by reason.
    pub(super) fn lost(&self) -> [(&'static str, u64); 2] {
        [("refused", &self.refused), ("queue_full", &self.dropped)].map(|(why, n)| (why, n.load(Ordering::Relaxed)))
    }

    fn push(&self, line: &[u8]) {
        let mut queue = self.queue.lock();
        if queue.bytes + line.len() > MOST_WAITING {
            self.dropped.fetch_add(1, Ordering::Relaxed);
            return;
        }
        queue.bytes += line.len();
        queue.lines.push_back(line.to_vec());
        drop(queue);
        self.news.notify_all();
    }

    fn next(&self) -> Vec<u8> {
        let mut queue = self.queue.lock();
        queue.writing = false;
        loop {
            if let Some(line) = queue.lines.pop_front() {
                queue.bytes -= line.len();
                queue.writing = true;
                return line;
            }
            self.news.notify_all();
            self.news.wait(&mut queue);
        }
    }

    /// Waits until every line is written, but at most `most`.
    pub(super) fn flush(&self, most: Duration) {
        let mut queue = self.queue.lock();
        let done = |queue: &mut Queue| queue.lines.is_empty() && !queue.writing;
        self.news.wait_while_for(&mut queue, |queue| !done(queue), most);
    }

    /// Writes lines and never returns. After lost lines, calls `missing` once a line could be written again, with the
    /// number of lost lines and the last error.
    pub(super) fn write_to(&self, mut out: impl Write, missing: impl Fn(u64, &str)) {
        let (mut told, mut why, mut torn) = (0, String::new(), false);
        loop {
            let line = self.next();
            // Only a part of the last line was written, so the next one must begin on a new line.
            let start: &[u8] = if torn { b"\n" } else { b"" };
            match put(&mut out, &[start, &line].concat()) {
                Ok(()) => torn = false,
                Err((error, written)) => {
                    torn |= written > 0;
                    why = error.to_string();
                    self.refused.fetch_add(1, Ordering::Relaxed);
                    continue;
                }
            }
            let lost: u64 = self.lost().iter().map(|(_, n)| n).sum();
            if lost > told {
                missing(lost - told, if why.is_empty() { "writing takes too long" } else { &why });
                (told, why) = (lost, String::new());
            }
        }
    }
}

/// Writes a line. An error comes with the number of bytes that were written before it.
fn put(out: &mut impl Write, line: &[u8]) -> Result<(), (io::Error, usize)> {
    let mut written = 0;
    while written < line.len() {
        match out.write(&line[written..]) {
            Ok(0) => return Err((io::ErrorKind::WriteZero.into(), written)),
            Ok(n) => written += n,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => std::thread::sleep(FULL_PIPE),
            Err(error) => return Err((error, written)),
        }
    }
    Ok(())
}

/// The log's formatter writes to this, one whole line at a time.
impl Write for &Lines {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.push(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

    use super::*;

    /// Answers each write as the test says: with the number of accepted bytes, or an error.
    struct Out {
        answers: Receiver<io::Result<usize>>,
        written: SyncSender<Vec<u8>>,
    }

    impl Write for Out {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            // Without an answer, the test is over.
            let most = self.answers.recv().unwrap_or(Ok(usize::MAX))?.min(bytes.len());
            let _ = self.written.send(bytes[..most].to_vec());
            Ok(most)
        }
        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    fn start() -> (Arc<Lines>, SyncSender<io::Result<usize>>, Receiver<Vec<u8>>) {
        let (answer, answers) = sync_channel(4096);
        let (written, log) = sync_channel(4096);
        let lines = Arc::new(Lines::new());
        let (of_thread, of_missing) = (lines.clone(), lines.clone());
        let missing = move |lost: u64, why: &str| {
            let _ = (&*of_missing).write_all(format!("{lost} lost: {why}\n").as_bytes());
        };
        std::thread::spawn(move || of_thread.write_to(Out { answers, written }, missing));
        (lines, answer, log)
    }

    #[test]
    fn lines_that_a_full_disk_refuses_are_counted_and_reported() {
        let (lines, answer, log) = start();
        (&*lines).write_all(b"one\n").unwrap();
        (&*lines).write_all(b"two\n").unwrap();
        (&*lines).write_all(b"three\n").unwrap();
        let full = || Err(io::ErrorKind::StorageFull.into());
        for said in [full(), Ok(2), full(), Ok(99), Ok(99)] {
            answer.send(said).unwrap();
        }
        let text: Vec<u8> = (0..3).flat_map(|_| log.recv().unwrap()).collect();
        assert_eq!(String::from_utf8(text).unwrap(), "tw\nthree\n2 lost: no storage space\n");
        assert_eq!(lines.lost(), [("refused", 2), ("queue_full", 0)]);
    }

    #[test]
    fn a_log_that_hangs_blocks_nobody() {
        let (lines, answer, log) = start();
        let line = [b'x'; 1000];
        for _ in 0..2000 {
            (&*lines).write_all(&line).unwrap();
        }
        let [_, (_, dropped)] = lines.lost();
        assert!((900..1000).contains(&dropped), "{dropped}");
        drop(answer);
        let last = log.iter().find(|written| written != &line).unwrap();
        assert_eq!(String::from_utf8(last).unwrap(), format!("{dropped} lost: writing takes too long\n"));
    }
}
