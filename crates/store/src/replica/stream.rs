//! The bytes for a replica's log. The log is a byte-for-byte copy of the master's, received in frames that may split a
//! record anywhere (Java: `CommitLog.appendData`). A *blank* is the marker that ends the records of a commit log file.
//! The rest of that file is padding.
//!
//! ```text
//!            written              received
//!   ... whole records | part of a record |  <- next frame
//!        on disk         in memory
//! ```
//!
//! Only whole records are written. Recovery detects a torn (partly written) record by a disk sector of only zeros,
//! which works only if each write starts at a record boundary. If a write ended within a record, the sector at that
//! point would hold data followed by zeros. If a crash then lost the rest of the record, recovery might find no
//! all-zero sector and accept the record, and the replica would diverge from its master.
//!
//! Data that is not a valid record for its position is rejected. The valid records before it are still written. If the
//! master sends the same invalid data again, its own log is corrupt there. The replica then writes a repaired record,
//! either the restored original or a placeholder (`record/corruption.rs`), and continues after it.

use bytes::{Buf, Bytes, BytesMut};
use mqcontainer_protocol::ids::PhysicalOffset;
use mqcontainer_protocol::record::{BLANK_SIZE, BodyCrc, RecordError, RecordHeader};

use crate::append::writer::ReplicatedChunk;
use crate::commit_log::segments::READ_BYTES_MAX;
use crate::error::AppendError;
use crate::record::corruption::CorruptionEndSearch;
use crate::record::{self, RecordParseResult};

/// Reassembles replication frames into chunks of whole records.
#[derive(Debug)]
pub(crate) struct ReplicaStream {
    /// Size of one commit log file.
    segment_bytes: i64,
    /// Whether body CRCs are checked.
    crc: BodyCrc,
    /// End position of the last chunk returned.
    end: PhysicalOffset,
    /// The bytes received after `end`: an incomplete record, a blank, or corrupt data that awaits repair. End-of-file
    /// padding is not buffered.
    partial: BytesMut,
    /// The log position up to which bytes have been received.
    received: PhysicalOffset,
    /// Set after an end-of-file blank. The rest of the file is padding and is discarded. The logs still match, because
    /// the unwritten part of a new file is zeros on both master and replica.
    in_padding: bool,
    /// The position and reason of the last rejection of corrupt data, kept to detect that the master sends it again.
    last_rejection: Option<(PhysicalOffset, String)>,
    /// The search for the end of the corruption. Set while the master's log is known to be corrupt from `end` on.
    corrupt_region: Option<CorruptionEndSearch>,
    /// The value of `ReplicatedChunk::has_zero_sector` for the next chunk.
    has_zero_sector: bool,
}

impl ReplicaStream {
    /// Creates a stream that continues at `end`, the end of the log.
    pub(crate) fn new(end: PhysicalOffset, segment_bytes: i64, crc: BodyCrc) -> ReplicaStream {
        let partial = BytesMut::new();
        let (last_rejection, corrupt_region) = (None, None);
        ReplicaStream {
            segment_bytes,
            crc,
            end,
            partial,
            received: end,
            in_padding: false,
            last_rejection,
            corrupt_region,
            has_zero_sector: false,
        }
    }

    pub(crate) fn received(&self) -> PhysicalOffset {
        self.received
    }

    /// Discards any incomplete data and continues at `end`.
    pub(crate) fn restart(&mut self, end: PhysicalOffset) {
        let last_rejection = self.last_rejection.take();
        *self = ReplicaStream { last_rejection, ..ReplicaStream::new(end, self.segment_bytes, self.crc) };
    }

    /// Takes the next chunk from `bytes`, which must start at [`ReplicaStream::received`]. Returns `None` once all
    /// bytes are consumed. Corrupt data is rejected the first time, and repaired if the master sends it again.
    pub(crate) fn next_chunk(&mut self, bytes: &mut Bytes) -> Result<Option<ReplicatedChunk>, AppendError> {
        if self.corrupt_region.is_none() {
            match self.next_valid_chunk(bytes) {
                Err(AppendError::Corrupt { position, reason }) => {
                    let last_rejection = self.last_rejection.replace((position, reason.clone()));
                    if last_rejection.is_none_or(|(at, previous_reason)| (at, &previous_reason) != (position, &reason))
                    {
                        return Err(AppendError::Corrupt { position, reason });
                    }
                    self.corrupt_region = Some(CorruptionEndSearch::default());
                }
                next => return next,
            }
        }
        Ok(self.next_repaired_chunk(bytes))
    }

