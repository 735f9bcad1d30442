//! UDP sockets.

use std::io::{Error, Result};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use super::address::{try_each, ToSocketAddrs};
use super::socket::{common_methods, Socket, SocketOption, PEEK, UDP};

/// A UDP socket, like `std::net::UdpSocket` without broadcast and multicast. It receives only from
/// the addresses that the function may send to. A datagram is truncated to the buffer it is read into.
#[derive(Debug)]
pub struct UdpSocket(Arc<Socket>);

impl UdpSocket {
    /// Creates a socket with a local address, usually `"0.0.0.0:0"` or `"[::]:0"`.
    pub fn bind(addresses: impl ToSocketAddrs) -> Result<Self> {
        try_each(addresses, |address| {
            let socket = Socket::open(address, UDP)?;
            socket.bind(address)?;
            Ok(Self(Arc::new(socket)))
        })
    }

    /// Sets the only peer, for [`send`](Self::send) and [`recv`](Self::recv).
    pub fn connect(&self, addresses: impl ToSocketAddrs) -> Result<()> {
        try_each(addresses, |address| self.0.connect(address))
    }

    /// Sends a datagram to the connected peer.
    pub fn send(&self, data: &[u8]) -> Result<usize> {
        self.0.send(data, None)
    }

    /// Sends a datagram to the first of the addresses that this socket can send to.
    pub fn send_to(&self, data: &[u8], addresses: impl ToSocketAddrs) -> Result<usize> {
        try_each(addresses, |address| self.0.send(data, Some(address)))
    }

    /// Receives a datagram.
    pub fn recv(&self, into: &mut [u8]) -> Result<usize> {
        Ok(self.recv_from(into)?.0)
    }

    /// Receives a datagram, and returns its length and its sender.
    pub fn recv_from(&self, into: &mut [u8]) -> Result<(usize, SocketAddr)> {
        self.0.receive(into, 0)
    }

    /// Like [`recv`](Self::recv), but leaves the datagram in the queue.
    pub fn peek(&self, into: &mut [u8]) -> Result<usize> {
        Ok(self.peek_from(into)?.0)
    }

    /// Like [`recv_from`](Self::recv_from), but leaves the datagram in the queue.
    pub fn peek_from(&self, into: &mut [u8]) -> Result<(usize, SocketAddr)> {
        self.0.receive(into, PEEK)
    }

    common_methods!();
}
