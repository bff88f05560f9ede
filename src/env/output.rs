//! Text for somebody outside who may stop reading: a terminal, a pipe, a disk.
//!
//! ```text
//! who writes --lines--> buffer of QUEUE_BYTES --one thread--> stderr, stdout or a file
//!                         \ full, or not taken: the lines are dropped, counted, and their number is said when lines are taken again
//! ```
//!
//! Whoever writes never waits and never fails, whatever becomes of the reader.

use std::io::{self, Write};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use super::RotatedFile;

/// Text that may wait to be written.
const QUEUE_BYTES: usize = 1024 * 1024;

/// Written at a time, so that it shows whether somebody reads.
const PIECE_BYTES: usize = 64 * 1024;

/// Pause when the other side takes nothing and does not let its writer wait.
const PAUSE: Duration = Duration::from_millis(20);

/// A file is flushed this often while nothing is written, so that it notices when it was deleted.
const FILE_PERIOD: Duration = Duration::from_secs(1);

/// Says in one line how many are missing.
pub type Missing = fn(u64) -> String;

/// A way out. Clones write to the same; its thread ends when all are gone and everything is written.
#[derive(Clone)]
pub struct Output {
    queue: Arc<Queue>,
    _open: Arc<Open>,
}

#[derive(Default)]
struct Queue {
    waiting: Mutex<Waiting>,
    /// Told when there is something to write.
    arrived: Condvar,
    /// Told when all that was taken has been written, or given up.
    written: Condvar,
    /// Grows with every piece that the other side took.
    pieces: AtomicU64,
}

#[derive(Default)]
struct Waiting {
    text: Vec<u8>,
    /// Lines that had no room.
    dropped: u64,
    is_writing: bool,
    is_closed: bool,
}

/// Closes the queue when the last clone is dropped.
struct Open(Arc<Queue>);

impl Drop for Open {
    fn drop(&mut self) {
        self.0.waiting().is_closed = true;
        self.0.arrived.notify_one();
    }
}

impl Output {
    /// Starts the thread that writes to `target`.
    ///
    /// # Errors
    /// The kernel's, when there is no thread to be had.
    pub fn start(name: &str, target: impl Write + Send + 'static, missing: Missing) -> io::Result<Output> {
        Output::spawn(name, target, missing, None)
    }

    /// As [`Output::start`], for a file.
    ///
    /// # Errors
    /// As there.
    pub fn start_file(name: &str, file: RotatedFile, missing: Missing) -> io::Result<Output> {
        Output::spawn(name, file, missing, Some(FILE_PERIOD))
    }

    fn spawn(
        name: &str,
        target: impl Write + Send + 'static,
        missing: Missing,
        period: Option<Duration>,
    ) -> io::Result<Output> {
        let queue = Arc::new(Queue::default());
        let writer = Writer { queue: Arc::clone(&queue), target, missing, period, is_torn: false };
        thread::Builder::new().name(name.to_owned()).spawn(move || writer.run())?;
        Ok(Output { _open: Arc::new(Open(Arc::clone(&queue))), queue })
    }

    /// Leaves whole lines to be written; they are dropped when too much waits already.
    pub fn write(&self, lines: &[u8]) {
        let mut waiting = self.queue.waiting();
        if waiting.text.len() + lines.len() > QUEUE_BYTES {
            waiting.dropped += count(lines);
            return;
        }
        waiting.text.extend_from_slice(lines);
        let sleeps = !waiting.is_writing;
        drop(waiting);
        if sleeps {
            self.queue.arrived.notify_one();
        }
    }

    /// Waits until everything is written, but no longer than `patience` while nothing is taken.
    pub fn flush(&self, patience: Duration) {
        let mut waiting = self.queue.waiting();
        while waiting.is_writing || waiting.is_something() {
            let before = self.queue.pieces.load(Ordering::Relaxed);
            let (after, waited) =
                self.queue.written.wait_timeout(waiting, patience).unwrap_or_else(PoisonError::into_inner);
            if waited.timed_out() && self.queue.pieces.load(Ordering::Relaxed) == before {
                return;
            }
            waiting = after;
        }
    }
}

impl Queue {
    fn waiting(&self) -> MutexGuard<'_, Waiting> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Waiting {
    fn is_something(&self) -> bool {
        !self.text.is_empty() || self.dropped > 0
    }
}

/// Whole lines, as far as they are no longer than a piece.
fn piece(text: &[u8]) -> &[u8] {
    let Some(piece) = text.get(..PIECE_BYTES) else { return text };
    let end = piece.iter().rposition(|byte| *byte == b'\n');
    &piece[..end.map_or(PIECE_BYTES, |end| end + 1)]
}

fn count(lines: &[u8]) -> u64 {
    lines.iter().filter(|byte| **byte == b'\n').count() as u64
}

/// The thread's part.
struct Writer<T> {
    queue: Arc<Queue>,
    target: T,
    missing: Missing,
    /// How long it waits for text before it goes on without.
    period: Option<Duration>,
    /// The target has taken the beginning of a line only.
    is_torn: bool,
}

