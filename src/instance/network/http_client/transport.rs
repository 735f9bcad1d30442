//! The byte stream of a connection: a metered TCP socket, with or without TLS.

use std::io::{self, ErrorKind, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Instant;

use rustix::event::{PollFd, PollFlags, Timespec};
use rustix::io::Errno;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::Sleep;

use crate::network::socket::SocketAccounting;

/// After this many consecutive reads the socket yields, because hyper would skip an endless series
/// of interim responses without ever returning.
const MAX_CONSECUTIVE_READS: u32 = 16;

/// A socket that counts against its user's quota and bandwidth.
pub struct MeteredSocket {
    stream: TcpStream,
    accounting: SocketAccounting,
    throttle: Option<Pin<Box<Sleep>>>,
    consecutive_reads: u32,
}

impl MeteredSocket {
    pub fn new(stream: TcpStream, accounting: SocketAccounting) -> Self {
        accounting.metrics.sockets.increment(1.0);
        Self { stream, accounting, throttle: None, consecutive_reads: 0 }
    }

    /// Asks the kernel, because the reactor runs on another thread and may lag behind. A request
    /// must not be sent on a connection that is known to be closed.
    fn has_input(&self) -> bool {
        let mut entries = [PollFd::new(&self.stream, PollFlags::IN)];
        rustix::event::poll(&mut entries, Some(&Timespec::default())) == Ok(1)
    }

    /// Waits until the user is within the bandwidth limit.
    fn poll_throttle(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if self.throttle.is_none() {
            let delay = self.accounting.limiter.lock().delay(Instant::now());
            self.throttle = (!delay.is_zero()).then(|| Box::pin(tokio::time::sleep(delay)));
        }
        if let Some(sleep) = &mut self.throttle {
            ready!(sleep.as_mut().poll(context));
            self.throttle = None;
        }
        Poll::Ready(())
    }
}

impl Drop for MeteredSocket {
    fn drop(&mut self) {
        self.accounting.metrics.sockets.decrement(1.0);
    }
}

impl AsyncRead for MeteredSocket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let reads = std::mem::take(&mut self.consecutive_reads);
        if reads == MAX_CONSECUTIVE_READS {
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        // Only a read that has data may use up a delay. Otherwise a write, which hyper attempts
        // after a read, would always find that a new delay has begun.
        let is_reported = self.stream.poll_read_ready(context)?.is_ready();
        if !is_reported && !self.has_input() {
            return Poll::Pending;
        }
        ready!(self.poll_throttle(context));
        let before = buffer.filled().len();
        if is_reported {
            ready!(Pin::new(&mut self.stream).poll_read(context, buffer))?;
        } else {
            match rustix::io::read(&self.stream, buffer.initialize_unfilled()) {
                Err(Errno::AGAIN) => return Poll::Pending,
                count => buffer.advance(count?),
            }
        }
        self.consecutive_reads = reads + 1;
        let count = buffer.filled().len() - before;
        self.accounting.metrics.received.increment(count as u64);
        self.accounting.limiter.lock().record(count, Instant::now());
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for MeteredSocket {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_throttle(context));
        let count = match ready!(Pin::new(&mut self.stream).poll_write_vectored(context, slices)) {
            // A server that rejects an upload often responds and closes at once. A write error
            // would discard that response, so the outcome is left to the reading side, which gets
            // either the response or the end of the stream.
            Err(error)
                if matches!(error.kind(), ErrorKind::BrokenPipe | ErrorKind::ConnectionReset) =>
            {
                return Poll::Pending;
            }
            result => result?,
        };
        self.accounting.metrics.sent.increment(count as u64);
        self.accounting.limiter.lock().record(count, Instant::now());
        Poll::Ready(Ok(count))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

pub trait DuplexStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> DuplexStream for T {}

/// The stream that hyper uses.
pub struct HttpTransport {
    pub stream: Box<dyn DuplexStream>,
    /// Whether all that was written has reached the kernel. hyper reports a connection as idle
    /// before that.
    pub is_flushed: Arc<AtomicBool>,
}

impl AsyncRead for HttpTransport {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Poll::Ready(match ready!(Pin::new(&mut self.stream).poll_read(context, buffer)) {
            // Many servers close without TLS's `close_notify`. hyper still detects the truncation
            // of a body that has a length or is chunked.
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => Ok(()),
            result => result,
        })
    }
}

impl AsyncWrite for HttpTransport {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.is_flushed.store(false, Ordering::Relaxed);
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(Pin::new(&mut self.stream).poll_flush(context))?;
        self.is_flushed.store(true, Ordering::Relaxed);
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        // The response is complete, so a server that no longer reads is not worth waiting for.
        let _ = Pin::new(&mut self.stream).poll_shutdown(context);
        Poll::Ready(Ok(()))
    }
}
