//! The receive buffer of a connection, and the decoding of frames from it. The budget is the process-wide limit on
//! memory for partially received frames. A PROXY header is the PROXY protocol header that a load balancer may send
//! before the first frame.

use std::cell::RefCell;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, BytesMut};
use mqcontainer_env::{Stream, TLS_FIRST_BYTE};
use mqcontainer_protocol::command::Command;
use mqcontainer_protocol::frame::{self, FrameError, UnreadableFrame};
use tokio::io::{AsyncRead, ReadBuf};
use tokio_util::io::poll_read_buf;

use super::Limits;
use super::budget::{Budget, PortBudget};
use super::proxy_header::{self, HeaderDetection};

/// Maximum number of bytes per read, so that one busy peer cannot monopolize the thread.
const READ_BYTES_MAX: usize = 64 * 1024;

/// Length from which a frame counts as big. A big frame is read into a buffer of its own that grows as its bytes
/// arrive.
const BIG_FRAME_BYTES: usize = READ_BYTES_MAX;

/// After a read of at least this many bytes, the next read goes directly into a new buffer instead of `SCRATCH`.
const DIRECT_READ_THRESHOLD_BYTES: usize = 8 * 1024;

/// Replaces both `READ_BYTES_MAX` and `BIG_FRAME_BYTES` while the budget for small buffers is exhausted. This bounds
/// the memory of thousands of connections that each hold the start of a frame.
const LOW_MEMORY_READ_BYTES: usize = 4 * 1024;

/// The two budgets for received bytes that are not decoded yet. With a single budget, the first bytes of many big
/// frames could use it up, and none of those frames could ever be completed.
#[derive(Clone, Copy, Debug)]
pub(super) struct InboundBudgets<'b> {
    /// Counts each big frame with its whole length. The rest of a big frame is not read until that length fits in this
    /// budget.
    pub(super) big_frames: PortBudget<'b>,
    /// Counts all other buffers. This budget may be exceeded; reads then continue, but with a smaller size.
    pub(super) small_buffers: &'b Budget,
}

thread_local! {
    /// Small frames are read here and copied into a buffer of their exact length. An idle connection thus holds no
    /// buffer, and a waiting request does not keep a shared 64 KiB buffer alive.
    static SCRATCH: RefCell<Box<[u8]>> = RefCell::new(vec![0; READ_BYTES_MAX].into_boxed_slice());
}

/// The receiving side of a connection. All memory that it holds between reads is charged to the process-wide budget.
#[derive(Debug, Default)]
pub(super) struct Inbound {
    buffer: BytesMut,
    /// Bytes charged to the budget for small buffers: the buffer's capacity, unless it holds a big frame.
    charged_bytes: usize,
    /// Length of the big frame that is being read, once the budget has granted it. Otherwise 0.
    big_frame_bytes: usize,
    stage: Stage,
    /// The size of the last read, used to predict the next one.
    last_read_bytes: usize,
}

/// What the next bytes of a connection may be. TLS is detected from the first bytes of an ordinary read, so a plaintext
/// connection needs no extra system call.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Stage {
    /// A PROXY header, a TLS handshake or a frame.
    ProxyHeader,
    /// A TLS handshake or a frame.
    Handshake,
    #[default]
    Frames,
}

impl Stage {
    /// Returns the stage of a connection that has just been accepted.
    pub(super) fn first(limits: &Limits) -> Stage {
        if limits.proxy_protocol { Stage::ProxyHeader } else { Stage::Handshake }
    }
}

/// The result of one read.
#[derive(Debug)]
pub(super) enum ReadOutcome {
    Bytes(usize),
    /// The peer has ended the stream.
    Eof,
    /// A big frame must wait for memory.
    NoMemory,
}

/// The next item decoded from the buffer.
#[derive(Debug)]
pub(super) enum Decoded {
    Frame {
        command: Command,
        length: usize,
    },
    /// A complete frame was consumed, but its header cannot be decoded.
    Unreadable(Box<UnreadableFrame>),
    /// A PROXY header with this source address was consumed. A TLS handshake or a frame follows.
    ProxySource(std::net::SocketAddr),
    /// The first byte after any PROXY header has arrived, and shows whether the peer uses TLS. It was not consumed.
    FirstByte {
        uses_tls: bool,
    },
    Incomplete,
}

