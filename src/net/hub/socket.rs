//! The data-plane socket. While another thread busy-polls it, incoming packets do not wake the
//! executor's thread.

use std::io::{self, IoSliceMut};
use std::net::{SocketAddr, UdpSocket};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Waker};

use futures_util::task::AtomicWaker;
use parking_lot::Mutex;
use quinn::udp::{RecvMeta, Transmit, UdpSocketState};
use quinn::{AsyncUdpSocket, UdpPoller};

use super::poller::{HubPoller, SocketEvents};

#[derive(Debug)]
pub(super) struct HubSocket {
    socket: UdpSocket,
    state: UdpSocketState,
    poller: Arc<HubPoller>,
    /// Whether a read is likely to return packets. Epoll is level-triggered, so a spurious `false`
    /// loses nothing.
    readable: AtomicBool,
    endpoint: AtomicWaker,
    /// The last send found the buffer full.
    full: AtomicBool,
    waits: Mutex<SocketWaits>,
}

#[derive(Debug, Default)]
struct SocketWaits {
    /// The number of other threads that are busy-polling the socket.
    readers: usize,
    /// The connections that wait for space in the send buffer, without duplicates.
    writers: Vec<Waker>,
}

impl SocketWaits {
    fn wanted(&self) -> SocketEvents {
        SocketEvents { read: self.readers == 0, write: !self.writers.is_empty() }
    }
}

/// Marks its thread as busy-polling the socket until it is dropped.
pub(super) struct SocketReader<'a>(&'a HubSocket);

impl HubSocket {
    /// Makes the socket non-blocking and registers it with `poller`.
    pub fn new(socket: UdpSocket, poller: Arc<HubPoller>) -> io::Result<Self> {
        let state = UdpSocketState::new((&socket).into())?;
        poller.add(&socket)?;
        Ok(Self {
            socket,
            state,
            poller,
            readable: AtomicBool::new(true),
            endpoint: AtomicWaker::new(),
            full: AtomicBool::new(false),
            waits: Mutex::default(),
        })
    }

    /// Wakes the endpoint, so that it tries to read.
    pub fn may_read(&self) {
        self.readable.store(true, Ordering::Release);
        self.endpoint.wake();
    }

    /// Wakes the tasks that wait for these events.
    pub fn notice(&self, events: SocketEvents) {
        if events.read {
            self.may_read();
        }
        if events.write {
            self.full.store(false, Ordering::Release);
            let writers = self.change(|waits| std::mem::take(&mut waits.writers));
            writers.into_iter().for_each(Waker::wake);
        }
    }

    /// Stops packets from waking the executor's thread while the caller polls the socket.
    pub fn read_elsewhere(&self) -> SocketReader<'_> {
        self.change(|waits| waits.readers += 1);
        SocketReader(self)
    }

    fn change<T>(&self, change: impl FnOnce(&mut SocketWaits) -> T) -> T {
        let mut waits = self.waits.lock();
        let before = waits.wanted();
        let changed = change(&mut waits);
        if waits.wanted() != before {
            self.poller.wait_for(&self.socket, waits.wanted());
        }
        changed
    }
}

impl Drop for SocketReader<'_> {
    fn drop(&mut self) {
        self.0.change(|waits| waits.readers -= 1);
    }
}

impl AsyncUdpSocket for HubSocket {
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
        // The only possible error is a full send buffer.
        let sent = self.state.send((&self.socket).into(), transmit);
        sent.inspect_err(|_| self.full.store(true, Ordering::Release))
    }

    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Box::pin(SendRoom(self))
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
struct SendRoom(Arc<HubSocket>);

impl UdpPoller for SendRoom {
    fn poll_writable(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !self.0.full.load(Ordering::Acquire) {
            return Poll::Ready(Ok(()));
        }
        self.0.change(|waits| {
            if !waits.writers.iter().any(|known| known.will_wake(cx.waker())) {
                waits.writers.push(cx.waker().clone());
            }
        });
        Poll::Pending
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn socket() -> Arc<HubSocket> {
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        Arc::new(HubSocket::new(socket, Arc::new(HubPoller::new().unwrap())).unwrap())
    }

    #[test]
    fn a_packet_wakes_the_thread_once_no_other_one_reads() {
        let socket = socket();
        let readers = [socket.read_elsewhere(), socket.read_elsewhere()];
        socket.socket.send_to(b"packet", socket.local_addr().unwrap()).unwrap();
        for reader in readers {
            assert!(!socket.poller.wait(Some(Duration::from_millis(20))).read);
            drop(reader);
        }
        assert!(socket.poller.wait(Some(Duration::from_secs(20))).read);
    }

    #[test]
    fn a_connection_that_found_the_buffer_full_goes_on_when_there_is_room() {
        let socket = socket();
        let mut room = socket.clone().create_io_poller();
        let mut has_room =
            || room.as_mut().poll_writable(&mut Context::from_waker(Waker::noop())).is_ready();
        socket.full.store(true, Ordering::Release);
        assert!(!has_room());
        socket.notice(socket.poller.wait(Some(Duration::from_secs(20))));
        assert!(has_room());
        assert_eq!(socket.poller.wait(Some(Duration::ZERO)), SocketEvents::default());
    }
}
