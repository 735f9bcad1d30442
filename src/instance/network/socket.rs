//! One socket of a function, which is one of the host's. Every operation either is done at once, fails, or says
//! [`Errno::AGAIN`]; then the same one with `wait` in its name waits, without holding a thread.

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

use super::errors::of_io;
use super::rules::NetworkProtocol;
use super::usage::{BytePace, NetworkMetrics};
use crate::busy_poll::BusyPoll;
use crate::quota::MappingPermit;

/// Most bytes received at once: no datagram is longer.
const MAX_RECEIVED: usize = 64 << 10;
/// So many events in a row without use are followed by a rest.
const MAX_TURNS: u32 = 16;
/// That long.
const REST: Duration = Duration::from_millis(1);

/// What a socket is asked for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SocketEvent {
    /// To have something to read, or an end or an error to tell.
    Readable,
    /// To have room to write, or to be connected.
    Writable,
}

/// What a socket has of its user and its node.
pub struct SocketShare {
    /// Its place.
    pub permit: MappingPermit,
    /// The bytes of its user.
    pub pace: Arc<Mutex<BytePace>>,
    /// Where to count.
    pub metrics: Arc<NetworkMetrics>,
}

/// What the guest set, and the host keeps for itself.
#[derive(Debug, Clone, Copy, Default)]
pub struct SocketSettings {
    /// Whether operations fail instead of waiting.
    pub nonblocking: bool,
    /// Longest wait to receive.
    pub receive_timeout: Option<Duration>,
    /// Longest wait to send.
    pub send_timeout: Option<Duration>,
}

/// What was received.
pub struct ReceivedBytes {
    /// The bytes.
    pub bytes: Vec<u8>,
    /// Who sent a datagram.
    pub from: Option<SocketAddr>,
    /// Whether there was more of it.
    pub is_cut: bool,
}

/// The same socket as the control runtime has it, which tells of its events.
enum SocketWatch {
    Tcp(TcpStream),
    Udp(UdpSocket),
}

impl SocketWatch {
    fn new(fd: &OwnedFd, protocol: NetworkProtocol) -> std::io::Result<Self> {
        let fd = fd.try_clone()?;
        Ok(match protocol {
            NetworkProtocol::Tcp => Self::Tcp(TcpStream::from_std(fd.into())?),
            NetworkProtocol::Udp => Self::Udp(UdpSocket::from_std(fd.into())?),
        })
    }

    /// Waits for an event, and then does something, which says [`Errno::AGAIN`] if it came for nothing.
    async fn when<T>(
        &self,
        event: SocketEvent,
        act: impl Fn() -> Result<T, Errno>,
    ) -> Result<T, Errno> {
        let interest = match event {
            SocketEvent::Readable => Interest::READABLE,
            SocketEvent::Writable => Interest::WRITABLE,
        };
        let act = || act().map_err(std::io::Error::from);
        let done = match self {
            Self::Tcp(socket) => match socket.ready(interest).await {
                Ok(_) => socket.try_io(interest, act),
                Err(error) => Err(error),
            },
            Self::Udp(socket) => match socket.ready(interest).await {
                Ok(_) => socket.try_io(interest, act),
                Err(error) => Err(error),
            },
        };
        done.map_err(|error| of_io(&error))
    }
}

/// A socket.
pub struct GuestSocket {
    fd: OwnedFd,
    /// How the control runtime tells of its events. Made when first it waits, and anew when it connects: what
    /// a closed connection told is never taken back.
    watch: Mutex<Option<Arc<SocketWatch>>>,
    /// TCP or UDP.
    pub protocol: NetworkProtocol,
    /// Whether its addresses are those of IPv6.
    pub is_v6: bool,
    settings: Mutex<SocketSettings>,
    /// Whether the last answer came soon.
    is_quick: AtomicBool,
    share: SocketShare,
}

impl GuestSocket {
    /// A new one, not connected.
    pub fn open(protocol: NetworkProtocol, is_v6: bool, share: SocketShare) -> Result<Self, Errno> {
        let family = if is_v6 { AddressFamily::INET6 } else { AddressFamily::INET };
        let kind = match protocol {
            NetworkProtocol::Tcp => SocketType::STREAM,
            NetworkProtocol::Udp => SocketType::DGRAM,
        };
        let flags = SocketFlags::NONBLOCK | SocketFlags::CLOEXEC;
        let fd = net::socket_with(family, kind, flags, None)?;
        share.metrics.sockets.increment(1.0);
        let (watch, settings) = (Mutex::default(), Mutex::default());
        let is_quick = AtomicBool::new(false);
        Ok(Self { fd, watch, protocol, is_v6, settings, is_quick, share })
    }