/// Why the bytes of a connection cannot be understood.
#[derive(Debug, thiserror::Error)]
pub(super) enum DecodeError {
    #[error("{0}")]
    Frame(#[from] FrameError),
    #[error("{0}")]
    ProxyHeader(&'static str),
}

impl Inbound {
    pub(super) fn new(stage: Stage) -> Inbound {
        Inbound { stage, ..Inbound::default() }
    }

    /// Returns the buffered bytes to `stream`, because they are the start of a TLS handshake.
    pub(super) fn return_buffered_bytes(&mut self, stream: &mut Stream) {
        stream.unread(&std::mem::take(&mut self.buffer));
    }

    /// Whether no undecoded bytes are buffered.
    pub(super) fn is_empty(&self) -> bool {
        self.buffer.is_empty()
    }

    pub(super) fn poll_read(
        &mut self,
        context: &mut Context<'_>,
        stream: &mut Stream,
        budget: InboundBudgets<'_>,
    ) -> Poll<io::Result<ReadOutcome>> {
        ready!(stream.poll_read_ready(context))?;
        let is_memory_low = budget.small_buffers.is_exhausted();
        // A frame that counted as big while memory was low must stay big until it is complete.
        let big_frame_threshold =
            if is_memory_low || self.big_frame_bytes > 0 { LOW_MEMORY_READ_BYTES } else { BIG_FRAME_BYTES };
        match self.missing_bytes_of_frame(big_frame_threshold) {
            Some(missing) => self.poll_read_big(context, stream, budget, missing),
            None if is_memory_low => self.poll_read_small(context, stream, LOW_MEMORY_READ_BYTES),
            None if self.last_read_bytes >= DIRECT_READ_THRESHOLD_BYTES => self.poll_read_direct(context, stream),
            None => self.poll_read_small(context, stream, READ_BYTES_MAX),
        }
    }

    /// Returns the length of the frame whose first bytes are buffered, if that length is known and valid.
    pub(super) fn next_frame_bytes(&self) -> Option<usize> {
        // The 4-byte length prefix does not count itself.
        let length = u32::from_be_bytes(*self.buffer.first_chunk()?) as usize + 4;
        (self.stage == Stage::Frames && length <= frame::MAX_FRAME).then_some(length)
    }

    /// Returns the number of bytes still missing from a partially received frame of at least `length_min` bytes.
    fn missing_bytes_of_frame(&self, length_min: usize) -> Option<usize> {
        let length = self.next_frame_bytes().filter(|length| *length >= length_min)?;
        length.checked_sub(self.buffer.len()).filter(|missing| *missing > 0)
    }

    /// Reads up to `bytes_max` bytes into `SCRATCH`, and appends them to the buffer without leaving spare capacity.
    fn poll_read_small(
        &mut self,
        context: &mut Context<'_>,
        stream: &mut Stream,
        bytes_max: usize,
    ) -> Poll<io::Result<ReadOutcome>> {
        SCRATCH.with_borrow_mut(|scratch| {
            let mut read = ReadBuf::new(&mut scratch[..bytes_max]);
            ready!(Pin::new(stream).poll_read(context, &mut read))?;
            let bytes = read.filled();
            if bytes.is_empty() {
                return Poll::Ready(Ok(ReadOutcome::Eof));
            }
            self.last_read_bytes = bytes.len();
            self.buffer = concat(&self.buffer, bytes, 0);
            Poll::Ready(Ok(ReadOutcome::Bytes(bytes.len())))
        })
    }

    /// Reads from a busy peer without copying, into a buffer 1.5 times the size of the last read. Decoded frames keep
    /// that whole buffer alive, so if less than half of it was filled, the bytes are copied to a buffer of their exact
    /// size.
    fn poll_read_direct(&mut self, context: &mut Context<'_>, stream: &mut Stream) -> Poll<io::Result<ReadOutcome>> {
        let spare = (self.last_read_bytes + self.last_read_bytes / 2).min(READ_BYTES_MAX);
        let mut larger = concat(&self.buffer, &[], spare);
        let bytes = ready!(poll_read_buf(Pin::new(stream), context, &mut larger))?;
        self.last_read_bytes = bytes;
        self.buffer = if bytes >= spare / 2 { larger } else { concat(&larger, &[], 0) };
        Poll::Ready(Ok(if bytes == 0 { ReadOutcome::Eof } else { ReadOutcome::Bytes(bytes) }))
    }

    /// Continues reading a big frame. Its whole length is first acquired from the budget, so that partly read frames
    /// never wait for memory that the others hold. The memory is not allocated up front: the buffer doubles as bytes
    /// arrive.
    fn poll_read_big(
        &mut self,
        context: &mut Context<'_>,
        stream: &mut Stream,
        budget: InboundBudgets<'_>,
        missing: usize,
    ) -> Poll<io::Result<ReadOutcome>> {
        if self.big_frame_bytes == 0 {
            let length = self.buffer.len() + missing;
            if !budget.big_frames.try_acquire(length) {
                return Poll::Ready(Ok(ReadOutcome::NoMemory));
            }
            budget.small_buffers.release(std::mem::take(&mut self.charged_bytes));
            self.big_frame_bytes = length;
        }
        if self.buffer.capacity() == self.buffer.len() {
            let more = missing.min(self.buffer.len().max(READ_BYTES_MAX));
            self.buffer = concat(&self.buffer, &[], more);
        }
        match ready!(poll_read_buf(Pin::new(stream), context, &mut self.buffer))? {
            0 => Poll::Ready(Ok(ReadOutcome::Eof)),
            bytes => Poll::Ready(Ok(ReadOutcome::Bytes(bytes))),
        }
    }

    /// Decodes the next item from the buffer: a frame or, at the start of a connection, a PROXY header or the first
    /// byte.
    pub(super) fn next(&mut self) -> Result<Decoded, DecodeError> {
        while self.stage != Stage::Frames {
            let Some(&first) = self.buffer.first() else { return Ok(Decoded::Incomplete) };
            if self.stage == Stage::Handshake {
                self.stage = Stage::Frames;
                return Ok(Decoded::FirstByte { uses_tls: first == TLS_FIRST_BYTE });
            }
            match proxy_header::detect(&self.buffer) {
                HeaderDetection::Incomplete => return Ok(Decoded::Incomplete),
                HeaderDetection::Invalid(reason) => return Err(DecodeError::ProxyHeader(reason)),
                HeaderDetection::Absent => self.stage = Stage::Handshake,
                HeaderDetection::Header { length, source } => {
                    self.buffer.advance(length);
                    self.stage = Stage::Handshake;
                    if let Some(source) = source {
                        return Ok(Decoded::ProxySource(source));
                    }
                }
            }
        }
        let before = self.buffer.len();
        Ok(match frame::decode(&mut self.buffer) {
            Ok(Some(command)) => Decoded::Frame { command, length: before - self.buffer.len() },
            Ok(None) => Decoded::Incomplete,
            Err(error) => Decoded::Unreadable(Box::new(frame::skip_unreadable(&mut self.buffer, error)?)),
        })
    }

    /// Called after decoding. Copies the undecoded bytes to a new buffer, so that they do not keep the memory of the
    /// decoded frames alive, and updates the budgets.
    pub(super) fn compact_and_update_budgets(&mut self, has_consumed_frames: bool, budget: InboundBudgets<'_>) {
        if self.big_frame_bytes > 0 && (has_consumed_frames || self.buffer.is_empty()) {
            budget.big_frames.release(std::mem::take(&mut self.big_frame_bytes));
        }
        if self.buffer.is_empty() {
            self.buffer = BytesMut::new();
        } else if has_consumed_frames {
            self.buffer = BytesMut::from(&self.buffer[..]);
        }
        let held_bytes = if self.big_frame_bytes > 0 { 0 } else { self.buffer.capacity() };
        if held_bytes > self.charged_bytes {
            budget.small_buffers.acquire(held_bytes - self.charged_bytes);
        } else if held_bytes < self.charged_bytes {
            budget.small_buffers.release(self.charged_bytes - held_bytes);
        }
        self.charged_bytes = held_bytes;
    }

    /// Frees the buffer and releases its budget when the connection has ended.
    pub(super) fn clear(&mut self, budget: InboundBudgets<'_>) {
        self.buffer = BytesMut::new();
        self.compact_and_update_budgets(false, budget);
    }
}

/// Copies both slices into a new buffer with `spare` bytes of extra capacity.
fn concat(first: &[u8], second: &[u8], spare: usize) -> BytesMut {
    let mut whole = BytesMut::with_capacity(first.len() + second.len() + spare);
    whole.extend_from_slice(first);
    whole.extend_from_slice(second);
    whole
}
