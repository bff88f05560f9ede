//! The socket under `h2`, which by itself reads a few KiB at a time and writes each long frame and each answer to a ping alone.
//!
//! ```text
//! socket --one read--> sieve, mask --> h2 --> all that one poll of the task writes --one write--> socket
//! ```

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::authority::AuthorityMask;
use super::metadata::{CallMetadata, PendingMetadata};
use crate::env::Stream;
use crate::proxy::locked;

/// Bytes of one read, and from which on what is to be written does not wait for more.
const BUFFER_BYTES: usize = 64 << 10;

thread_local! {
    /// One for all connections of a thread, so that an idle one keeps nothing.
    static BURST: RefCell<Vec<u8>> = RefCell::new(vec![0; BUFFER_BYTES]);
    /// The same for writing: it is lent to a connection until that has sent.
    static SPARE: Cell<BytesMut> = Cell::default();
}

/// `h2` has one handle and the connection's task the other.
#[derive(Clone)]
pub(super) struct BufferedSocket(Arc<Mutex<SocketState>>);

struct SocketState {
    stream: Stream,
    mask: AuthorityMask,
    pending_metadata: PendingMetadata,
    /// What `h2` had no room for.
    unread: Bytes,
    unwritten: BytesMut,
    /// The task sends at the end of this poll.
    is_corked: bool,
    /// The socket has not taken all, or TLS still holds some.
    is_stalled: bool,
}

impl BufferedSocket {
    pub(super) fn new(stream: Stream) -> BufferedSocket {
        let (mask, pending_metadata, unread, unwritten, is_corked, is_stalled) = Default::default();
        BufferedSocket(Arc::new(Mutex::new(SocketState {
            stream,
            mask,
            pending_metadata,
            unread,
            unwritten,
            is_corked,
            is_stalled,
        })))
    }

    /// The headers of a new stream that `h2` has not seen.
    pub(super) fn take_metadata(&self, stream: h2::StreamId) -> CallMetadata {
        locked(&self.0).pending_metadata.take(stream.as_u32())
    }

    /// Runs `future`, and sends what each poll of it has written in one piece.
    pub(super) fn corked<F: Future + Unpin>(&self, mut future: F) -> impl Future<Output = io::Result<F::Output>> {
        poll_fn(move |context| {
            locked(&self.0).is_corked = true;
            let polled = Pin::new(&mut future).poll(context);
            let mut state = locked(&self.0);
            state.is_corked = false;
            // One that has stalled is left to `h2`, which may wait for it and flushes whenever the socket wakes the task.
            if !state.is_stalled {
                let _may_be_pending = state.poll_send(context)?;
            }
            polled.map(Ok)
        })
    }
}

impl SocketState {
    fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.is_stalled |= !self.unwritten.is_empty();
        while !self.unwritten.is_empty() {
            match ready!(Pin::new(&mut self.stream).poll_write(context, &self.unwritten))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written if written == self.unwritten.len() => self.unwritten.clear(),
                written => self.unwritten.advance(written),
            }
        }
        if self.is_stalled {
            SPARE.set(std::mem::take(&mut self.unwritten));
            ready!(Pin::new(&mut self.stream).poll_flush(context))?;
            self.is_stalled = false;
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncRead for BufferedSocket {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let state = &mut *locked(&self.0);
        if !state.unread.is_empty() {
            let delivered = state.unread.len().min(buffer.remaining());
            buffer.put_slice(&state.unread.split_to(delivered));
            return Poll::Ready(Ok(()));
        }
        BURST.with_borrow_mut(|read_buffer| {
            let mut read = ReadBuf::new(read_buffer);
            ready!(Pin::new(&mut state.stream).poll_read(context, &mut read))?;
            let kept = state.mask.filter_headers(read.filled_mut(), &mut state.pending_metadata);
            let (delivered, remainder) = read_buffer[..kept].split_at(kept.min(buffer.remaining()));
            buffer.put_slice(delivered);
            state.unread = Bytes::copy_from_slice(remainder);
            Poll::Ready(Ok(()))
        })
    }
}

impl AsyncWrite for BufferedSocket {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let mut state = locked(&self.0);
        if state.is_stalled || state.unwritten.len() >= BUFFER_BYTES {
            ready!(state.poll_send(context))?;
        }
        let taken = bytes.len().min(BUFFER_BYTES);
        if state.unwritten.capacity() == 0 {
            state.unwritten = SPARE.take();
        }
        state.unwritten.extend_from_slice(&bytes[..taken]);
        Poll::Ready(Ok(taken))
    }

    /// Then `h2` copies only the shortest messages into a buffer of its own, which an idle connection would keep.
    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut state = locked(&self.0);
        if state.is_corked && !state.is_stalled { Poll::Ready(Ok(())) } else { state.poll_send(context) }
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut state = locked(&self.0);
        ready!(state.poll_send(context))?;
        Pin::new(&mut state.stream).poll_shutdown(context)
    }
}
