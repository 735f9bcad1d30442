//! TCP connections.

use std::io::{Error, ErrorKind, Read, Result, Write};
use std::net::{Shutdown, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use super::address::{try_each, ToSocketAddrs};
use super::socket::{common_methods, Socket, SocketOption, PEEK, TCP};

/// WASI's `EINPROGRESS`, with which a connect fails when the send timeout expires.
const IN_PROGRESS: i32 = 26;

/// A TCP connection, like `std::net::TcpStream`. Dropping it closes the connection.
#[derive(Debug)]
pub struct TcpStream(Arc<Socket>);

impl TcpStream {
    /// Connects to the first of the addresses that accepts.
    pub fn connect(addresses: impl ToSocketAddrs) -> Result<Self> {
        try_each(addresses, |address| {
            let socket = Socket::open(address, TCP)?;
            socket.connect(address)?;
            Ok(Self(Arc::new(socket)))
        })
    }

    /// Connects, or fails with `TimedOut`.
    pub fn connect_timeout(address: &SocketAddr, timeout: Duration) -> Result<Self> {
        let stream = Self(Arc::new(Socket::open(*address, TCP)?));
        stream.set_write_timeout(Some(timeout))?;
        stream.0.connect(*address).map_err(|error| match error.raw_os_error() {
            Some(IN_PROGRESS) => ErrorKind::TimedOut.into(),
            _ => error,
        })?;
        stream.set_write_timeout(None)?;
        Ok(stream)
    }

    /// Reads without removing the data from the queue.
    pub fn peek(&self, into: &mut [u8]) -> Result<usize> {
        Ok(self.0.receive(into, PEEK)?.0)
    }

    /// Closes one direction or both.
    pub fn shutdown(&self, how: Shutdown) -> Result<()> {
        self.0.shutdown(how)
    }

    /// Disables or enables Nagle's algorithm.
    pub fn set_nodelay(&self, nodelay: bool) -> Result<()> {
        self.0.set(SocketOption::NoDelay, nodelay.into())
    }

    /// Whether Nagle's algorithm is disabled.
    pub fn nodelay(&self) -> Result<bool> {
        Ok(self.0.get(SocketOption::NoDelay)? != 0)
    }

    common_methods!();
}

macro_rules! read_and_write {
    ($($type:ty),*) => {$(
        impl Read for $type {
            fn read(&mut self, into: &mut [u8]) -> Result<usize> {
                Ok(self.0.receive(into, 0)?.0)
            }
        }

        impl Write for $type {
            fn write(&mut self, data: &[u8]) -> Result<usize> {
                self.0.send(data, None)
            }

            fn flush(&mut self) -> Result<()> {
                Ok(())
            }
        }
    )*};
}

read_and_write!(TcpStream, &TcpStream);
