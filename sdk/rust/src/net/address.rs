//! Name resolution, which `std::net::ToSocketAddrs` lacks on WASI.

use std::io::{Error, ErrorKind, Result};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV4, SocketAddrV6};

use super::socket;

/// A value that resolves to socket addresses. It is implemented for the same types as
/// `std::net::ToSocketAddrs`, such as `"host:port"` and `("host", port)`.
pub trait ToSocketAddrs {
    /// Returns the addresses, looking up a host name if necessary.
    fn socket_addrs(&self) -> Result<Vec<SocketAddr>>;
}

macro_rules! literal_addresses {
    ($($type:ty),*) => {$(
        impl ToSocketAddrs for $type {
            fn socket_addrs(&self) -> Result<Vec<SocketAddr>> {
                Ok(vec![SocketAddr::from(*self)])
            }
        }
    )*};
}

literal_addresses!(SocketAddr, SocketAddrV4, SocketAddrV6);
literal_addresses!((IpAddr, u16), (Ipv4Addr, u16), (Ipv6Addr, u16));

impl ToSocketAddrs for (&str, u16) {
    fn socket_addrs(&self) -> Result<Vec<SocketAddr>> {
        let (host, port) = *self;
        let found = host.parse().map(|ip| vec![ip]).or_else(|_| socket::resolve(host))?;
        Ok(found.into_iter().map(|ip| SocketAddr::new(ip, port)).collect())
    }
}

impl ToSocketAddrs for (String, u16) {
    fn socket_addrs(&self) -> Result<Vec<SocketAddr>> {
        (self.0.as_str(), self.1).socket_addrs()
    }
}

impl ToSocketAddrs for str {
    fn socket_addrs(&self) -> Result<Vec<SocketAddr>> {
        if let Ok(address) = self.parse() {
            return Ok(vec![address]);
        }
        let parts = self.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?)));
        let invalid = || Error::new(ErrorKind::InvalidInput, format!("{self:?} is not HOST:PORT"));
        parts.ok_or_else(invalid)?.socket_addrs()
    }
}

impl ToSocketAddrs for String {
    fn socket_addrs(&self) -> Result<Vec<SocketAddr>> {
        self.as_str().socket_addrs()
    }
}

impl ToSocketAddrs for [SocketAddr] {
    fn socket_addrs(&self) -> Result<Vec<SocketAddr>> {
        Ok(self.to_vec())
    }
}

impl<T: ToSocketAddrs + ?Sized> ToSocketAddrs for &T {
    fn socket_addrs(&self) -> Result<Vec<SocketAddr>> {
        (**self).socket_addrs()
    }
}

/// Tries each address in turn. Returns the first success or the last error.
pub(super) fn try_each<T>(
    addresses: impl ToSocketAddrs,
    mut attempt: impl FnMut(SocketAddr) -> Result<T>,
) -> Result<T> {
    let mut last_error = None;
    for address in addresses.socket_addrs()? {
        match attempt(address) {
            Ok(done) => return Ok(done),
            Err(error) => last_error = Some(error),
        }
    }
    Err(last_error.unwrap_or_else(|| Error::new(ErrorKind::InvalidInput, "there is no address")))
}