    /// The host's descriptor, for its options.
    pub fn fd(&self) -> &OwnedFd {
        &self.fd
    }

    /// What the guest set.
    pub fn settings(&self) -> SocketSettings {
        *self.settings.lock()
    }

    /// Changes what the guest set.
    pub fn set(&self, change: impl FnOnce(&mut SocketSettings)) {
        change(&mut self.settings.lock());
    }

    /// Binds it to an address of this machine.
    pub fn bind(&self, address: SocketAddr) -> Result<(), Errno> {
        net::bind(&self.fd, &address)
    }

    /// Begins to connect; [`Errno::INPROGRESS`] when that takes longer. `None` takes a connection of UDP back.
    pub fn connect(&self, address: Option<SocketAddr>) -> Result<(), Errno> {
        *self.watch.lock() = None;
        match address {
            Some(address) => net::connect(&self.fd, &address),
            None => net::connect_unspec(&self.fd),
        }
    }

    /// Waits until it is connected there, or cannot be.
    pub async fn wait_connected(&self, address: SocketAddr) -> Result<(), Errno> {
        let limit = self.settings().send_timeout;
        // Asked by connecting again, since after an error that alone leaves the socket as it was.
        let connected = || match net::connect(&self.fd, &address) {
            Err(Errno::ALREADY) => Err(Errno::AGAIN),
            Err(Errno::ISCONN) => Ok(()),
            done => done,
        };
        match self.when(SocketEvent::Writable, limit, connected).await {
            Err(Errno::AGAIN) => Err(Errno::INPROGRESS),
            ended => ended,
        }
    }

    /// Sends what it can of these bytes, or a datagram whole.
    pub fn send(&self, bytes: &[u8], to: Option<SocketAddr>) -> Result<usize, Errno> {
        if !self.debt().is_zero() {
            return Err(Errno::AGAIN);
        }
        self.send_now(bytes, to)
    }

    /// The same, once there is room.
    pub async fn wait_send(&self, bytes: &[u8], to: Option<SocketAddr>) -> Result<usize, Errno> {
        let limit = self.settings().send_timeout;
        self.when(SocketEvent::Writable, limit, || self.send_now(bytes, to)).await
    }

    /// Receives so many bytes at most, or one datagram, and leaves them there if it only `peeks`.
    pub fn receive(&self, most: usize, peeks: bool) -> Result<ReceivedBytes, Errno> {
        if !self.debt().is_zero() {
            return Err(Errno::AGAIN);
        }
        self.receive_now(most, peeks)
    }

    /// Waits for bytes on this thread, for a moment, if the last ones came soon; whether some came.
    pub fn comes_at_once(&self) -> bool {
        let comes = self.is_quick.load(Ordering::Relaxed)
            && self.poll(SocketEvent::Readable, BusyPoll::current().local()).is_ok();
        self.is_quick.store(comes, Ordering::Relaxed);
        comes
    }

    /// Receives them, once there are some.
    pub async fn wait_receive(&self, most: usize, peeks: bool) -> Result<ReceivedBytes, Errno> {
        let limit = self.settings().receive_timeout;
        let begin = Instant::now();
        let receive = || self.receive_now(most, peeks);
        let received = self.when(SocketEvent::Readable, limit, receive).await;
        // This wait included wake-ups, which the next one would not need.
        self.is_quick.store(begin.elapsed() < BusyPoll::current().remote(), Ordering::Relaxed);
        received
    }

    /// Ends one direction, or both.
    pub fn shutdown(&self, how: Shutdown) -> Result<(), Errno> {
        net::shutdown(&self.fd, how)
    }

    /// Its own address.
    pub fn address(&self) -> Result<SocketAddr, Errno> {
        net::getsockname(&self.fd)?.try_into()
    }

