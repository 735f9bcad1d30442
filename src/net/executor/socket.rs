//! The data-plane socket. While another thread busy-polls it, incoming packets do not wake the
//! executor's thread.

use std::future::poll_fn;
use std::io::{self, IoSliceMut};
use std::net::{SocketAddr, UdpSocket};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker, ready};

use futures_util::task::AtomicWaker;
use parking_lot::Mutex;
use quinn::udp::{RecvMeta, Transmit, UdpSocketState};
use quinn::{AsyncUdpSocket, UdpPoller};

use super::batch::SendBatch;
use super::poller::{ExecutorPoller, SocketEvents};

#[derive(Debug)]
pub(super) struct DataPlaneSocket {
    socket: UdpSocket,
    state: UdpSocketState,
    poller: Arc<ExecutorPoller>,
    /// Whether a read is likely to return packets. Epoll is level-triggered, so a spurious `false`
    /// loses nothing.
    readable: AtomicBool,
    endpoint: AtomicWaker,
    /// The last send found the buffer full.
    full: AtomicBool,
    waiters: Mutex<SocketWaiters>,
    /// Packets that were accepted but not yet sent.
    batch: Mutex<SendBatch>,
    /// Whether the batch has grown since the flusher was last polled.
    has_grown: AtomicBool,
    flusher: AtomicWaker,
}

#[derive(Debug, Default)]
struct SocketWaiters {
    /// The number of other threads that are busy-polling the socket.
    readers: usize,
    /// The connections that wait for space in the send buffer, without duplicates.
    writers: Vec<Waker>,
}

impl SocketWaiters {
    fn interest(&self) -> SocketEvents {
        SocketEvents { read: self.readers == 0, write: !self.writers.is_empty() }
    }
}

/// Marks its thread as busy-polling the socket until it is dropped.
pub(super) struct SocketReader(Arc<DataPlaneSocket>);

impl DataPlaneSocket {
    /// Makes the socket non-blocking and registers it with `poller`.
    pub fn new(socket: UdpSocket, poller: Arc<ExecutorPoller>) -> io::Result<Self> {
        let state = UdpSocketState::new((&socket).into())?;
        poller.add(&socket)?;
        Ok(Self {
            socket,
            state,
            poller,
            readable: AtomicBool::new(true),
            endpoint: AtomicWaker::new(),
            full: AtomicBool::new(false),
            waiters: Mutex::default(),
            batch: Mutex::default(),
            has_grown: AtomicBool::new(false),
            flusher: AtomicWaker::new(),
        })
    }

    /// Wakes the endpoint, so that it tries to read.
    pub fn mark_readable(&self) {
        self.readable.store(true, Ordering::Release);
        self.endpoint.wake();
    }

    /// Wakes the tasks that wait for these events.
    pub fn dispatch(&self, events: SocketEvents) {
        if events.read {
            self.mark_readable();
        }
        if events.write {
            self.full.store(false, Ordering::Release);
            let writers = self.update_waiters(|waiters| std::mem::take(&mut waiters.writers));
            writers.into_iter().for_each(Waker::wake);
        }
    }

    /// Stops packets from waking the executor's thread while the caller polls the socket.
    pub fn start_polling(self: &Arc<Self>) -> SocketReader {
        self.update_waiters(|waiters| waiters.readers += 1);
        SocketReader(Arc::clone(self))
    }

    /// Sends the batch whenever a pass through the run queue has added nothing to it.
    pub async fn run_flusher(socket: Weak<Self>) {
        poll_fn(|cx| {
            let Some(socket) = socket.upgrade() else { return Poll::Ready(()) };
            socket.flusher.register(cx.waker());
            ready!(socket.poll_writable(cx));
            let has_grown = socket.has_grown.swap(false, Ordering::Relaxed);
            if has_grown || socket.flush(&mut socket.batch.lock()).is_err() {
                cx.waker().wake_by_ref();
            }
            Poll::Pending
        })
        .await;
    }

    fn flush(&self, batch: &mut SendBatch) -> io::Result<()> {
        if let Some(joined) = batch.joined() {
            self.send(&joined)?;
            batch.clear();
        }
        Ok(())
    }

