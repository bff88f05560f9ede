//! Frames of Java's AutoSwitchHA, the replication protocol that a Java broker in Controller mode uses on the HA port.
//! Numbers are big-endian, and the first number of a frame is the sender's state (1 handshake, 2 transfer). The four
//! lines below show, in order, `Hello` (the slave's handshake), `Welcome` (the master's handshake), `Report` (the
//! slave's offset) and `Transfer` (commit log bytes). `length` is the size in bytes of the last field: the list of
//! epochs (12 bytes each) or the commit log bytes.
//!
//! ```text
//! slave  -> master   1 i32 | from last file i16 | learner i16 | broker id i64
//! master -> slave    1 i32 | length i32 | max offset i64 | newest epoch i32 | count x (epoch i32 | start i64)
//! slave  -> master   2 i32 | offset i64       the first report says where to start; later ones acknowledge data
//! master -> slave    2 i32 | length i32 | offset i64 | epoch i32 | epoch start i64 | confirm offset i64 | bytes
//! ```
//!
//! Java: `AutoSwitchHAClient`, `AutoSwitchHAConnection`. Every `decode` consumes either a whole frame from the front of
//! its buffer or nothing.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::ha::{BODY_BYTES_MAX, EPOCH_BYTES, EPOCHS_MAX, Epoch, FrameError};
use super::ids::{BrokerId, PhysicalOffset};

// The values of the sender's state, with which every frame starts.
const HANDSHAKE: i32 = 1;
const TRANSFER: i32 = 2;

const SLAVE_HANDSHAKE_BYTES: usize = 16;
const OFFSET_REPORT_BYTES: usize = 12;
const MASTER_HANDSHAKE_HEADER_BYTES: usize = 20;
const TRANSFER_HEADER_BYTES: usize = 36;

/// A frame that a slave sends to its master.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SlaveFrame {
    /// The slave's handshake. A Java slave sends it again when the master's response is late.
    Hello {
        /// The broker id that the Controller assigned to the slave.
        broker: BrokerId,
        /// `syncFromLastFile`: a slave with an empty commit log replicates only the newest file.
        from_last_file: bool,
        /// `asyncLearner`: the slave only replicates, and never joins the SyncStateSet.
        is_learner: bool,
    },
    /// The slave's report of the max offset of its commit log.
    Report(PhysicalOffset),
}

/// A frame that a master sends to a slave.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum MasterFrame {
    /// The response to the slave's handshake.
    Welcome {
        /// The max offset of the master's commit log.
        end: PhysicalOffset,
        /// The master's epochs, oldest first. Only the newest [`EPOCHS_MAX`] are sent.
        epochs: Vec<Epoch>,
    },
    /// A chunk of the master's commit log.
    Transfer {
        /// The commit log offset of the chunk; -1 while the master has no commit log file.
        at: PhysicalOffset,
        /// The epoch of the chunk. A chunk never spans two epochs.
        epoch: Epoch,
        /// The confirm offset, up to which consumers may read the commit log.
        confirmed: PhysicalOffset,
        /// The commit log bytes; empty in a heartbeat.
        bytes: Bytes,
    },
}

impl SlaveFrame {
    /// Appends the encoded frame to `out`.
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

    /// Takes the next frame from `buffer`, or returns `None` if it is incomplete.
    ///
    /// # Errors
    /// [`FrameError::Greeting`] (an invalid handshake) if the peer uses another protocol.
    pub fn decode(buffer: &mut BytesMut) -> Result<Option<SlaveFrame>, FrameError> {
        match (&buffer[..]).try_get_i32() {
            Ok(HANDSHAKE) if buffer.len() >= SLAVE_HANDSHAKE_BYTES => {
                buffer.advance(4);
                let (from_last_file, is_learner) = (buffer.get_i16() == 1, buffer.get_i16() == 1);
                Ok(Some(SlaveFrame::Hello { broker: BrokerId(buffer.get_i64()), from_last_file, is_learner }))
            }
            Ok(TRANSFER) if buffer.len() >= OFFSET_REPORT_BYTES => {
                buffer.advance(4);
                Ok(Some(SlaveFrame::Report(PhysicalOffset(buffer.get_i64()))))
            }
            Ok(HANDSHAKE | TRANSFER) | Err(_) => Ok(None),
            Ok(_) => Err(FrameError::Greeting),
        }
    }
}

impl MasterFrame {
    /// Appends the frame to `out`, except for its commit log bytes. Those are returned, and the caller sends them next.
    pub fn encode(self, out: &mut Vec<u8>) -> Bytes {
        // The epoch list and a chunk of the log are both far below 2 GiB, so the conversion cannot fail.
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

    /// Takes the next frame from `buffer`, or returns `None` if it is incomplete.
    ///
    /// # Errors
    /// [`FrameError`] if the peer uses another protocol.
    pub fn decode(buffer: &mut BytesMut) -> Result<Option<MasterFrame>, FrameError> {
        let Some(mut prefix) = buffer.get(..8) else { return Ok(None) };
        let (state, declared_length) = (prefix.get_i32(), prefix.get_i32());
        let (header_len, element_len, max_length) = match state {
            HANDSHAKE => (MASTER_HANDSHAKE_HEADER_BYTES, EPOCH_BYTES, EPOCHS_MAX * EPOCH_BYTES),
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
            // Skip the number of the newest epoch, which the list repeats.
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
