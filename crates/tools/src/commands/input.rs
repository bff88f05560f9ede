//! The lines that a command reads from stdin. They are not decoded, because they may be the bodies of messages.

use std::io::{self, BufRead, Read};
use std::thread;

use mqcontainer_env::{MARK_BYTES_MAX, split_utf8_mark};
use tokio::sync::mpsc;

use super::Error;

/// A non-empty line of stdin, without its line ending.
pub(super) struct StdinLine {
    /// Counted from 1, including empty lines.
    pub number: u64,
    pub text: Vec<u8>,
}

/// Returns the lines of stdin, up to the first error. A thread reads them, so that the caller can stop waiting.
pub(super) fn stdin_lines(line_bytes_max: usize) -> Result<mpsc::Receiver<Result<StdinLine, Error>>, Error> {
    let (sender, receiver) = mpsc::channel(1);
    let mut reader = LineReader { line_bytes_max, number: 0 };
    let read_all = move || {
        while let Some(line) = reader.read().transpose() {
            let has_failed = line.is_err();
            if sender.blocking_send(line).is_err() || has_failed {
                return;
            }
        }
    };
    let thread = thread::Builder::new().name("stdin".to_owned()).spawn(read_all);
    thread.map(|_| receiver).map_err(|error| Error::Failed(format!("cannot read stdin: {error}")))
}

struct LineReader {
    line_bytes_max: usize,
    /// The number of the line that was read last.
    number: u64,
}

impl LineReader {
    /// Returns the next line, or `None` at the end of the input.
    fn read(&mut self) -> Result<Option<StdinLine>, Error> {
        let failed = |reason: &str| Error::Failed(format!("cannot read stdin: {reason}"));
        loop {
            let mut line = Vec::new();
            let limit = self.line_bytes_max + MARK_BYTES_MAX + "\r\n".len();
            let read = io::stdin().lock().take(limit as u64).read_until(b'\n', &mut line);
            if read.map_err(|error| failed(&error.to_string()))? == 0 {
                return Ok(None);
            }
            self.number += 1;
            if self.number == 1 {
                match split_utf8_mark(&line) {
                    Some((_, rest)) => line = rest.to_vec(),
                    // A binary body may begin like UTF-16, but there even a line break has a zero byte.
                    None if line.contains(&0) => return Err(failed("line 1 is in UTF-16; convert the text to UTF-8")),
                    None => {}
                }
            }
            if line.pop_if(|last| *last == b'\n').is_some() {
                line.pop_if(|last| *last == b'\r');
            }
            if line.len() > self.line_bytes_max {
                return Err(failed(&format!("line {} is larger than {} MiB", self.number, self.line_bytes_max >> 20)));
            }
            if !line.is_empty() {
                return Ok(Some(StdinLine { number: self.number, text: line }));
            }
        }
    }
}