    /// The address that it is connected to.
    pub fn peer(&self) -> Result<SocketAddr, Errno> {
        net::getpeername(&self.fd)?.ok_or(Errno::NOTCONN)?.try_into()
    }

    /// Whether an operation would end at once.
    pub fn is_ready(&self, event: SocketEvent) -> bool {
        self.debt().is_zero() && self.poll(event, Duration::ZERO) != Err(Errno::AGAIN)
    }

    /// Waits until one would.
    pub async fn wait_ready(&self, event: SocketEvent) {
        // An error is for the operation to tell.
        let _told = self.when(event, None, || self.poll(event, Duration::ZERO)).await;
    }

    /// How long its user must wait until more bytes may go.
    fn debt(&self) -> Duration {
        self.share.pace.lock().wait(Instant::now())
    }

    fn send_now(&self, bytes: &[u8], to: Option<SocketAddr>) -> Result<usize, Errno> {
        let sent = match to {
            Some(to) => net::sendto(&self.fd, bytes, SendFlags::NOSIGNAL, &to),
            None => net::send(&self.fd, bytes, SendFlags::NOSIGNAL),
        }?;
        self.share.metrics.sent.increment(sent as u64);
        self.share.pace.lock().spend(sent, Instant::now());
        Ok(sent)
    }

    fn receive_now(&self, most: usize, peeks: bool) -> Result<ReceivedBytes, Errno> {
        let mut bytes = vec![0; most.min(MAX_RECEIVED)];
        let mut flags = if peeks { RecvFlags::PEEK } else { RecvFlags::empty() };
        if self.protocol == NetworkProtocol::Udp {
            // Tells how long the datagram was.
            flags |= RecvFlags::TRUNC;
        }
        let (_, len, from) = net::recvfrom(&self.fd, bytes.as_mut_slice(), flags)?;
        bytes.truncate(len);
        self.share.metrics.received.increment(bytes.len() as u64);
        self.share.pace.lock().spend(bytes.len(), Instant::now());
        let from = from.and_then(|from| from.try_into().ok());
        Ok(ReceivedBytes { bytes, from, is_cut: len > most })
    }

    /// [`Errno::AGAIN`] if nothing comes of this event within less than a second.
    fn poll(&self, event: SocketEvent, within: Duration) -> Result<(), Errno> {
        let flags = match event {
            SocketEvent::Readable => PollFlags::IN,
            SocketEvent::Writable => PollFlags::OUT,
        };
        let within = Timespec { tv_sec: 0, tv_nsec: within.subsec_nanos().into() };
        match rustix::event::poll(&mut [PollFd::new(&self.fd, flags)], Some(&within)) {
            Ok(0) => Err(Errno::AGAIN),
            _ => Ok(()),
        }
    }

    fn watch(&self) -> Result<Arc<SocketWatch>, Errno> {
        let mut watch = self.watch.lock();
        if let Some(watch) = &*watch {
            return Ok(watch.clone());
        }
        let new = SocketWatch::new(&self.fd, self.protocol).map_err(|error| of_io(&error))?;
        Ok(watch.insert(Arc::new(new)).clone())
    }

    /// Does something once it can be done: it says [`Errno::AGAIN`] until then, and past the limit.
    async fn when<T>(
        &self,
        event: SocketEvent,
        limit: Option<Duration>,
        act: impl Fn() -> Result<T, Errno>,
    ) -> Result<T, Errno> {
        let done = async {
            let debt = self.debt();
            if !debt.is_zero() {
                tokio::time::sleep(debt).await;
            }
            let watch = self.watch()?;
            for turn in 1u32.. {
                match watch.when(event, &act).await {
                    Err(Errno::AGAIN | Errno::INTR) => {}
                    done => return done,
                }
                // What was closed in part is told again and again, also where it changes nothing.
                if turn.is_multiple_of(MAX_TURNS) {
                    tokio::time::sleep(REST).await;
                }
            }
            Err(Errno::AGAIN)
        };
        match limit {
            None => done.await,
            Some(limit) => tokio::time::timeout(limit, done).await.unwrap_or(Err(Errno::AGAIN)),
        }
    }
}

impl Drop for GuestSocket {
    fn drop(&mut self) {
        self.share.metrics.sockets.decrement(1.0);
    }
}

#[cfg(test)]
#[path = "socket_tests.rs"]
mod tests;
