//! Frames of Java's AutoSwitchHA: what a Java broker under a Controller speaks on the HA port. Big-endian; the first number is the sender's state.
//!
//! ```text
//! slave  -> master   1 i32 | from last file i16 | learner i16 | broker id i64
//! master -> slave    1 i32 | 12 x count i32 | end i64 | newest epoch i32 | count x (epoch i32 | start i64)
//! slave  -> master   2 i32 | offset i64                     first: where to begin; later ones acknowledge
//! master -> slave    2 i32 | length i32 | offset i64 | epoch i32 | its start i64 | confirmed i64 | bytes
//! ```
//!
//! Source: `AutoSwitchHAClient`, `AutoSwitchHAConnection`. Every `decode` takes a whole frame from the front of its buffer, or nothing.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::ha::{BODY_BYTES_MAX, EPOCH_BYTES, EPOCHS_MAX, Epoch, FrameError};
use super::ids::{BrokerId, PhysicalOffset};

const HANDSHAKE: i32 = 1;
const TRANSFER: i32 = 2;

const HELLO_BYTES: usize = 16;
const REPORT_BYTES: usize = 12;
const WELCOME_BYTES: usize = 20;
const TRANSFER_HEADER_BYTES: usize = 36;

/// What a slave says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SlaveFrame {
    /// Its greeting, which Java repeats when the answer is late.
    Hello {
        /// The id that the Controller gave it.
        broker: BrokerId,
        /// `syncFromLastFile`: if its log is empty, it wants the newest file only.
        from_last_file: bool,
        /// `asyncLearner`.
        is_learner: bool,
    },
    /// The end of its log.
    Report(PhysicalOffset),
}

/// What a master says.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum MasterFrame {
    /// The answer to a greeting.
    Welcome {
        /// The end of its log.
        end: PhysicalOffset,
        /// Oldest first; the newest [`EPOCHS_MAX`] are sent.
        epochs: Vec<Epoch>,
    },
    /// A part of its log.
    Transfer {
        /// Where it begins; -1 while the master has no file.
        at: PhysicalOffset,
        /// The one epoch that it belongs to.
        epoch: Epoch,
        /// Up to where consumers may see the log.
        confirmed: PhysicalOffset,
        /// None in a heartbeat.
        bytes: Bytes,
    },
}

impl SlaveFrame {
    /// Appends it to `out`.
    pub fn encode(self, out: &mut Vec<u8>) {
        match self {
            SlaveFrame::Hello { broker, from_last_file, is_learner } => {
                out.put_i32(HANDSHAKE);
                out.put_i16(from_last_file.into());
                out.put_i16(is_learner.into());
                out.put_i64(broker.0);
            }
            SlaveFrame::Report(end) => {
                out.put_i32(TRANSFER);
                out.put_i64(end.0);
            }
        }
    }

    /// The next frame, if it is whole.
    ///
    /// # Errors
    /// [`FrameError::Greeting`]: the other side speaks something else.
    pub fn decode(buffer: &mut BytesMut) -> Result<Option<SlaveFrame>, FrameError> {
        match (&buffer[..]).try_get_i32() {
            Ok(HANDSHAKE) if buffer.len() >= HELLO_BYTES => {
                buffer.advance(4);
                let (from_last_file, is_learner) = (buffer.get_i16() == 1, buffer.get_i16() == 1);
                Ok(Some(SlaveFrame::Hello { broker: BrokerId(buffer.get_i64()), from_last_file, is_learner }))
            }
            Ok(TRANSFER) if buffer.len() >= REPORT_BYTES => {
                buffer.advance(4);
                Ok(Some(SlaveFrame::Report(PhysicalOffset(buffer.get_i64()))))
            }
            Ok(HANDSHAKE | TRANSFER) | Err(_) => Ok(None),
            Ok(_) => Err(FrameError::Greeting),
        }
    }
}

impl MasterFrame {
    /// Appends all of it to `out` but the bytes of the log, which follow and are returned.
    pub fn encode(self, out: &mut Vec<u8>) -> Bytes {
        // Both lengths are far below 2 GiB.
        let length = |bytes: usize| i32::try_from(bytes).unwrap_or(0);
        match self {
            MasterFrame::Welcome { end, epochs } => {
                let epochs = &epochs[epochs.len().saturating_sub(EPOCHS_MAX)..];
                out.put_i32(HANDSHAKE);
                out.put_i32(length(epochs.len() * EPOCH_BYTES));
                out.put_i64(end.0);
                out.put_i32(epochs.last().map_or(-1, |epoch| epoch.number));
                epochs.iter().for_each(|epoch| put_epoch(*epoch, out));
                Bytes::new()
            }
            MasterFrame::Transfer { at, epoch, confirmed, bytes } => {
                out.put_i32(TRANSFER);
                out.put_i32(length(bytes.len()));
                out.put_i64(at.0);
                put_epoch(epoch, out);
                out.put_i64(confirmed.0);
                bytes
            }
        }
    }

    /// The next frame, if it is whole.
    ///
    /// # Errors
    /// [`FrameError`]: the other side speaks something else.
    pub fn decode(buffer: &mut BytesMut) -> Result<Option<MasterFrame>, FrameError> {
        let Some(mut start) = buffer.get(..8) else { return Ok(None) };
        let (state, declared_length) = (start.get_i32(), start.get_i32());
        let (header_len, element_len, max_length) = match state {
            HANDSHAKE => (WELCOME_BYTES, EPOCH_BYTES, EPOCHS_MAX * EPOCH_BYTES),
            TRANSFER => (TRANSFER_HEADER_BYTES, 1, BODY_BYTES_MAX),
            _ => return Err(FrameError::Greeting),
        };
        let length = usize::try_from(declared_length)
            .ok()
            .filter(|length| *length <= max_length && length.is_multiple_of(element_len));
        let length = length.ok_or(FrameError::Length(declared_length))?;
        if buffer.len() < header_len + length {
            return Ok(None);
        }
        buffer.advance(8);
        let offset = PhysicalOffset(buffer.get_i64());
        if state == HANDSHAKE {
            buffer.advance(4);
            let epochs = (0..length / EPOCH_BYTES).map(|_| get_epoch(buffer)).collect();
            return Ok(Some(MasterFrame::Welcome { end: offset, epochs }));
        }
        let (epoch, confirmed) = (get_epoch(buffer), PhysicalOffset(buffer.get_i64()));
        Ok(Some(MasterFrame::Transfer { at: offset, epoch, confirmed, bytes: buffer.split_to(length).freeze() }))
    }
}

fn put_epoch(epoch: Epoch, out: &mut Vec<u8>) {
    out.put_i32(epoch.number);
    out.put_i64(epoch.start.0);
}

fn get_epoch(buffer: &mut BytesMut) -> Epoch {
    Epoch { number: buffer.get_i32(), start: PhysicalOffset(buffer.get_i64()) }
}
