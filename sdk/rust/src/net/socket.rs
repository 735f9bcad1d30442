//! The host's socket calls, which return negated WASI error numbers.

use std::io::{Error, ErrorKind, Result};
use std::net::{IpAddr, Shutdown, SocketAddr, SocketAddrV6};
use std::ptr;
use std::time::Duration;

pub const TCP: u32 = 6;
pub const UDP: u32 = 17;
/// The flag of [`Socket::receive`] that leaves the data in the queue.
pub const PEEK: u32 = 1;

/// The most addresses of one name that are tried.
const MAX_ADDRESSES: usize = 32;

#[derive(Clone, Copy)]
pub enum SocketOption {
    Error = 1,
    Nonblocking = 4,
    ReceiveTimeout = 5,
    SendTimeout = 6,
    NoDelay = 9,
    HopLimit = 14,
}

#[derive(Clone, Copy, Default)]
#[repr(C)]
struct HostAddress {
    /// An IPv4 address uses the first four bytes.
    ip: [u8; 16],
    scope: u32,
    port: u16,
    version: u8,
    is_truncated: u8,
}

#[repr(C)]
struct Buffer {
    start: *const u8,
    len: usize,
}

#[link(wasm_import_module = "faasm")]
extern "C" {
    fn socket_connect(fd: u32, to: &HostAddress) -> i32;
    fn socket_bind(fd: u32, at: &HostAddress) -> i32;
    fn socket_send(fd: u32, data: &Buffer, n: usize, flags: u32, to: *const HostAddress) -> i32;
    fn socket_receive(fd: u32, into: &Buffer, n: usize, flags: u32, from: &mut HostAddress) -> i32;
    fn socket_shutdown(fd: u32, how: u32) -> i32;
    fn socket_address(fd: u32, of_peer: u32, into: &mut HostAddress) -> i32;
    fn socket_get(fd: u32, option: u32) -> i64;
    fn socket_set(fd: u32, option: u32, value: i64) -> i32;
    fn socket_resolve(name: *const u8, n: usize, into: *mut HostAddress, capacity: usize) -> i32;
    #[link_name = "socket"]
    fn socket_open(version: u32, protocol: u32) -> i32;
}

#[link(wasm_import_module = "wasi_snapshot_preview1")]
extern "C" {
    fn fd_close(fd: u32) -> i32;
}

fn check(returned: impl Into<i64>) -> Result<u64> {
    let returned = returned.into();
    u64::try_from(returned).map_err(|_| Error::from_raw_os_error(-returned as i32))
}

impl From<SocketAddr> for HostAddress {
    fn from(address: SocketAddr) -> Self {
        let mut host = Self { port: address.port(), ..Self::default() };
        match address {
            SocketAddr::V4(address) => {
                host.ip[..4].copy_from_slice(&address.ip().octets());
                Self { version: 4, ..host }
            }
            SocketAddr::V6(address) => {
                Self { ip: address.ip().octets(), scope: address.scope_id(), version: 6, ..host }
            }
        }
    }
}

impl From<HostAddress> for SocketAddr {
    fn from(HostAddress { ip, scope, port, version, .. }: HostAddress) -> Self {
        match version {
            6 => SocketAddrV6::new(ip.into(), port, 0, scope).into(),
            _ => ([ip[0], ip[1], ip[2], ip[3]], port).into(),
        }
    }
}

pub fn resolve(name: &str) -> Result<Vec<IpAddr>> {
    let mut found = [HostAddress::default(); MAX_ADDRESSES];
    // SAFETY: the host reads the name, and writes at most that many addresses.
    let count =
        unsafe { socket_resolve(name.as_ptr(), name.len(), found.as_mut_ptr(), found.len()) };
    let count = check(count).map_err(|error| match error.kind() {
        ErrorKind::NotFound => Error::new(error.kind(), format!("unknown host {name}")),
        kind => Error::new(kind, format!("failed to look up {name}: {error}")),
    })?;
    Ok(found[..count as usize].iter().map(|address| SocketAddr::from(*address).ip()).collect())
}

/// An open descriptor, which is closed on drop.
#[derive(Debug)]
pub struct Socket(u32);

impl Socket {
    /// Opens a socket of the same IP version as `address`.
    pub fn open(address: SocketAddr, protocol: u32) -> Result<Self> {
        // SAFETY: no memory is named.
        check(unsafe { socket_open(if address.is_ipv4() { 4 } else { 6 }, protocol) })
            .map(|fd| Self(fd as u32))
    }

    pub fn connect(&self, to: SocketAddr) -> Result<()> {
        // SAFETY: the host reads the address.
        check(unsafe { socket_connect(self.0, &to.into()) }).map(drop)
    }

    pub fn bind(&self, at: SocketAddr) -> Result<()> {
        // SAFETY: the host reads the address.
        check(unsafe { socket_bind(self.0, &at.into()) }).map(drop)
    }