    /// Buffers bytes until the end of the corruption is known, then returns the repaired chunk.
    fn next_repaired_chunk(&mut self, bytes: &mut Bytes) -> Option<ReplicatedChunk> {
        let (end, file_end) = (self.end, self.file_end());
        let taken = bytes.split_to(bytes.len().min(usize::try_from(file_end - self.received).unwrap_or(0)));
        self.partial.extend_from_slice(&taken);
        self.received = self.received + i64::try_from(taken.len()).unwrap_or(0);
        let repaired = self.corrupt_region.get_or_insert_default().repair(&self.partial, end, file_end)?;
        self.corrupt_region = None;
        let (position, is_lossless) = (end, repaired.is_lossless);
        tracing::error!(%position, is_lossless, "the master's commit log is corrupt here; replication continues after the corrupt data");
        if repaired.ends_file {
            self.partial.clear();
            return Some(ReplicatedChunk { ends_file: true, ..self.take_chunk(repaired.bytes.into()) });
        }
        // The damage is already confirmed, so the corrupt bytes that a filler leaves for the blank are not rejected.
        let blank_at = end + i64::try_from(repaired.bytes.len()).unwrap_or(0);
        self.corrupt_region = (file_end - blank_at == BLANK_SIZE as i64).then(CorruptionEndSearch::default);
        // Put the bytes after the repaired record back into the input, to be parsed normally.
        let rest = self.partial.split_off(repaired.bytes.len());
        self.partial.clear();
        self.received = end + i64::try_from(repaired.bytes.len()).unwrap_or(0);
        *bytes = if bytes.is_empty() { rest.freeze() } else { [&rest[..], &bytes[..]].concat().into() };
        Some(self.take_chunk(repaired.bytes.into()))
    }

    /// Takes the next chunk of whole records, or the blank that ends a file, from `bytes`. Buffers an incomplete
    /// record.
    fn next_valid_chunk(&mut self, bytes: &mut Bytes) -> Result<Option<ReplicatedChunk>, AppendError> {
        loop {
            if self.in_padding {
                let skipped = (self.file_end() - self.received).min(i64::try_from(bytes.len()).unwrap_or(i64::MAX));
                bytes.advance(usize::try_from(skipped).unwrap_or(0));
                self.received = self.received + skipped;
                return Ok((self.received == self.file_end()).then(|| self.take_blank()));
            }
            if self.partial.is_empty() {
                let complete_len = self.complete_records_len(bytes)?;
                if complete_len > 0 {
                    self.received = self.end + i64::try_from(complete_len).unwrap_or(0);
                    return Ok(Some(self.take_chunk(bytes.split_to(complete_len))));
                }
            }
            let missing_len = self.parse_partial_header()? - self.partial.len();
            if self.in_padding {
                continue;
            }
            let new_bytes = bytes.split_to(missing_len.min(bytes.len()));
            self.partial.extend_from_slice(&new_bytes);
            self.received = self.received + i64::try_from(new_bytes.len()).unwrap_or(0);
            if new_bytes.len() < missing_len {
                return Ok(None);
            }
            // `partial` now holds either a whole record or only its header (size and magic), which is as long as a
            // blank.
            if self.partial.len() > BLANK_SIZE {
                let record = self.partial.split().freeze();
                self.partial = BytesMut::new();
                let complete_len = self.complete_records_len(&record);
                // Keep an invalid record buffered, because `next_repaired_chunk` may need it.
                if !matches!(complete_len, Ok(1..)) {
                    self.partial = BytesMut::from(&record[..]);
                }
                return match complete_len? {
                    0 => Err(self.corruption_error("its size field is smaller than its contents")),
                    _ => Ok(Some(self.take_chunk(record))),
                };
            }
        }
    }

    fn file_end(&self) -> PhysicalOffset {
        let file_offset = self.end.0.rem_euclid(self.segment_bytes);
        self.end + (self.segment_bytes - file_offset)
    }

    /// Wraps `bytes` in a chunk that starts at `end`, and advances `end` to `received`.
    fn take_chunk(&mut self, bytes: Bytes) -> ReplicatedChunk {
        let start = self.end;
        self.end = self.received;
        let has_zero_sector = std::mem::take(&mut self.has_zero_sector);
        ReplicatedChunk { start, bytes, ends_file: false, has_zero_sector }
    }

    fn take_blank(&mut self) -> ReplicatedChunk {
        self.in_padding = false;
        let bytes = self.partial.split().freeze();
        ReplicatedChunk { ends_file: true, ..self.take_chunk(bytes) }
    }

