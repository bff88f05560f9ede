//! Text that a command reads from stdin or a file.

use std::io::{self, BufRead, Read};

use super::Error;
use crate::config::UTF8_BYTE_ORDER_MARK;

const UTF_16_BYTE_ORDER_MARKS: [&[u8]; 2] = [b"\xff\xfe", b"\xfe\xff"];

/// Removes the bytes with which Windows programs start a UTF-8 file.
pub(super) fn without_byte_order_mark(text: &[u8]) -> &[u8] {
    text.strip_prefix(UTF8_BYTE_ORDER_MARK).unwrap_or(text)
}

/// The non-empty lines of stdin, without their line endings.
pub(super) struct StdinLines {
    line_bytes_max: usize,
    /// The number of the line that was read last, counted from 1.
    number: u64,
}

impl StdinLines {
    pub fn new(line_bytes_max: usize) -> StdinLines {
        StdinLines { line_bytes_max, number: 0 }
    }

    pub fn number(&self) -> u64 {
        self.number
    }

    /// Returns the next line, or `None` at the end of the input.
    pub fn read(&mut self) -> Result<Option<Vec<u8>>, Error> {
        let failed = |reason: &str| Error::Failed(format!("cannot read stdin: {reason}"));
        loop {
            let mut line = Vec::new();
            let limit = self.line_bytes_max + UTF8_BYTE_ORDER_MARK.len() + "\r\n".len();
            let read = io::stdin().lock().take(limit as u64).read_until(b'\n', &mut line);
            if read.map_err(|error| failed(&error.to_string()))? == 0 {
                return Ok(None);
            }
            self.number += 1;
            if self.number == 1 {
                // In UTF-16, a line break has a zero byte too.
                if UTF_16_BYTE_ORDER_MARKS.iter().any(|mark| line.starts_with(mark)) && line.contains(&0) {
                    return Err(failed("the text is in UTF-16; convert it to UTF-8"));
                }
                line = without_byte_order_mark(&line).to_vec();
            }
            if line.pop_if(|last| *last == b'\n').is_some() {
                line.pop_if(|last| *last == b'\r');
            }
            if line.len() > self.line_bytes_max {
                return Err(failed(&format!("line {} is larger than {} MiB", self.number, self.line_bytes_max >> 20)));
            }
            if !line.is_empty() {
                return Ok(Some(line));
            }
        }
    }
}
