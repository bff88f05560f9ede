//! Non-blocking text output to a terminal, pipe or file that may stall.
//!
//! ```text
//! callers --lines--> buffer of QUEUE_BYTES --writer thread--> stderr, stdout or a file
//!                      \ buffer full or write failed: lines are dropped, and their count is reported later
//! ```
//!
//! Writing never blocks and never fails, even if the process that reads the output stalls or exits.

use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

use super::RotatedFile;

/// Maximum number of bytes that may wait to be written.
const QUEUE_BYTES: usize = 1024 * 1024;

/// Maximum size of one write. Writing in chunks lets `flush` tell a slow reader from a stalled one.
const CHUNK_BYTES: usize = 64 * 1024;

/// Delay before retrying a write that failed with `WouldBlock`.
const WOULD_BLOCK_DELAY: Duration = Duration::from_millis(20);

/// The interval at which an idle `RotatedFile` is flushed. A flush makes it check whether its file was deleted.
const FILE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Formats the line that reports how many lines were dropped.
pub type DropNotice = fn(u64) -> String;

/// A handle to an output. Clones share the writer thread, which exits when all handles are dropped and everything is
/// written.
#[derive(Clone)]
pub struct Output {
    queue: Arc<Queue>,
    _close_on_drop: Arc<CloseOnDrop>,
}

#[derive(Default)]
struct Queue {
    pending: Mutex<PendingText>,
    /// Notified when there is text to write.
    text_arrived: Condvar,
    /// Notified when the writer thread has written or discarded the text it took.
    written: Condvar,
    /// Number of chunks that the target has accepted.
    chunks_written: AtomicU64,
}

#[derive(Default)]
struct PendingText {
    text: Vec<u8>,
    /// Number of lines dropped because the buffer was full.
    dropped: u64,
    /// Whether the writer thread is still writing the text that it last took from this buffer.
    is_writing: bool,
    /// Whether all `Output` handles have been dropped.
    is_closed: bool,
}

/// Closes the queue when the last clone of the `Output` is dropped.
struct CloseOnDrop(Arc<Queue>);

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        self.0.pending.lock().is_closed = true;
        self.0.text_arrived.notify_one();
    }
}

impl Output {
    /// Starts the thread that writes to `target`.
    ///
    /// # Errors
    /// The thread cannot be spawned.
    pub fn start(name: &str, target: impl Write + Send + 'static, drop_notice: DropNotice) -> io::Result<Output> {
        Output::spawn(name, target, drop_notice, None)
    }

    /// Like [`Output::start`], for a rotated file.
    ///
    /// # Errors
    /// The thread cannot be spawned.
    pub fn start_file(name: &str, file: RotatedFile, drop_notice: DropNotice) -> io::Result<Output> {
        Output::spawn(name, file, drop_notice, Some(FILE_CHECK_INTERVAL))
    }

    fn spawn(
        name: &str,
        target: impl Write + Send + 'static,
        drop_notice: DropNotice,
        flush_interval: Option<Duration>,
    ) -> io::Result<Output> {
        let queue = Arc::new(Queue::default());
        let writer = Writer { queue: Arc::clone(&queue), target, drop_notice, flush_interval, is_mid_line: false };
        thread::Builder::new().name(name.to_owned()).spawn(move || writer.run())?;
        Ok(Output { _close_on_drop: Arc::new(CloseOnDrop(Arc::clone(&queue))), queue })
    }

    /// Queues complete lines for writing, or drops them if the buffer is full.
    pub fn write(&self, lines: &[u8]) {
        let mut pending = self.queue.pending.lock();
        if pending.text.len() + lines.len() > QUEUE_BYTES {
            pending.dropped += count_lines(lines);
            return;
        }
        pending.text.extend_from_slice(lines);
        let is_idle = !pending.is_writing;
        drop(pending);
        if is_idle {
            self.queue.text_arrived.notify_one();
        }
    }

    /// Waits until everything is written. Gives up if the target accepts nothing for `timeout`.
    pub fn flush(&self, timeout: Duration) {
        let mut pending = self.queue.pending.lock();
        while pending.is_writing || pending.has_output() {
            let chunks_before = self.queue.chunks_written.load(Ordering::Relaxed);
            let wait_result = self.queue.written.wait_for(&mut pending, timeout);
            if wait_result.timed_out() && self.queue.chunks_written.load(Ordering::Relaxed) == chunks_before {
                return;
            }
        }
    }
}

impl PendingText {
    fn has_output(&self) -> bool {
        !self.text.is_empty() || self.dropped > 0
    }
}

/// Returns the next chunk to write, which ends at a line break unless one line is longer than a chunk.
fn next_chunk(text: &[u8]) -> &[u8] {
    let Some(chunk) = text.get(..CHUNK_BYTES) else { return text };
    let end = chunk.iter().rposition(|byte| *byte == b'\n');
    &chunk[..end.map_or(CHUNK_BYTES, |end| end + 1)]
}

fn count_lines(lines: &[u8]) -> u64 {
    lines.iter().filter(|byte| **byte == b'\n').count() as u64
}

/// The state of the writer thread.
struct Writer<T> {
    queue: Arc<Queue>,
    target: T,
    drop_notice: DropNotice,
    /// If set, the thread wakes at this interval to flush the target even without new text.
    flush_interval: Option<Duration>,
    /// Whether the target has accepted only part of the last line.
    is_mid_line: bool,
}

impl<T: Write> Writer<T> {
    fn run(mut self) {
        let (mut text, mut unreported_drops) = (Vec::new(), 0);
        while let Some(dropped) = self.wait_for_text(&mut text) {
            unreported_drops += self.write_and_count_failed_lines(&text) + dropped;
            if unreported_drops > 0
                && self.write_and_count_failed_lines((self.drop_notice)(unreported_drops).as_bytes()) == 0
            {
                unreported_drops = 0;
            }
            text.clear();
            self.queue.pending.lock().is_writing = false;
            self.queue.written.notify_all();
        }
    }

