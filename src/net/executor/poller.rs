//! The epoll instance on which the executor's thread sleeps. It watches the socket, and an eventfd
//! for wake-ups.

use std::io;
use std::net::UdpSocket;
use std::os::fd::OwnedFd;
use std::time::Duration;

use rustix::event::epoll::{self, CreateFlags, Event, EventData, EventFlags};
use rustix::event::{EventfdFlags, Timespec, eventfd};

const WAKE_TOKEN: u64 = 0;
const SOCKET_TOKEN: u64 = 1;

/// A set of readiness events, either reported or requested.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct SocketEvents {
    /// Packets have arrived.
    pub read: bool,
    /// The send buffer has free space.
    pub write: bool,
}

#[derive(Debug)]
pub(super) struct ExecutorPoller {
    epoll: OwnedFd,
    wake_fd: OwnedFd,
}

impl ExecutorPoller {
    pub fn new() -> io::Result<Self> {
        let epoll = epoll::create(CreateFlags::CLOEXEC)?;
        let wake_fd = eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?;
        // Every write triggers an edge, so the eventfd never needs to be read.
        let token = EventData::new_u64(WAKE_TOKEN);
        epoll::add(&epoll, &wake_fd, token, EventFlags::IN | EventFlags::ET)?;
        Ok(Self { epoll, wake_fd })
    }

    /// Wakes the thread, or makes its next wait return immediately.
    pub fn wake(&self) {
        // Fails only after 2^64 wake-ups.
        let _ = rustix::io::write(&self.wake_fd, &1u64.to_ne_bytes());
    }

    /// Registers the socket for read events.
    pub fn add(&self, socket: &UdpSocket) -> io::Result<()> {
        Ok(epoll::add(&self.epoll, socket, EventData::new_u64(SOCKET_TOKEN), EventFlags::IN)?)
    }

    /// Changes the events to wait for. This wakes the thread only if one is already pending.
    pub fn set_interest(&self, socket: &UdpSocket, interest: SocketEvents) {
        let mut flags = EventFlags::empty();
        flags.set(EventFlags::IN, interest.read);
        flags.set(EventFlags::OUT, interest.write);
        if let Err(error) =
            epoll::modify(&self.epoll, socket, EventData::new_u64(SOCKET_TOKEN), flags)
        {
            tracing::error!(%error, "failed to update the epoll registration of the data-plane socket");
        }
    }

    /// Waits for events, for at most `timeout` rounded up to milliseconds.
    pub fn wait(&self, timeout: Option<Duration>) -> SocketEvents {
        let timeout = timeout.and_then(|timeout| Timespec::try_from(timeout).ok());
        let mut events =
            [Event { flags: EventFlags::empty(), data: EventData::new_u64(WAKE_TOKEN) }; 2];
        // The only possible error is an interruption by a signal.
        let count = epoll::wait(&self.epoll, &mut events, timeout.as_ref()).unwrap_or(0);
        let socket = events[..count].iter().find(|event| { event.data }.u64() == SOCKET_TOKEN);
        let flags = socket.map_or(EventFlags::empty(), |event| event.flags);
        SocketEvents {
            // Reading clears a pending socket error.
            read: flags.intersects(EventFlags::IN | EventFlags::ERR),
            write: flags.contains(EventFlags::OUT),
        }
    }
}
