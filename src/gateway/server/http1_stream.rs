//! The connection under hyper's HTTP/1 server.
//!
//! HTTP/1.0 has no chunks, so a body of unknown length ends with its connection. Only a TCP reset
//! can tell the client that such a body is incomplete. The socket is set to close that way before
//! the response is written, so that the kernel also sends the reset if the node is killed.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::HttpBody;
use axum::response::Response;
use http::Version;
use http::header::CONTENT_LENGTH;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::peer_reset::PeerResetObserver;
use super::tls::ClientStream;

/// Whether a connection has a response that ends only with the connection. Clones share the value.
#[derive(Clone, Default)]
pub struct CloseDelimited(Arc<AtomicBool>);

impl CloseDelimited {
    /// Must see each response before it is written. `version` is that of its request.
    pub fn observe(&self, version: Version, response: &Response) {
        if version == Version::HTTP_10
            && response.body().size_hint().exact().is_none()
            && !response.headers().contains_key(CONTENT_LENGTH)
        {
            self.0.store(true, Ordering::Relaxed);
        }
    }
}

pub struct Http1Stream {
    stream: ClientStream,
    close_delimited: CloseDelimited,
    resets_on_close: bool,
    peer_reset: PeerResetObserver,
}

impl Http1Stream {
    pub fn new(stream: ClientStream, close_delimited: CloseDelimited) -> Self {
        Self {
            stream,
            close_delimited,
            resets_on_close: false,
            peer_reset: PeerResetObserver::default(),
        }
    }

    pub fn peer_reset(&self) -> PeerResetObserver {
        self.peer_reset.clone()
    }

    fn note_error<T>(&self, result: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        if let Poll::Ready(Err(error)) = &result {
            self.peer_reset.on_error(error);
        }
        result
    }

    /// Returns the stream for an orderly close, or resets it if that would make a partial response
    /// look complete.
    pub fn finish(mut self, is_complete: bool) -> Option<ClientStream> {
        if is_complete && let Err(error) = self.set_reset_on_close(false) {
            tracing::debug!(%error, "failed to close an HTTP connection");
        }
        (!self.resets_on_close).then_some(self.stream)
    }

    fn set_reset_on_close(&mut self, resets: bool) -> io::Result<()> {
        if resets != self.resets_on_close {
            let timeout = resets.then_some(Duration::ZERO);
            rustix::net::sockopt::set_socket_linger(self.stream.socket(), timeout)?;
            self.resets_on_close = resets;
        }
        Ok(())
    }

    fn writer(&mut self) -> io::Result<Pin<&mut ClientStream>> {
        self.set_reset_on_close(self.close_delimited.0.load(Ordering::Relaxed))?;
        Ok(Pin::new(&mut self.stream))
    }
}

impl AsyncRead for Http1Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let result = Pin::new(&mut self.stream).poll_read(cx, buffer);
        self.note_error(result)
    }
}

impl AsyncWrite for Http1Stream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let result = self.writer()?.poll_write(cx, bytes);
        self.note_error(result)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let result = self.writer()?.poll_write_vectored(cx, slices);
        self.note_error(result)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    /// Only flushes, because the server closes the stream after [`Self::finish`]. hyper's own
    /// `poll_without_shutdown` does not wait for its buffer to be flushed.
    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_flush(cx)
    }
}
