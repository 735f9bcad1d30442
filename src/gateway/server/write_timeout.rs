//! A write timeout for clients that stop reading.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Sleep;

/// As an extension of an HTTP/1 response, lets its client stall for this much longer than usual.
#[derive(Debug, Clone, Copy)]
pub struct ExtraWriteTime(pub Duration);

/// The [`ExtraWriteTime`] of a connection's current response, in seconds. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct WriteAllowance(Arc<AtomicU64>);

impl WriteAllowance {
    pub fn observe<B>(&self, response: &http::Response<B>) {
        let extra = response.extensions().get::<ExtraWriteTime>();
        self.0.store(extra.map_or(0, |extra| extra.0.as_secs()), Ordering::Relaxed);
    }
}

/// A stream whose writes fail with [`io::ErrorKind::TimedOut`] after making no progress for
/// `limit`. Otherwise an unread response would hold its memory forever.
pub struct WriteDeadline<S> {
    stream: S,
    limit: Duration,
    allowance: WriteAllowance,
    /// Armed while a write waits.
    blocked: Option<Pin<Box<Sleep>>>,
}

impl<S> WriteDeadline<S> {
    pub fn new(stream: S, limit: Duration) -> Self {
        Self { stream, limit, allowance: WriteAllowance::default(), blocked: None }
    }

    pub fn allowance(&self) -> WriteAllowance {
        self.allowance.clone()
    }

    pub fn into_inner(self) -> S {
        self.stream
    }

    fn apply_timeout<T>(
        &mut self,
        cx: &mut Context<'_>,
        result: Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if result.is_ready() {
            self.blocked = None;
            return result;
        }
        let limit = self.limit + Duration::from_secs(self.allowance.0.load(Ordering::Relaxed));
        let sleep = self.blocked.get_or_insert_with(|| Box::pin(tokio::time::sleep(limit)));
        let reason = "the client stopped reading the response";
        sleep.as_mut().poll(cx).map(|()| Err(io::Error::new(io::ErrorKind::TimedOut, reason)))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for WriteDeadline<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for WriteDeadline<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let result = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.apply_timeout(cx, result)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let result = Pin::new(&mut self.stream).poll_write_vectored(cx, slices);
        self.apply_timeout(cx, result)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let result = Pin::new(&mut self.stream).poll_flush(cx);
        self.apply_timeout(cx, result)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let result = Pin::new(&mut self.stream).poll_shutdown(cx);
        self.apply_timeout(cx, result)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_blocked_write_times_out() {
        let (ours, _theirs) = tokio::io::duplex(4);
        let mut ours = WriteDeadline::new(ours, Duration::from_secs(30));
        let started = tokio::time::Instant::now();
        let error = ours.write_all(b"12345").await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        assert_eq!(started.elapsed(), Duration::from_secs(30));
    }

    #[tokio::test(start_paused = true)]
    async fn progress_resets_the_timeout() {
        let (ours, mut theirs) = tokio::io::duplex(1);
        let mut ours = WriteDeadline::new(ours, Duration::from_secs(30));
        let reader = tokio::spawn(async move {
            for _ in 0..5 {
                tokio::time::sleep(Duration::from_secs(20)).await;
                theirs.read_u8().await.unwrap();
            }
        });
        ours.write_all(b"12345").await.unwrap();
        reader.await.unwrap();
    }
}
