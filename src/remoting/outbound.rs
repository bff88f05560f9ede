//! Commands on their way into the socket: heads and small bodies in one piece, big bodies uncopied.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, Waker, ready};

use bytes::{Buf, Bytes, BytesMut};
use tokio::io::AsyncWrite;

use super::Connection;
use super::counters::{Counters, add};
use super::outgoing::Outgoing;
use crate::env::Stream;
use crate::protocol::frame;

/// Pieces of one `writev`. Java's Netty uses up to 1024; beyond some dozens nothing is gained.
const SLICES_MAX: usize = 64;

/// Body pieces up to this many bytes are copied behind their head: a copy of 2 KiB costs less than two more slices.
const COPY_MAX: usize = 2048;

/// The room that the answer to a send asks for; more grows the buffer.
const HEADER_BYTES_ESTIMATE: usize = 400;

/// The socket with what is on its way into it. Whoever has it may write: the connection's task, or, while that sleeps, who has an answer.
#[derive(Debug)]
pub(super) struct BufferedSocket {
    pub(super) stream: Stream,
    pub(super) outbound: Outbound,
}

impl BufferedSocket {
    /// Writes `commands` as far as the socket takes them now; the weight of what was written when that is all. What is left over, or fails, is for the
    /// connection's task.
    pub(super) fn write_now(&mut self, commands: VecDeque<Outgoing>, connection: &Connection) -> Option<usize> {
        self.outbound.append(commands, connection.counters());
        // The task leaves a waker of its own when it finds the socket full.
        let mut noop_context = Context::from_waker(Waker::noop());
        match self.outbound.poll_flush(&mut noop_context, &mut self.stream, connection) {
            Poll::Ready(written) => written.ok(),
            Poll::Pending => None,
        }
    }
}

/// The sending side of a connection. Holds nothing while nothing is to be written.
#[derive(Debug, Default)]
pub(super) struct Outbound {
    pieces: VecDeque<Bytes>,
    /// Weight of the commands that the pieces come from.
    weight: usize,
}

impl Outbound {
    /// Whether the socket has taken everything. TLS may hold the last bytes when no piece is left.
    pub(super) fn is_empty(&self) -> bool {
        self.weight == 0
    }

    /// Encodes `commands` behind what is there.
    pub(super) fn append(&mut self, commands: VecDeque<Outgoing>, counters: &Counters) {
        if commands.is_empty() {
            return;
        }
        add(&counters.frames_out, commands.len());
        let mut headers = BytesMut::with_capacity(commands.len() * HEADER_BYTES_ESTIMATE);
        for command in commands {
            self.weight += command.weight();
            let command = command.build();
            frame::encode_head(&command, &mut headers);
            for piece in command.body.pieces() {
                if piece.len() <= COPY_MAX {
                    headers.extend_from_slice(piece);
                } else {
                    self.pieces.push_back(headers.split().freeze());
                    self.pieces.push_back(piece.clone());
                }
            }
        }
        if !headers.is_empty() {
            self.pieces.push_back(headers.freeze());
        }
    }

    /// Writes until nothing is left (ready) or the socket is full (pending). Returns the weight of what was written.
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
            connection.activity().progress.fetch_add(1, Ordering::Relaxed);
            self.advance(written);
        }
        self.pieces = VecDeque::new();
        ready!(Pin::new(stream).poll_flush(context))?;
        Poll::Ready(Ok(std::mem::take(&mut self.weight)))
    }

    fn poll_write(&self, context: &mut Context<'_>, stream: &mut Stream) -> Poll<io::Result<usize>> {
        if let [one] = self.pieces.as_slices().0
            && self.pieces.len() == 1
        {
            return Pin::new(stream).poll_write(context, one);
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
        assert_eq!(written, 0, "the socket took more than there was");
    }
}