    /// The only possible error is a full send buffer.
    fn send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        let sent = self.state.send((&self.socket).into(), transmit);
        sent.inspect_err(|_| self.full.store(true, Ordering::Release))
    }

    fn poll_writable(&self, cx: &Context<'_>) -> Poll<()> {
        if !self.full.load(Ordering::Acquire) {
            return Poll::Ready(());
        }
        self.update_waiters(|waiters| {
            if !waiters.writers.iter().any(|known| known.will_wake(cx.waker())) {
                waiters.writers.push(cx.waker().clone());
            }
        });
        Poll::Pending
    }

    fn update_waiters<T>(&self, change: impl FnOnce(&mut SocketWaiters) -> T) -> T {
        let mut waiters = self.waiters.lock();
        let before = waiters.interest();
        let result = change(&mut waiters);
        if waiters.interest() != before {
            self.poller.set_interest(&self.socket, waiters.interest());
        }
        result
    }
}

impl SocketReader {
    pub fn mark_readable(&self) {
        self.0.mark_readable();
    }
}

impl Drop for SocketReader {
    fn drop(&mut self) {
        self.0.update_waiters(|waiters| waiters.readers -= 1);
    }
}

impl AsyncUdpSocket for DataPlaneSocket {
    fn poll_recv(
        &self,
        cx: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        metas: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        self.endpoint.register(cx.waker());
        if !self.readable.swap(false, Ordering::AcqRel) {
            return Poll::Pending;
        }
        // Errors other than `WouldBlock` concern single packets, and must not stop the endpoint.
        let Ok(count) = self.state.recv((&self.socket).into(), buffers, metas) else {
            return Poll::Pending;
        };
        if count == buffers.len() {
            self.readable.store(true, Ordering::Release);
        }
        Poll::Ready(Ok(count))
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        let mut batch = self.batch.lock();
        if !batch.try_push(transmit) {
            self.flush(&mut batch)?;
            if !batch.try_push(transmit) {
                return self.send(transmit);
            }
        }
        if batch.expects_more() || self.flush(&mut batch).is_err() {
            self.has_grown.store(true, Ordering::Relaxed);
            self.flusher.wake();
        }
        Ok(())
    }

    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Box::pin(WritablePoller(self))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }

    fn max_transmit_segments(&self) -> usize {
        self.state.max_gso_segments()
    }

    fn max_receive_segments(&self) -> usize {
        self.state.gro_segments()
    }

    fn may_fragment(&self) -> bool {
        self.state.may_fragment()
    }
}

/// Notifies a connection when the socket becomes writable.
#[derive(Debug)]
struct WritablePoller(Arc<DataPlaneSocket>);

impl UdpPoller for WritablePoller {
    fn poll_writable(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.poll_writable(cx).map(Ok)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn socket() -> Arc<DataPlaneSocket> {
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        Arc::new(DataPlaneSocket::new(socket, Arc::new(ExecutorPoller::new().unwrap())).unwrap())
    }

    #[test]
    fn a_packet_wakes_the_thread_once_no_other_one_reads() {
        let socket = socket();
        let readers = [socket.start_polling(), socket.start_polling()];
        socket.socket.send_to(b"packet", socket.local_addr().unwrap()).unwrap();
        for reader in readers {
            assert!(!socket.poller.wait(Some(Duration::from_millis(20))).read);
            drop(reader);
        }
        assert!(socket.poller.wait(Some(Duration::from_secs(20))).read);
    }

    #[test]
    fn a_blocked_connection_resumes_when_the_socket_is_writable() {
        let socket = socket();
        let mut poller = socket.clone().create_io_poller();
        let mut is_writable =
            || poller.as_mut().poll_writable(&mut Context::from_waker(Waker::noop())).is_ready();
        socket.full.store(true, Ordering::Release);
        assert!(!is_writable());
        socket.dispatch(socket.poller.wait(Some(Duration::from_secs(20))));
        assert!(is_writable());
        assert_eq!(socket.poller.wait(Some(Duration::ZERO)), SocketEvents::default());
    }
}
