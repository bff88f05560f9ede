//! A buffering layer between the socket and `h2`. Without it, `h2` reads only a few KiB at a time, and makes a separate
//! write for each long frame and each ping response.
//!
//! ```text
//! socket --one read--> header_filter, authority --> h2 --> output of one poll of the task --one write--> socket
//! ```
//!
//! Before `h2` sees the input, the module `header_filter` removes request headers and extracts the values that the
//! Proxy uses, and `authority` overwrites the `:authority` header.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes, BytesMut};
use mqcontainer_env::Stream;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::authority::HeaderRewriter;
use super::metadata::{CallMetadata, PendingMetadata};

/// The size of one read. Buffered output that reaches this size is written without waiting for more.
const BUFFER_BYTES: usize = 64 << 10;

thread_local! {
    /// The read buffer. All connections of a thread share it, so that an idle connection holds no buffer.
    static READ_BUFFER: RefCell<Vec<u8>> = RefCell::new(vec![0; BUFFER_BYTES]);
    /// The thread's spare write buffer. A connection borrows it until its output has been written.
    static SPARE_WRITE_BUFFER: Cell<BytesMut> = Cell::default();
}

/// A shared handle to the socket. `h2` holds one clone and the connection's task holds the other.
#[derive(Clone)]
pub(super) struct BufferedSocket(Arc<Mutex<SocketState>>);

struct SocketState {
    stream: Stream,
    /// Filters the received headers, and overwrites the `:authority` value, which `h2` might reject.
    header_rewriter: HeaderRewriter,
    /// The header values that the filter has extracted for HTTP/2 streams that `h2` has not yet passed to the Proxy.
    pending_metadata: PendingMetadata,
    /// Received bytes that did not fit into the read buffer of `h2`.
    unread: Bytes,
    /// Output of `h2` that the socket has not accepted yet.
    unwritten: BytesMut,
    /// Whether flushes are deferred until the task's current poll ends, in the manner of `TCP_CORK`.
    is_corked: bool,
    /// Whether a write is incomplete: the socket has not accepted all output, or the TLS layer still buffers some.
    has_unfinished_write: bool,
}

impl BufferedSocket {
    pub(super) fn new(stream: Stream) -> BufferedSocket {
        let (header_rewriter, pending_metadata, unread, unwritten, is_corked, has_unfinished_write) =
            Default::default();
        BufferedSocket(Arc::new(Mutex::new(SocketState {
            stream,
            header_rewriter,
            pending_metadata,
            unread,
            unwritten,
            is_corked,
            has_unfinished_write,
        })))
    }

    /// Removes and returns the header values that the filter has extracted for a new HTTP/2 stream.
    pub(super) fn take_metadata(&self, stream: h2::StreamId) -> CallMetadata {
        self.0.lock().pending_metadata.take(stream.as_u32())
    }

    /// Runs `future` with flushes deferred during each poll, so that the output of a poll becomes a single write.
    pub(super) fn corked<F: Future + Unpin>(&self, mut future: F) -> impl Future<Output = io::Result<F::Output>> {
        poll_fn(move |context| {
            self.0.lock().is_corked = true;
            let polled = Pin::new(&mut future).poll(context);
            let mut state = self.0.lock();
            state.is_corked = false;
            // Do not resume an unfinished write here: `h2` may be waiting for the socket to become writable, and could
            // miss that wake-up. `h2` flushes by itself whenever the socket wakes the task.
            if !state.has_unfinished_write {
                let _send_result = state.poll_send(context)?;
            }
            polled.map(Ok)
        })
    }
}

impl SocketState {
    /// Writes `unwritten` to the socket and flushes it. The emptied buffer becomes the thread's spare write buffer.
    fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.has_unfinished_write |= !self.unwritten.is_empty();
        while !self.unwritten.is_empty() {
            match ready!(Pin::new(&mut self.stream).poll_write(context, &self.unwritten))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written if written == self.unwritten.len() => self.unwritten.clear(),
                written => self.unwritten.advance(written),
            }
        }
        if self.has_unfinished_write {
            SPARE_WRITE_BUFFER.set(std::mem::take(&mut self.unwritten));
            ready!(Pin::new(&mut self.stream).poll_flush(context))?;
            self.has_unfinished_write = false;
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncRead for BufferedSocket {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let state = &mut *self.0.lock();
        if !state.unread.is_empty() {
            let delivered = state.unread.len().min(buffer.remaining());
            buffer.put_slice(&state.unread.split_to(delivered));
            return Poll::Ready(Ok(()));
        }
        READ_BUFFER.with_borrow_mut(|read_buffer| {
            let mut read = ReadBuf::new(read_buffer);
            ready!(Pin::new(&mut state.stream).poll_read(context, &mut read))?;
            let filtered_len = state.header_rewriter.filter_headers(read.filled_mut(), &mut state.pending_metadata);
            let (delivered, remainder) = read_buffer[..filtered_len].split_at(filtered_len.min(buffer.remaining()));
            buffer.put_slice(delivered);
            state.unread = Bytes::copy_from_slice(remainder);
            Poll::Ready(Ok(()))
        })
    }
}

impl AsyncWrite for BufferedSocket {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let mut state = self.0.lock();
        if state.has_unfinished_write || state.unwritten.len() >= BUFFER_BYTES {
            ready!(state.poll_send(context))?;
        }
        let accepted_len = bytes.len().min(BUFFER_BYTES);
        if state.unwritten.capacity() == 0 {
            state.unwritten = SPARE_WRITE_BUFFER.take();
        }
        state.unwritten.extend_from_slice(&bytes[..accepted_len]);
        Poll::Ready(Ok(accepted_len))
    }

    /// Claims support for vectored writes, because `h2` then copies only very short payloads into its own write buffer
    /// and passes longer ones on directly. That keeps its buffer small, which matters because an idle connection
    /// retains it.
    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut state = self.0.lock();
        if state.is_corked && !state.has_unfinished_write { Poll::Ready(Ok(())) } else { state.poll_send(context) }
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut state = self.0.lock();
        ready!(state.poll_send(context))?;
        Pin::new(&mut state.stream).poll_shutdown(context)
    }
}