    pub fn send(&self, data: &[u8], to: Option<SocketAddr>) -> Result<usize> {
        let (data, to) = (Buffer { start: data.as_ptr(), len: data.len() }, to.map(Into::into));
        let to = to.as_ref().map_or(ptr::null(), |to| to as *const HostAddress);
        // SAFETY: the host reads the slice, and the address unless it is null.
        check(unsafe { socket_send(self.0, &data, 1, 0, to) }).map(|len| len as usize)
    }

    /// Returns the number of bytes and, for a datagram, its sender.
    pub fn receive(&self, into: &mut [u8], flags: u32) -> Result<(usize, SocketAddr)> {
        let into = Buffer { start: into.as_mut_ptr(), len: into.len() };
        let mut from = HostAddress::default();
        // SAFETY: the host writes within the mutable slice, and the address.
        let len = check(unsafe { socket_receive(self.0, &into, 1, flags, &mut from) })?;
        Ok((len as usize, from.into()))
    }

    pub fn shutdown(&self, how: Shutdown) -> Result<()> {
        let how = match how {
            Shutdown::Read => 1,
            Shutdown::Write => 2,
            Shutdown::Both => 3,
        };
        // SAFETY: no memory is named.
        check(unsafe { socket_shutdown(self.0, how) }).map(drop)
    }

    pub fn address(&self, of_peer: bool) -> Result<SocketAddr> {
        let mut address = HostAddress::default();
        // SAFETY: the host writes the address.
        check(unsafe { socket_address(self.0, of_peer.into(), &mut address) })?;
        Ok(address.into())
    }

    pub fn get(&self, option: SocketOption) -> Result<u64> {
        // SAFETY: no memory is named.
        check(unsafe { socket_get(self.0, option as u32) })
    }

    pub fn set(&self, option: SocketOption, value: i64) -> Result<()> {
        // SAFETY: no memory is named.
        check(unsafe { socket_set(self.0, option as u32, value) }).map(drop)
    }

    pub fn timeout(&self, option: SocketOption) -> Result<Option<Duration>> {
        self.get(option).map(|micros| (micros > 0).then(|| Duration::from_micros(micros)))
    }

    pub fn set_timeout(&self, option: SocketOption, timeout: Option<Duration>) -> Result<()> {
        let micros = match timeout {
            None => 0,
            Some(Duration::ZERO) => {
                return Err(Error::new(ErrorKind::InvalidInput, "a timeout cannot be zero"));
            }
            Some(timeout) => timeout.as_micros().max(1).try_into().unwrap_or(i64::MAX),
        };
        self.set(option, micros)
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        // SAFETY: this value owns the descriptor. As in `std`, a failure to close is ignored.
        unsafe { fd_close(self.0) };
    }
}

/// The methods that TCP and UDP sockets share, for a tuple struct around a shared [`Socket`].
macro_rules! common_methods {
    () => {
        /// The local address.
        pub fn local_addr(&self) -> Result<SocketAddr> {
            self.0.address(false)
        }

        /// The address that the socket is connected to.
        pub fn peer_addr(&self) -> Result<SocketAddr> {
            self.0.address(true)
        }

        /// Another handle to the same socket, which stays open until both are dropped.
        pub fn try_clone(&self) -> Result<Self> {
            Ok(Self(self.0.clone()))
        }

        /// Makes a read fail with `WouldBlock` after this time, which must not be zero.
        pub fn set_read_timeout(&self, timeout: Option<Duration>) -> Result<()> {
            self.0.set_timeout(SocketOption::ReceiveTimeout, timeout)
        }

        /// Makes a write fail with `WouldBlock` after this time, which must not be zero.
        pub fn set_write_timeout(&self, timeout: Option<Duration>) -> Result<()> {
            self.0.set_timeout(SocketOption::SendTimeout, timeout)
        }

        /// The timeout of reads.
        pub fn read_timeout(&self) -> Result<Option<Duration>> {
            self.0.timeout(SocketOption::ReceiveTimeout)
        }

        /// The timeout of writes.
        pub fn write_timeout(&self) -> Result<Option<Duration>> {
            self.0.timeout(SocketOption::SendTimeout)
        }

        /// Makes operations fail with `WouldBlock` instead of waiting.
        pub fn set_nonblocking(&self, nonblocking: bool) -> Result<()> {
            self.0.set(SocketOption::Nonblocking, nonblocking.into())
        }

        /// Sets the hop limit of outgoing packets.
        pub fn set_ttl(&self, ttl: u32) -> Result<()> {
            self.0.set(SocketOption::HopLimit, ttl.into())
        }

        /// The hop limit of outgoing packets.
        pub fn ttl(&self) -> Result<u32> {
            self.0.get(SocketOption::HopLimit).map(|ttl| ttl as u32)
        }

        /// Returns and clears the pending error.
        pub fn take_error(&self) -> Result<Option<Error>> {
            let code = self.0.get(SocketOption::Error)?;
            Ok((code != 0).then(|| Error::from_raw_os_error(code as i32)))
        }
    };
}
pub(super) use common_methods;
