//! The address of a node: an IP address or a DNS name, and a port.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// With a port, a name of this length still fits in the member table's 256 bytes.
const MAX_NAME_BYTES: usize = 250;
/// The limit of DNS (RFC 1035).
const MAX_LABEL_BYTES: usize = 63;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AddressError {
    #[error("`{}` is neither an IP address nor a DNS name", .0.escape_debug())]
    Host(String),
    #[error(
        "`{}` is not HOST:PORT, such as 10.0.0.1:7001, [fd00::1]:7001 or node1.example.org:7001",
        .0.escape_debug()
    )]
    HostPort(String),
}

/// An IP address, or a DNS name in lower case and without a trailing dot.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum Host {
    Ip(IpAddr),
    Name(Arc<str>),
}

impl Host {
    /// Whether it is a loopback address or `localhost`. Other names are not resolved.
    pub fn is_loopback(&self) -> bool {
        match self {
            Self::Ip(ip) => ip.is_loopback(),
            Self::Name(name) => &**name == "localhost",
        }
    }

    /// Whether it is `0.0.0.0` or `::`.
    pub fn is_wildcard(&self) -> bool {
        matches!(self, Self::Ip(ip) if ip.is_unspecified())
    }

    pub fn with_port(&self, port: u16) -> HostPort {
        match self {
            Self::Ip(ip) => HostPort::Ip(SocketAddr::new(*ip, port)),
            Self::Name(name) => HostPort::Name(name.clone(), port),
        }
    }
}

impl FromStr for Host {
    type Err = AddressError;

    fn from_str(text: &str) -> Result<Self, AddressError> {
        let text = text.trim();
        let bracketed = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
        if let Ok(ip) = bracketed.unwrap_or(text).parse() {
            return Ok(Self::Ip(ip));
        }
        let name = text.strip_suffix('.').unwrap_or(text);
        // Underscores are not valid in host names, but the names of containers have them.
        let is_label = |label: &str| {
            (1..=MAX_LABEL_BYTES).contains(&label.len())
                && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
                && !label.starts_with('-')
                && !label.ends_with('-')
        };
        // A name that ends in a number is a mistyped IP address.
        let is_number = |label: &str| label.bytes().all(|byte| byte.is_ascii_digit());
        if name.len() > MAX_NAME_BYTES
            || !name.split('.').all(is_label)
            || name.rsplit('.').next().is_some_and(is_number)
        {
            return Err(AddressError::Host(text.to_owned()));
        }
        Ok(Self::Name(name.to_ascii_lowercase().into()))
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ip(ip) => ip.fmt(f),
            Self::Name(name) => name.fmt(f),
        }
    }
}

impl From<IpAddr> for Host {
    fn from(ip: IpAddr) -> Self {
        Self::Ip(ip)
    }
}

impl TryFrom<String> for Host {
    type Error = AddressError;

    fn try_from(text: String) -> Result<Self, AddressError> {
        text.parse()
    }
}

impl From<Host> for String {
    fn from(host: Host) -> Self {
        host.to_string()
    }
}

/// A [`Host`] and a port.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum HostPort {
    Ip(SocketAddr),
    Name(Arc<str>, u16),
}

impl HostPort {
    pub fn host(&self) -> Host {
        match self {
            Self::Ip(address) => Host::Ip(address.ip()),
            Self::Name(name, _) => Host::Name(name.clone()),
        }
    }

    pub fn port(&self) -> u16 {
        match self {
            Self::Ip(address) => address.port(),
            Self::Name(_, port) => *port,
        }
    }

    pub fn set_port(&mut self, new: u16) {
        match self {
            Self::Ip(address) => address.set_port(new),
            Self::Name(_, port) => *port = new,
        }
    }

    /// See [`Host::is_loopback`].
    pub fn is_loopback(&self) -> bool {
        self.host().is_loopback()
    }

    /// Whether others can connect to it: it is not a wildcard, and its port is not 0.
    pub fn is_dialable(&self) -> bool {
        self.port() != 0 && !self.host().is_wildcard()
    }

    /// Returns the socket addresses, at least one. Blocks while a name is resolved.
    pub fn resolve(&self) -> std::io::Result<Vec<SocketAddr>> {
        let found: Vec<SocketAddr> = match self {
            Self::Ip(address) => vec![*address],
            Self::Name(name, port) => {
                std::net::ToSocketAddrs::to_socket_addrs(&(&**name, *port))?.collect()
            }
        };
        if found.is_empty() {
            return Err(std::io::Error::other("the name has no address"));
        }
        Ok(found)
    }

    /// The address to bind in order to be reached here. It prefers IPv4, so that all nodes with
    /// dual-stack names choose the same family. Blocks while a name is resolved.
    pub fn resolve_for_binding(&self) -> std::io::Result<SocketAddr> {
        let found = self.resolve()?;
        Ok(found.iter().copied().find(SocketAddr::is_ipv4).unwrap_or(found[0]))
    }
}

impl FromStr for HostPort {
    type Err = AddressError;

    fn from_str(text: &str) -> Result<Self, AddressError> {
        let text = text.trim();
        if let Ok(address) = text.parse() {
            return Ok(Self::Ip(address));
        }
        let parts = text.rsplit_once(':').map(|(host, port)| (host.parse(), port.parse()));
        match parts {
            Some((Ok(Host::Name(name)), Ok(port))) => Ok(Self::Name(name, port)),
            _ => Err(AddressError::HostPort(text.to_owned())),
        }
    }
}

impl fmt::Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ip(address) => address.fmt(f),
            Self::Name(name, port) => write!(f, "{name}:{port}"),
        }
    }
}

impl From<SocketAddr> for HostPort {
    fn from(address: SocketAddr) -> Self {
        Self::Ip(address)
    }
}

impl TryFrom<String> for HostPort {
    type Error = AddressError;

    fn try_from(text: String) -> Result<Self, AddressError> {
        text.parse()
    }
}

impl From<HostPort> for String {
    fn from(address: HostPort) -> Self {
        address.to_string()
    }
}

/// What the command line adds to a node's advertised addresses.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LocalAddresses {
    /// The address that the HTTP API binds; if unset, the advertised one.
    pub http: Option<SocketAddr>,
    /// The address that QUIC binds; if unset, the advertised one.
    pub quic: Option<SocketAddr>,
    /// Further QUIC addresses at which to look for members that have moved.
    pub seeds: Vec<HostPort>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_normalised() {
        for (text, normal) in [
            ("10.0.0.1:7001", "10.0.0.1:7001"),
            (" [FD00::1]:7001\r\n", "[fd00::1]:7001"),
            ("Node-1.Example.ORG.:80", "node-1.example.org:80"),
            ("project_n1:0", "project_n1:0"),
        ] {
            assert_eq!(text.parse::<HostPort>().unwrap().to_string(), normal);
        }
        assert_eq!("[::1]".parse::<Host>(), "::1".parse());
    }

    #[test]
    fn malformed_addresses_are_rejected() {
        let long = format!("{}org:1", "a.".repeat(124));
        for text in [
            "",
            ":1",
            "node",
            "node:65536",
            "10.0.0.256:1",
            "fd00::1:7001",
            "a..b:1",
            "-a:1",
            "a b:1",
            "https://node:1",
            "n\u{f6}de:1",
            &long,
        ] {
            assert!(text.parse::<HostPort>().is_err(), "{text}");
        }
    }
}