    /// Returns the total length of the complete records at the start of `bytes`, which must begin at the end of the
    /// log.
    fn complete_records_len(&mut self, bytes: &[u8]) -> Result<usize, AppendError> {
        let bytes = &bytes[..bytes.len().min(self.remaining_in_file())];
        let mut complete_len = 0;
        loop {
            let position = self.end + i64::try_from(complete_len).unwrap_or(0);
            match record::parse_at(&bytes[complete_len..], position, self.crc) {
                RecordParseResult::Record(record) => {
                    complete_len += record.bytes.len();
                    self.has_zero_sector |= record::has_zero_sector(&record);
                }
                // Report an invalid record only when it comes first, so that the valid records before it are written.
                RecordParseResult::Invalid(reason) if complete_len == 0 => {
                    return Err(self.corruption_error(&reason.to_string()));
                }
                RecordParseResult::Invalid(_) | RecordParseResult::Blank | RecordParseResult::Incomplete { .. } => {
                    return Ok(complete_len);
                }
            }
        }
    }

    /// Bytes from the end of the log to the end of its file.
    fn remaining_in_file(&self) -> usize {
        usize::try_from(self.file_end() - self.end).unwrap_or(0)
    }

    /// Returns how many bytes `partial` needs for the next parsing step: first a header, then the whole record. Sets
    /// `in_padding` if the header is the blank that ends the file.
    fn parse_partial_header(&mut self) -> Result<usize, AppendError> {
        let remaining_in_file = self.remaining_in_file();
        match RecordHeader::parse(&self.partial) {
            Err(RecordError::NeedMore { needed, .. }) if needed <= remaining_in_file => Ok(needed),
            Ok(header) if header.total_size <= remaining_in_file.min(READ_BYTES_MAX) => Ok(header.total_size),
            Err(RecordError::Blank { .. }) => {
                self.in_padding = true;
                Ok(BLANK_SIZE)
            }
            Err(RecordError::NeedMore { .. }) => Err(self.corruption_error("its file ends without a blank")),
            Ok(_) => Err(self.corruption_error("it goes beyond the end of its file")),
            Err(reason) => Err(self.corruption_error(&reason.to_string())),
        }
    }

