//! What the hub's thread sleeps in: an epoll of the socket and of a bell.

use std::io;
use std::net::UdpSocket;
use std::os::fd::OwnedFd;
use std::time::Duration;

use rustix::event::epoll::{self, CreateFlags, Event, EventData, EventFlags};
use rustix::event::{EventfdFlags, Timespec, eventfd};

const BELL: u64 = 0;
const SOCKET: u64 = 1;

/// What a socket can do, or what is waited for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct SocketEvents {
    /// Packets have arrived.
    pub read: bool,
    /// Its buffer has room.
    pub write: bool,
}

/// The epoll and the bell.
#[derive(Debug)]
pub(super) struct HubPoller {
    epoll: OwnedFd,
    bell: OwnedFd,
}

impl HubPoller {
    /// Without a socket yet.
    pub fn new() -> io::Result<Self> {
        let epoll = epoll::create(CreateFlags::CLOEXEC)?;
        let bell = eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?;
        // Each write is an edge, so the bell is never read.
        epoll::add(&epoll, &bell, EventData::new_u64(BELL), EventFlags::IN | EventFlags::ET)?;
        Ok(Self { epoll, bell })
    }

    /// Wakes the thread, or keeps it from its next sleep.
    pub fn ring(&self) {
        // Fails only after 2^64 rings.
        let _ = rustix::io::write(&self.bell, &1u64.to_ne_bytes());
    }

    /// Waits for the packets of this socket from now on.
    pub fn add(&self, socket: &UdpSocket) -> io::Result<()> {
        Ok(epoll::add(&self.epoll, socket, EventData::new_u64(SOCKET), EventFlags::IN)?)
    }

    /// Changes what is waited for. That wakes the thread only if it is there already.
    pub fn wait_for(&self, socket: &UdpSocket, wanted: SocketEvents) {
        let mut flags = EventFlags::empty();
        flags.set(EventFlags::IN, wanted.read);
        flags.set(EventFlags::OUT, wanted.write);
        if let Err(error) = epoll::modify(&self.epoll, socket, EventData::new_u64(SOCKET), flags) {
            tracing::error!(%error, "the data plane cannot wait for its socket");
        }
    }

    /// Sleeps for so long at most, rounded up to milliseconds.
    pub fn wait(&self, most: Option<Duration>) -> SocketEvents {
        let most = most.and_then(|most| Timespec::try_from(most).ok());
        let mut events = [Event { flags: EventFlags::empty(), data: EventData::new_u64(BELL) }; 2];
        // The only error is a signal.
        let count = epoll::wait(&self.epoll, &mut events, most.as_ref()).unwrap_or(0);
        let socket = events[..count].iter().find(|event| { event.data }.u64() == SOCKET);
        let flags = socket.map_or(EventFlags::empty(), |event| event.flags);
        SocketEvents {
            // An error of the socket goes away by reading.
            read: flags.intersects(EventFlags::IN | EventFlags::ERR),
            write: flags.contains(EventFlags::OUT),
        }
    }
}