impl<T: Write> Writer<T> {
    fn run(mut self) {
        let (mut text, mut lost) = (Vec::new(), 0);
        while let Some(dropped) = self.take(&mut text) {
            lost += self.write(&text) + dropped;
            if lost > 0 && self.write((self.missing)(lost).as_bytes()) == 0 {
                lost = 0;
            }
            text.clear();
            self.queue.waiting().is_writing = false;
            self.queue.written.notify_all();
        }
    }

    /// Waits for text and takes all there is, with the number of lines that were dropped behind it; none when nobody writes any more.
    fn take(&self, text: &mut Vec<u8>) -> Option<u64> {
        let mut waiting = self.queue.waiting();
        while !waiting.is_something() {
            if waiting.is_closed {
                return None;
            }
            if let Some(period) = self.period {
                (waiting, _) = self.queue.arrived.wait_timeout(waiting, period).unwrap_or_else(PoisonError::into_inner);
                break;
            }
            waiting = self.queue.arrived.wait(waiting).unwrap_or_else(PoisonError::into_inner);
        }
        std::mem::swap(&mut waiting.text, text);
        waiting.is_writing = true;
        Some(std::mem::take(&mut waiting.dropped))
    }

    /// Returns how many lines were not taken.
    fn write(&mut self, text: &[u8]) -> u64 {
        let mut left = text;
        // No line is to go into a file that was deleted meanwhile.
        let _unflushed = self.target.flush();
        if self.is_torn && self.write_some(b"\n").is_ok() {
            self.is_torn = false;
        }
        while !left.is_empty() {
            match self.write_some(piece(left)) {
                Ok(written) => {
                    self.queue.pieces.fetch_add(1, Ordering::Relaxed);
                    self.is_torn = left[..written].last() != Some(&b'\n');
                    left = &left[written..];
                }
                Err(_) => return count(left),
            }
        }
        // What a buffer of the library still holds; there is none in front of stderr.
        let _unflushed = self.target.flush();
        0
    }

    fn write_some(&mut self, text: &[u8]) -> io::Result<usize> {
        loop {
            match self.target.write(text) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(written) => return Ok(written),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                // A pipe that somebody else has made non-blocking.
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => thread::sleep(PAUSE),
                Err(error) => return Err(error),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

    use super::*;

    /// Never a measure of speed.
    const PATIENCE: Duration = Duration::from_secs(60);

    /// Takes a piece when the test wants it to, and says what it got.
    struct Reader {
        may: Receiver<io::Result<()>>,
        got: SyncSender<String>,
    }

    impl Write for Reader {
        fn write(&mut self, text: &[u8]) -> io::Result<usize> {
            self.may.recv().unwrap_or_else(|_| Err(io::ErrorKind::BrokenPipe.into()))?;
            self.got.send(String::from_utf8_lossy(text).into_owned()).unwrap();
            Ok(text.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    fn start() -> (Output, SyncSender<io::Result<()>>, Receiver<String>) {
        let ((let_it, may), (got, gets)) = (sync_channel(100), sync_channel(100));
        let missing = |lines| format!("{lines} missing\n");
        (Output::start("test", Reader { may, got }, missing).unwrap(), let_it, gets)
    }

    #[test]
    fn who_writes_never_waits_and_hears_later_what_is_missing() {
        let (output, let_it, gets) = start();
        let line = [vec![b'x'; 99], vec![b'\n']].concat();
        let all = 3 * QUEUE_BYTES / line.len();
        (0..all).for_each(|_| output.write(&line));
        output.flush(Duration::from_millis(1));
        let mut lines = 0;
        let missing = loop {
            let_it.send(Ok(())).unwrap();
            let text = gets.recv_timeout(PATIENCE).unwrap();
            match text.strip_suffix(" missing\n") {
                Some(missing) => break missing.parse::<usize>().unwrap(),
                None => lines += text.bytes().filter(|byte| *byte == b'\n').count(),
            }
        };
        assert!(missing >= all / 3, "{missing} of {all} had no room");
        assert_eq!(lines + missing, all);
    }

    #[test]
    fn lines_that_nobody_takes_are_counted_until_somebody_does() {
        let (output, let_it, gets) = start();
        for _ in 0..3 {
            // The lines, and the word that they are missing.
            (0..2).for_each(|_| let_it.send(Err(io::ErrorKind::StorageFull.into())).unwrap());
            output.write(b"one\ntwo\n");
            output.flush(PATIENCE);
        }
        (0..2).for_each(|_| let_it.send(Ok(())).unwrap());
        output.write(b"three\n");
        assert_eq!(gets.recv_timeout(PATIENCE).unwrap(), "three\n");
        assert_eq!(gets.recv_timeout(PATIENCE).unwrap(), "6 missing\n");
    }

    #[test]
    fn what_was_written_before_the_end_comes_out() {
        let (output, let_it, gets) = start();
        output.write(b"last words\n");
        drop(output);
        let_it.send(Ok(())).unwrap();
        assert_eq!(gets.recv_timeout(PATIENCE).unwrap(), "last words\n");
        assert!(gets.recv_timeout(PATIENCE).is_err(), "the thread has ended");
    }
}