    fn corruption_error(&self, reason: &str) -> AppendError {
        AppendError::Corrupt { position: self.end, reason: reason.to_owned() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mqcontainer_protocol::ids::{Millis, QueueId, QueueOffset};
    use mqcontainer_protocol::record::{NewRecord, blank, encode, patch};

    const SEGMENT_BYTES: usize = 1024;
    /// The test log starts at its second file.
    const START: PhysicalOffset = PhysicalOffset(SEGMENT_BYTES as i64);

    /// Encodes a record that belongs at commit log offset `position`.
    fn record(position: usize, body_len: usize) -> Vec<u8> {
        let host = "127.0.0.1:10911".parse().unwrap();
        let record = NewRecord {
            topic: "TopicTest",
            queue_id: QueueId(1),
            flag: 0,
            sys_flag: 0,
            born_timestamp: Millis(1),
            born_host: host,
            store_host: host,
            reconsume_times: 0,
            prepared_transaction_offset: PhysicalOffset(0),
            body: &vec![b'b'; body_len],
            properties: b"k\x01v\x02",
        };
        let mut bytes = BytesMut::new();
        encode(&record, &mut bytes).unwrap();
        patch(&mut bytes, QueueOffset(5), PhysicalOffset(position as i64), Millis(2));
        bytes.to_vec()
    }

    /// Builds a log of two full files and one more record. The first file ends exactly with its blank, and the second
    /// is filled with `padding` after its blank.
    fn log(padding: u8) -> Vec<u8> {
        let mut log = vec![0; SEGMENT_BYTES];
        let push = |log: &mut Vec<u8>, body_len| log.extend(record(log.len(), body_len));
        let empty_record_len = record(0, 0).len();
        push(&mut log, 100);
        push(&mut log, SEGMENT_BYTES - BLANK_SIZE - 2 * empty_record_len - 100);
        log.extend(blank(BLANK_SIZE as i32));
        push(&mut log, 300);
        push(&mut log, 10);
        log.extend(blank((3 * SEGMENT_BYTES - log.len()) as i32));
        log.resize(3 * SEGMENT_BYTES, padding);
        push(&mut log, 0);
        log.split_off(SEGMENT_BYTES)
    }

    fn stream() -> ReplicaStream {
        ReplicaStream::new(START, SEGMENT_BYTES as i64, BodyCrc::Check)
    }

    /// Feeds `log` to a stream, cycling through the frame lengths in `frame_lens`. Returns the bytes that a replica
    /// would write, and the stream.
    fn replicate(log: &[u8], frame_lens: &[usize]) -> (Vec<u8>, ReplicaStream) {
        let (mut stream, mut replicated, mut rest) = (stream(), Vec::new(), log);
        for len in frame_lens.iter().cycle() {
            let (frame, later) = rest.split_at(*len.min(&rest.len()));
            let mut frame = Bytes::copy_from_slice(frame);
            while let Some(chunk) = stream.next_chunk(&mut frame).unwrap() {
                assert_eq!(chunk.start, START + replicated.len() as i64);
                replicated.extend_from_slice(&chunk.bytes);
                if chunk.ends_file {
                    replicated.resize(replicated.len().next_multiple_of(SEGMENT_BYTES), 0);
                }
            }
            rest = later;
            assert!(frame.is_empty());
            assert_eq!(stream.received(), START + (log.len() - rest.len()) as i64, "the whole frame is consumed");
            assert!(stream.partial.len() < SEGMENT_BYTES);
            if rest.is_empty() {
                break;
            }
        }
        (replicated, stream)
    }

    #[test]
    fn the_replica_equals_the_log_for_any_frame_size() {
        let log = log(0);
        for frame_len in 1..log.len() + 1 {
            assert_eq!(replicate(&log, &[frame_len]).0, log, "frames of {frame_len}");
        }
        for frames in [[1, 700, 91], [8, 1, 1015], [115, 8, 3]] {
            assert_eq!(replicate(&log, &frames).0, log, "{frames:?}");
        }
        assert_eq!(replicate(&self::log(0xFF), &[100]).0, log, "padding is not replicated");
    }

    #[test]
    fn a_partial_record_is_buffered() {
        let log = log(0);
        let first = record(SEGMENT_BYTES, 100);
        for split_at in 1..first.len() {
            let (replicated, stream) = replicate(&log[..split_at], &[split_at]);
            assert_eq!((replicated.len(), stream.partial.len()), (0, split_at));
        }
        let (replicated, stream) = replicate(&log[..first.len() + 9], &[SEGMENT_BYTES]);
        assert_eq!((replicated, stream.partial.len()), (first, 9));
    }

    /// Asserts that `bytes` are rejected at `position` for `reason`, whether they arrive in one frame or byte by byte.
    fn check_corruption(bytes: &[u8], position: i64, reason: &str) {
        for frame_len in [bytes.len(), 1] {
            let mut stream = stream();
            let corruption = bytes.chunks(frame_len).find_map(|frame| {
                let mut frame = Bytes::copy_from_slice(frame);
                std::iter::from_fn(|| stream.next_chunk(&mut frame).transpose()).find_map(Result::err)
            });
            let expected = AppendError::Corrupt { position: PhysicalOffset(position), reason: reason.to_owned() };
            assert_eq!(corruption, Some(expected), "frames of {frame_len}");
        }
    }

    #[test]
    fn invalid_and_misplaced_records_are_rejected() {
        let valid_record = record(SEGMENT_BYTES, 100);
        let second_position = valid_record.len() as i64 + START.0;
        let after_first = |bytes: &[u8]| [&valid_record, bytes].concat();
        check_corruption(&after_first(&[0; 8]), second_position, "magic 0x00000000 is not that of a record");
        check_corruption(&after_first(&valid_record), second_position, "the record belongs at physical offset 1024");
        let mut corrupt_record = valid_record.clone();
        corrupt_record[100] ^= 1;
        let crc_error =
            RecordError::BadCrc { stored: record_crc(&valid_record), computed: record_crc(&corrupt_record) }
                .to_string();
        check_corruption(&corrupt_record, START.0, &crc_error);
        check_corruption(&record(SEGMENT_BYTES, SEGMENT_BYTES), START.0, "it goes beyond the end of its file");
        let file_filling_record = record(SEGMENT_BYTES, SEGMENT_BYTES - record(0, 0).len() - 4);
        check_corruption(
            &[&file_filling_record[..], &[0; 8]].concat(),
            START.0 + file_filling_record.len() as i64,
            "its file ends without a blank",
        );
    }

    /// Returns the CRC of a record's body of 100 bytes, which starts at byte 88.
    fn record_crc(record: &[u8]) -> u32 {
        mqcontainer_protocol::record::body_crc(&record[88..188])
    }
}
