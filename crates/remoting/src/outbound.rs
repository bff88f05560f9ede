//! The send buffer of a connection. Headers and small bodies are coalesced, and large bodies are written without
//! copying.
//!
//! A command counts against the memory limits until it has been written. That amount is called its charged bytes.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, Waker, ready};

use bytes::{Buf, Bytes, BytesMut};
use mqcontainer_env::Stream;
use mqcontainer_protocol::frame;
use tokio::io::AsyncWrite;

use super::Connection;
use super::counters::{Counters, add};
use super::outgoing::Outgoing;

/// Maximum number of slices per `writev`. Netty uses up to 1024, but more than a few dozen gain nothing.
const SLICES_MAX: usize = 64;

/// Body pieces up to this size are copied into the buffer that holds the headers. A piece that is not copied splits
/// that buffer and so adds two `writev` slices, which costs more than copying 2 KiB.
const COPY_BYTES_MAX: usize = 2048;

/// Initial buffer capacity for a response's header, sized for a send; the buffer grows if necessary.
const RESPONSE_HEADER_BYTES: usize = 400;

/// The same for a request's header, which includes the message's properties and a signature.
const REQUEST_HEADER_BYTES: usize = 640;

/// Estimates how many bytes of `command` are copied into the send buffer.
fn copied_bytes(command: &Outgoing) -> usize {
    let Outgoing::Built(command) = command else { return RESPONSE_HEADER_BYTES };
    let header = if command.is_response() { RESPONSE_HEADER_BYTES } else { REQUEST_HEADER_BYTES };
    header + command.body.pieces().iter().map(Bytes::len).filter(|length| *length <= COPY_BYTES_MAX).sum::<usize>()
}

/// A socket with its send buffer. Normally the connection's task writes to it. While that task is parked (waiting with
/// nothing to do), the code that produces a response may write to it directly.
#[derive(Debug)]
pub(super) struct BufferedSocket {
    pub(super) stream: Stream,
    pub(super) outbound: Outbound,
}

impl BufferedSocket {
    /// Writes as much of `commands` as the socket accepts now. Returns their charged bytes if everything was written,
    /// or `None` if the connection's task must handle a remainder or an error.
    pub(super) fn write_now(&mut self, commands: VecDeque<Outgoing>, connection: &Connection) -> Option<usize> {
        self.outbound.append(commands, connection.counters());
        // A no-op waker is enough: if the socket is full, the connection's task retries and registers its own waker.
        let mut noop_context = Context::from_waker(Waker::noop());
        match self.outbound.poll_flush(&mut noop_context, &mut self.stream, connection) {
            Poll::Ready(result) => result.ok(),
            Poll::Pending => None,
        }
    }
}

/// The sending side of a connection. It holds no memory while there is nothing to write.
#[derive(Debug, Default)]
pub(super) struct Outbound {
    pieces: VecDeque<Bytes>,
    /// The bytes charged to the memory limits for the commands from which `pieces` were encoded.
    charged_bytes: usize,
}

impl Outbound {
    /// Returns whether everything has been written and flushed. An empty `pieces` is not enough, because TLS may still
    /// buffer the last bytes.
    pub(super) fn is_empty(&self) -> bool {
        self.charged_bytes == 0
    }

    /// Encodes `commands` and appends them to the buffer.
    pub(super) fn append(&mut self, commands: VecDeque<Outgoing>, counters: &Counters) {
        if commands.is_empty() {
            return;
        }
        add(&counters.frames_out, commands.len());
        let mut coalesced = BytesMut::with_capacity(commands.iter().map(copied_bytes).sum());
        for command in commands {
            self.charged_bytes += command.charged_bytes();
            let command = command.build();
            frame::encode_head(&command, &mut coalesced);
            for piece in command.body.pieces() {
                if piece.len() <= COPY_BYTES_MAX {
                    coalesced.extend_from_slice(piece);
                } else {
                    self.pieces.push_back(coalesced.split().freeze());
                    self.pieces.push_back(piece.clone());
                }
            }
        }
        if !coalesced.is_empty() {
            self.pieces.push_back(coalesced.freeze());
        }
    }

    /// Writes until nothing is left (ready) or the socket is full (pending). Returns the bytes charged for what was
    /// written.
    pub(super) fn poll_flush(
        &mut self,
        context: &mut Context<'_>,
        stream: &mut Stream,
        connection: &Connection,
    ) -> Poll<io::Result<usize>> {
        while !self.pieces.is_empty() {
            let written = ready!(self.poll_write(context, stream))?;
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            add(&connection.counters().writes, 1);
            add(&connection.counters().bytes_out, written);
            connection.activity().io_count.fetch_add(1, Ordering::Relaxed);
            self.advance(written);
        }
        self.pieces = VecDeque::new();
        ready!(Pin::new(stream).poll_flush(context))?;
        Poll::Ready(Ok(std::mem::take(&mut self.charged_bytes)))
    }

    fn poll_write(&self, context: &mut Context<'_>, stream: &mut Stream) -> Poll<io::Result<usize>> {
        if let [only_piece] = self.pieces.as_slices().0
            && self.pieces.len() == 1
        {
            return Pin::new(stream).poll_write(context, only_piece);
        }
        let mut slices = [IoSlice::new(&[]); SLICES_MAX];
        let mut count = 0;
        for (slice, piece) in slices.iter_mut().zip(&self.pieces) {
            *slice = IoSlice::new(piece);
            count += 1;
        }
        Pin::new(stream).poll_write_vectored(context, &slices[..count])
    }

    fn advance(&mut self, mut written: usize) {
        while let Some(first) = self.pieces.front_mut() {
            if written < first.len() {
                first.advance(written);
                return;
            }
            written -= first.len();
            self.pieces.pop_front();
        }
        assert_eq!(written, 0, "the socket reported more bytes written than were buffered");
    }
}
