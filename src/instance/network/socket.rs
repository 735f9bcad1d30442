//! A function's socket, backed by a non-blocking host socket. An operation that would block returns
//! [`Errno::AGAIN`]. Its `wait_` counterpart then waits without occupying a thread.

use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustix::event::{PollFd, PollFlags, Timespec};
use rustix::io::Errno;
use rustix::net::{self, AddressFamily, RecvFlags, SendFlags, Shutdown, SocketFlags, SocketType};
use tokio::io::Interest;
use tokio::net::{TcpStream, UdpSocket};

use super::errors::from_io_error;
use super::rules::NetworkProtocol;
use super::usage::{ByteRateLimiter, NetworkMetrics};
use crate::busy_poll::BusyPoll;
use crate::quota::MappingPermit;

/// The maximum number of bytes in one receive, which is enough for any datagram.
const MAX_RECEIVED: usize = 64 << 10;
/// After this many consecutive spurious wake-ups, a wait sleeps for [`SPURIOUS_WAKEUP_BACKOFF`].
const MAX_SPURIOUS_WAKEUPS: u32 = 16;
const SPURIOUS_WAKEUP_BACKOFF: Duration = Duration::from_millis(1);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SocketEvent {
    /// Data, the end of the stream or an error is available.
    Readable,
    /// The send buffer has capacity, or the connection is established.
    Writable,
}

/// The quota, rate limit and metrics that a socket is counted against.
pub struct SocketAccounting {
    pub permit: MappingPermit,
    /// Shared by all of the user's sockets on this node.
    pub limiter: Arc<Mutex<ByteRateLimiter>>,
    pub metrics: Arc<NetworkMetrics>,
}

/// Socket options that the host implements itself, instead of passing them to the kernel.
#[derive(Debug, Clone, Copy, Default)]
pub struct SocketSettings {
    pub nonblocking: bool,
    pub receive_timeout: Option<Duration>,
    pub send_timeout: Option<Duration>,
}

pub struct ReceivedBytes {
    pub bytes: Vec<u8>,
    /// The sender of a datagram.
    pub from: Option<SocketAddr>,
    /// Whether the datagram was larger than the buffer.
    pub is_truncated: bool,
}

/// A duplicate of the socket, registered with the control runtime for readiness events.
enum ReactorSocket {
    Tcp(TcpStream),
    Udp(UdpSocket),
}

impl ReactorSocket {
    fn new(fd: &OwnedFd, protocol: NetworkProtocol) -> std::io::Result<Self> {
        let fd = fd.try_clone()?;
        Ok(match protocol {
            NetworkProtocol::Tcp => Self::Tcp(TcpStream::from_std(fd.into())?),
            NetworkProtocol::Udp => Self::Udp(UdpSocket::from_std(fd.into())?),
        })
    }

    /// Waits for an event and tries the operation once. Returns [`Errno::AGAIN`] on a spurious
    /// wake-up.
    async fn when_ready<T>(
        &self,
        event: SocketEvent,
        operation: impl Fn() -> Result<T, Errno>,
    ) -> Result<T, Errno> {
        let interest = match event {
            SocketEvent::Readable => Interest::READABLE,
            SocketEvent::Writable => Interest::WRITABLE,
        };
        let operation = || operation().map_err(std::io::Error::from);
        let done = match self {
            Self::Tcp(socket) => match socket.ready(interest).await {
                Ok(_) => socket.try_io(interest, operation),
                Err(error) => Err(error),
            },
            Self::Udp(socket) => match socket.ready(interest).await {
                Ok(_) => socket.try_io(interest, operation),
                Err(error) => Err(error),
            },
        };
        done.map_err(|error| from_io_error(&error))
    }
}

pub struct GuestSocket {
    fd: OwnedFd,
    /// Created on the first wait, and again after each `connect`, because tokio never clears the
    /// readiness of a closed connection.
    registration: Mutex<Option<Arc<ReactorSocket>>>,
    pub protocol: NetworkProtocol,
    pub is_v6: bool,
    settings: Mutex<SocketSettings>,
    /// Set if the last reply arrived quickly.
    should_busy_poll: AtomicBool,
    accounting: SocketAccounting,
}