    /// Waits for text and moves all of it into `text`. Returns the number of lines dropped since the previous call, or
    /// `None` once the output is closed and nothing is left to write. If `flush_interval` passes first, `text` stays
    /// empty.
    fn wait_for_text(&self, text: &mut Vec<u8>) -> Option<u64> {
        let mut pending = self.queue.pending.lock();
        while !pending.has_output() {
            if pending.is_closed {
                return None;
            }
            if let Some(flush_interval) = self.flush_interval {
                self.queue.text_arrived.wait_for(&mut pending, flush_interval);
                break;
            }
            self.queue.text_arrived.wait(&mut pending);
        }
        std::mem::swap(&mut pending.text, text);
        pending.is_writing = true;
        Some(std::mem::take(&mut pending.dropped))
    }

    /// Writes `text` and returns the number of lines that could not be written.
    fn write_and_count_failed_lines(&mut self, text: &[u8]) -> u64 {
        let mut remaining = text;
        // Flushing makes a rotated file notice that it was deleted, so that no line goes into the deleted file.
        let _flush_result = self.target.flush();
        // End the line that an earlier failed write left incomplete, so that the new text starts on its own line.
        if self.is_mid_line && self.write_some(b"\n").is_ok() {
            self.is_mid_line = false;
        }
        while !remaining.is_empty() {
            match self.write_some(next_chunk(remaining)) {
                Ok(written) => {
                    self.queue.chunks_written.fetch_add(1, Ordering::Relaxed);
                    self.is_mid_line = remaining[..written].last() != Some(&b'\n');
                    remaining = &remaining[written..];
                }
                Err(_) => return count_lines(remaining),
            }
        }
        // Flush any buffer in the standard library. Stderr has none.
        let _flush_result = self.target.flush();
        0
    }

    fn write_some(&mut self, text: &[u8]) -> io::Result<usize> {
        loop {
            match self.target.write(text) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(written) => return Ok(written),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                // Another process has made the pipe non-blocking.
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => thread::sleep(WOULD_BLOCK_DELAY),
                Err(error) => return Err(error),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

    use super::*;

    /// A generous timeout that only keeps a broken test from hanging.
    const TEST_TIMEOUT: Duration = Duration::from_secs(60);

    /// A target that accepts one write per permit from the test, and reports what it received.
    struct GatedTarget {
        permits: Receiver<io::Result<()>>,
        received: SyncSender<String>,
    }

    impl Write for GatedTarget {
        fn write(&mut self, text: &[u8]) -> io::Result<usize> {
            self.permits.recv().unwrap_or_else(|_| Err(io::ErrorKind::BrokenPipe.into()))?;
            self.received.send(String::from_utf8_lossy(text).into_owned()).unwrap();
            Ok(text.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    /// Returns an output to a `GatedTarget`, the sender of its permits, and the receiver of the text that it accepts.
    fn start_gated_output() -> (Output, SyncSender<io::Result<()>>, Receiver<String>) {
        let ((allow_write, permits), (received, written)) = (sync_channel(100), sync_channel(100));
        let drop_notice = |lines| format!("{lines} missing\n");
        (Output::start("test", GatedTarget { permits, received }, drop_notice).unwrap(), allow_write, written)
    }

    #[test]
    fn writes_never_block_and_dropped_lines_are_reported() {
        let (output, allow_write, written) = start_gated_output();
        let line = [vec![b'x'; 99], vec![b'\n']].concat();
        let total_lines = 3 * QUEUE_BYTES / line.len();
        (0..total_lines).for_each(|_| output.write(&line));
        output.flush(Duration::from_millis(1));
        let (mut lines, mut dropped) = (0, 0);
        // There are two notices if the queue overflowed both before and after the writer took its first batch.
        while lines + dropped < total_lines {
            allow_write.send(Ok(())).unwrap();
            let text = written.recv_timeout(TEST_TIMEOUT).unwrap();
            match text.strip_suffix(" missing\n") {
                Some(count) => dropped += count.parse::<usize>().unwrap(),
                None => lines += text.bytes().filter(|byte| *byte == b'\n').count(),
            }
        }
        assert!(dropped >= total_lines / 3, "{dropped} of {total_lines} lines were dropped");
        assert_eq!(lines + dropped, total_lines);
    }

    #[test]
    fn failed_lines_are_counted_until_a_write_succeeds() {
        let (output, allow_write, written) = start_gated_output();
        for _ in 0..3 {
            // Fail two writes: the lines, and the notice that they were dropped.
            (0..2).for_each(|_| allow_write.send(Err(io::ErrorKind::StorageFull.into())).unwrap());
            output.write(b"one\ntwo\n");
            output.flush(TEST_TIMEOUT);
        }
        (0..2).for_each(|_| allow_write.send(Ok(())).unwrap());
        output.write(b"three\n");
        assert_eq!(written.recv_timeout(TEST_TIMEOUT).unwrap(), "three\n");
        assert_eq!(written.recv_timeout(TEST_TIMEOUT).unwrap(), "6 missing\n");
    }

    #[test]
    fn pending_lines_are_written_after_drop() {
        let (output, allow_write, written) = start_gated_output();
        output.write(b"last words\n");
        drop(output);
        allow_write.send(Ok(())).unwrap();
        assert_eq!(written.recv_timeout(TEST_TIMEOUT).unwrap(), "last words\n");
        assert!(written.recv_timeout(TEST_TIMEOUT).is_err(), "the thread has ended");
    }
}