impl GuestSocket {
    /// Creates an unconnected socket.
    pub fn open(
        protocol: NetworkProtocol,
        is_v6: bool,
        accounting: SocketAccounting,
    ) -> Result<Self, Errno> {
        let family = if is_v6 { AddressFamily::INET6 } else { AddressFamily::INET };
        let kind = match protocol {
            NetworkProtocol::Tcp => SocketType::STREAM,
            NetworkProtocol::Udp => SocketType::DGRAM,
        };
        let flags = SocketFlags::NONBLOCK | SocketFlags::CLOEXEC;
        let fd = net::socket_with(family, kind, flags, None)?;
        accounting.metrics.sockets.increment(1.0);
        let (registration, settings) = (Mutex::default(), Mutex::default());
        let should_busy_poll = AtomicBool::new(false);
        Ok(Self { fd, registration, protocol, is_v6, settings, should_busy_poll, accounting })
    }

    /// Returns the host descriptor, for socket options.
    pub fn fd(&self) -> &OwnedFd {
        &self.fd
    }

    pub fn settings(&self) -> SocketSettings {
        *self.settings.lock()
    }

    pub fn update_settings(&self, change: impl FnOnce(&mut SocketSettings)) {
        change(&mut self.settings.lock());
    }

    pub fn bind(&self, address: SocketAddr) -> Result<(), Errno> {
        net::bind(&self.fd, &address)
    }

    /// Starts to connect, and returns [`Errno::INPROGRESS`] if that does not complete at once.
    /// `None` disconnects a UDP socket.
    pub fn connect(&self, address: Option<SocketAddr>) -> Result<(), Errno> {
        *self.registration.lock() = None;
        match address {
            Some(address) => net::connect(&self.fd, &address),
            None => net::connect_unspec(&self.fd),
        }
    }

    /// Waits until the connection is established or fails.
    pub async fn wait_connected(&self, address: SocketAddr) -> Result<(), Errno> {
        let timeout = self.settings().send_timeout;
        // Check by calling `connect` again: after a failure, only that resets the socket for reuse.
        let connected = || match net::connect(&self.fd, &address) {
            Err(Errno::ALREADY) => Err(Errno::AGAIN),
            Err(Errno::ISCONN) => Ok(()),
            done => done,
        };
        match self.when_ready(SocketEvent::Writable, timeout, connected).await {
            Err(Errno::AGAIN) => Err(Errno::INPROGRESS),
            result => result,
        }
    }

    /// Sends as many bytes as possible, or one whole datagram.
    pub fn send(&self, bytes: &[u8], to: Option<SocketAddr>) -> Result<usize, Errno> {
        if !self.throttle_delay().is_zero() {
            return Err(Errno::AGAIN);
        }
        self.send_now(bytes, to)
    }

    /// Like [`send`](Self::send), but waits until the socket is writable.
    pub async fn wait_send(&self, bytes: &[u8], to: Option<SocketAddr>) -> Result<usize, Errno> {
        let timeout = self.settings().send_timeout;
        self.when_ready(SocketEvent::Writable, timeout, || self.send_now(bytes, to)).await
    }

    /// Receives up to `max_len` bytes, or one datagram. With `peek`, the data stays queued.
    pub fn receive(&self, max_len: usize, peek: bool) -> Result<ReceivedBytes, Errno> {
        if !self.throttle_delay().is_zero() {
            return Err(Errno::AGAIN);
        }
        self.receive_now(max_len, peek)
    }

    /// If the last reply arrived quickly, waits briefly for data on this thread. Returns whether
    /// any arrived.
    pub fn busy_poll_readable(&self) -> bool {
        let is_readable = self.should_busy_poll.load(Ordering::Relaxed)
            && self.poll(SocketEvent::Readable, BusyPoll::current().local()).is_ok();
        self.should_busy_poll.store(is_readable, Ordering::Relaxed);
        is_readable
    }

    /// Like [`receive`](Self::receive), but waits for data.
    pub async fn wait_receive(&self, max_len: usize, peek: bool) -> Result<ReceivedBytes, Errno> {
        let timeout = self.settings().receive_timeout;
        let started = Instant::now();
        let receive = || self.receive_now(max_len, peek);
        let received = self.when_ready(SocketEvent::Readable, timeout, receive).await;
        // The threshold allows for the wake-ups in this wait, which busy-polling would avoid.
        self.should_busy_poll
            .store(started.elapsed() < BusyPoll::current().remote(), Ordering::Relaxed);
        received
    }

    pub fn shutdown(&self, how: Shutdown) -> Result<(), Errno> {
        net::shutdown(&self.fd, how)
    }

    /// Returns the local address.
    pub fn address(&self) -> Result<SocketAddr, Errno> {
        net::getsockname(&self.fd)?.try_into()
    }

    pub fn peer(&self) -> Result<SocketAddr, Errno> {
        net::getpeername(&self.fd)?.ok_or(Errno::NOTCONN)?.try_into()
    }

    /// Whether an operation would complete without blocking.
    pub fn is_ready(&self, event: SocketEvent) -> bool {
        self.throttle_delay().is_zero() && self.poll(event, Duration::ZERO) != Err(Errno::AGAIN)
    }

    pub async fn wait_ready(&self, event: SocketEvent) {
        // The next operation reports any error.
        let _result = self.when_ready(event, None, || self.poll(event, Duration::ZERO)).await;
    }

    /// Returns how long the user's rate limit delays the next transfer.
    fn throttle_delay(&self) -> Duration {
        self.accounting.limiter.lock().delay(Instant::now())
    }

    fn send_now(&self, bytes: &[u8], to: Option<SocketAddr>) -> Result<usize, Errno> {
        let sent = match to {
            Some(to) => net::sendto(&self.fd, bytes, SendFlags::NOSIGNAL, &to),
            None => net::send(&self.fd, bytes, SendFlags::NOSIGNAL),
        }?;
        self.accounting.metrics.sent.increment(sent as u64);
        self.accounting.limiter.lock().record(sent, Instant::now());
        Ok(sent)
    }

    fn receive_now(&self, max_len: usize, peek: bool) -> Result<ReceivedBytes, Errno> {
        let mut bytes = vec![0; max_len.min(MAX_RECEIVED)];
        let mut flags = if peek { RecvFlags::PEEK } else { RecvFlags::empty() };
        if self.protocol == NetworkProtocol::Udp {
            // Makes `recvfrom` return the datagram's full length.
            flags |= RecvFlags::TRUNC;
        }
        let (_, len, from) = net::recvfrom(&self.fd, bytes.as_mut_slice(), flags)?;
        bytes.truncate(len);
        self.accounting.metrics.received.increment(bytes.len() as u64);
        self.accounting.limiter.lock().record(bytes.len(), Instant::now());
        let from = from.and_then(|from| from.try_into().ok());
        Ok(ReceivedBytes { bytes, from, is_truncated: len > max_len })
    }

    /// Returns [`Errno::AGAIN`] unless the event occurs within `timeout`, which must be under a
    /// second.
    fn poll(&self, event: SocketEvent, timeout: Duration) -> Result<(), Errno> {
        debug_assert!(timeout < Duration::from_secs(1), "poll ignores whole seconds");
        let flags = match event {
            SocketEvent::Readable => PollFlags::IN,
            SocketEvent::Writable => PollFlags::OUT,
        };
        let timeout = Timespec { tv_sec: 0, tv_nsec: timeout.subsec_nanos().into() };
        match rustix::event::poll(&mut [PollFd::new(&self.fd, flags)], Some(&timeout)) {
            Ok(0) => Err(Errno::AGAIN),
            _ => Ok(()),
        }
    }

    fn registration(&self) -> Result<Arc<ReactorSocket>, Errno> {
        let mut registration = self.registration.lock();
        if let Some(registration) = &*registration {
            return Ok(registration.clone());
        }
        let new =
            ReactorSocket::new(&self.fd, self.protocol).map_err(|error| from_io_error(&error))?;
        Ok(registration.insert(Arc::new(new)).clone())
    }

    /// Retries an operation until it no longer returns [`Errno::AGAIN`]. Returns that error on
    /// timeout.
    async fn when_ready<T>(
        &self,
        event: SocketEvent,
        timeout: Option<Duration>,
        operation: impl Fn() -> Result<T, Errno>,
    ) -> Result<T, Errno> {
        let done = async {
            let delay = self.throttle_delay();
            if !delay.is_zero() {
                tokio::time::sleep(delay).await;
            }
            let registration = self.registration()?;
            for attempt in 1u32.. {
                match registration.when_ready(event, &operation).await {
                    Err(Errno::AGAIN | Errno::INTR) => {}
                    done => return done,
                }
                // A half-closed socket is reported as ready forever, even if the operation would
                // block.
                if attempt.is_multiple_of(MAX_SPURIOUS_WAKEUPS) {
                    tokio::time::sleep(SPURIOUS_WAKEUP_BACKOFF).await;
                }
            }
            Err(Errno::AGAIN)
        };
        match timeout {
            None => done.await,
            Some(timeout) => tokio::time::timeout(timeout, done).await.unwrap_or(Err(Errno::AGAIN)),
        }
    }
}

impl Drop for GuestSocket {
    fn drop(&mut self) {
        self.accounting.metrics.sockets.decrement(1.0);
    }
}

#[cfg(test)]
#[path = "socket_tests.rs"]
mod tests;
