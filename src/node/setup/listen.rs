//! The addresses that a node binds and advertises, from its options and its previous start.

use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, UdpSocket};
use std::str::FromStr;
use std::time::{Duration, Instant};

use faasm_config::{AddressError, Host, HostPort, NodeAddress};
use faasm_types::id::NodeId;
use tokio::net::TcpSocket;

use super::error::SetupError;

const DEFAULT_HTTP_PORT: u16 = 7001;
const DEFAULT_QUIC_PORT: u16 = 7101;
/// How long a killed node may still hold its addresses, because the kernel frees its memory first.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Waits briefly until both addresses are free. If they remain in use, the subsequent bind reports
/// the error.
pub fn wait_until_free(http: SocketAddr, quic: SocketAddr) {
    let taken =
        |bound: std::io::Result<()>| bound.is_err_and(|error| error.kind() == ErrorKind::AddrInUse);
    wait_for_release(|| taken(probe_tcp(http)) || taken(UdpSocket::bind(quic).map(drop)));
}

/// Checks that a listener could bind `address`. It does not listen, because a client that
/// connected meanwhile would be reset.
pub fn probe_tcp(address: SocketAddr) -> std::io::Result<()> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(true)?;
    socket.bind(address)
}

/// Waits briefly for something that a killed node may still hold. Returns whether it was released.
pub(super) fn wait_for_release(mut is_held: impl FnMut() -> bool) -> bool {
    let deadline = Instant::now() + RELEASE_TIMEOUT;
    while is_held() {
        if Instant::now() >= deadline {
            return false;
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    true
}

/// The socket address that a node binds for `address`.
pub fn socket_address(address: &HostPort) -> Result<SocketAddr, SetupError> {
    address.resolve_for_binding().map_err(|error| SetupError::Resolve(address.clone(), error))
}

/// The requested addresses, named after the options of `faasm node`. At a restart, an omitted one
/// keeps its previous value.
#[derive(Debug, Clone, Default)]
pub struct ListenAddresses {
    pub listen: Option<Host>,
    pub http: Option<HostPort>,
    pub quic: Option<HostPort>,
    pub advertise: Option<Host>,
    pub advertise_http: Option<HostPort>,
    pub advertise_quic: Option<HostPort>,
}

/// Another node's address, whose port defaults to that of this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OtherNode {
    pub host: Host,
    port: Option<u16>,
}

impl OtherNode {
    pub fn or_port(&self, default: u16) -> HostPort {
        self.host.with_port(self.port.unwrap_or(default))
    }
}

impl FromStr for OtherNode {
    type Err = AddressError;

    fn from_str(text: &str) -> Result<Self, AddressError> {
        match text.parse::<Host>() {
            Ok(host) => Ok(Self { host, port: None }),
            Err(error) if !text.contains(':') => Err(error),
            Err(_) => text
                .parse()
                .map(|address: HostPort| Self { host: address.host(), port: Some(address.port()) }),
        }
    }
}

/// One port of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Binding {
    pub listen: HostPort,
    pub advertised: HostPort,
}

/// Both ports of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeBindings {
    pub http: Binding,
    pub quic: Binding,
}

impl NodeBindings {
    /// The bindings of a node that listens on the addresses that it advertises.
    pub fn direct(address: &NodeAddress) -> Self {
        let same = |at: &HostPort| Binding { listen: at.clone(), advertised: at.clone() };
        Self { http: same(&address.http), quic: same(&address.quic) }
    }

    pub fn advertised(&self, node: NodeId) -> NodeAddress {
        let (quic, http) = (self.quic.advertised.clone(), self.http.advertised.clone());
        NodeAddress { id: node.0, quic, http, zone: None }
    }

    /// The HTTP and QUIC addresses to bind.
    pub fn sockets(&self) -> Result<(SocketAddr, SocketAddr), SetupError> {
        Ok((socket_address(&self.http.listen)?, socket_address(&self.quic.listen)?))
    }

    /// Checks that both addresses can be bound, and replaces port 0 with a free port.
    pub fn try_bind(mut self) -> Result<Self, SetupError> {
        let (http, quic) = self.sockets()?;
        wait_until_free(http, quic);
        let tcp = TcpListener::bind(http).and_then(|socket| socket.local_addr());
        let udp = UdpSocket::bind(quic).and_then(|socket| socket.local_addr());
        for (binding, bound) in [(&mut self.http, tcp), (&mut self.quic, udp)] {
            let port =
                bound.map_err(|error| SetupError::Bind(binding.listen.clone(), error))?.port();
            binding.listen.set_port(port);
            if binding.advertised.port() == 0 {
                binding.advertised.set_port(port);
            }
        }
        Ok(self)
    }
}

impl ListenAddresses {
    /// The addresses of a new node, checked and with port 0 replaced by a free port.
    pub fn resolve(&self) -> Result<NodeBindings, SetupError> {
        self.apply(None)?.try_bind()
    }

    /// Applies the options to the addresses of the previous start, if there was one.
    pub fn apply(&self, previous: Option<&NodeBindings>) -> Result<NodeBindings, SetupError> {
        let http = (self.http.as_ref(), self.advertise_http.as_ref());
        let http = self.binding(http, previous.map(|old| &old.http), DEFAULT_HTTP_PORT);
        let quic = (self.quic.as_ref(), self.advertise_quic.as_ref());
        let quic = self.binding(quic, previous.map(|old| &old.quic), DEFAULT_QUIC_PORT);
        let bindings = NodeBindings { http, quic };
        if previous == Some(&bindings) {
            return Ok(bindings);
        }
        for Binding { advertised, .. } in [&bindings.http, &bindings.quic] {
            if advertised.host().is_wildcard() {
                return Err(SetupError::Wildcard(advertised.clone()));
            }
        }
        Ok(bindings)
    }

    /// Chooses the addresses of one port, given the two options that are specific to it.
    fn binding(
        &self,
        (listen, advertised): (Option<&HostPort>, Option<&HostPort>),
        previous: Option<&Binding>,
        default_port: u16,
    ) -> Binding {
        let new_host = advertised.map(HostPort::host).or_else(|| self.advertise.clone());
        let port = previous.map_or(default_port, |old| old.listen.port());
        let mut listen = match (listen, &self.listen, previous) {
            (Some(listen), ..) => listen.clone(),
            (None, Some(host), _) => host.with_port(port),
            (None, None, Some(old)) => old.listen.clone(),
            (None, None, None) => default_listen_host(new_host.as_ref()).with_port(port),
        };
        // A restart with the first start's command line keeps the port that was picked then.
        if listen.port() == 0 && previous.is_some() {
            listen.set_port(port);
        }
        // An advertised host or port follows the listen address only if it was the same before.
        let kept_host = previous
            .filter(|old| old.advertised.host() != old.listen.host() || listen.host().is_wildcard())
            .map(|old| old.advertised.host());
        let kept_port = previous
            .filter(|old| old.advertised.port() != old.listen.port())
            .map(|old| old.advertised.port());
        let port = advertised.map(HostPort::port).filter(|port| *port != 0).or(kept_port);
        let mut advertised = match new_host.or(kept_host) {
            Some(host) => host.with_port(0),
            None => listen.clone(),
        };
        advertised.set_port(port.unwrap_or(listen.port()));
        Binding { listen, advertised }
    }
}

fn default_listen_host(advertised: Option<&Host>) -> Host {
    match advertised {
        None => Host::Ip(Ipv4Addr::LOCALHOST.into()),
        Some(host) if host.is_loopback() => host.clone(),
        Some(Host::Ip(IpAddr::V6(_))) => Host::Ip(Ipv6Addr::UNSPECIFIED.into()),
        Some(_) => Host::Ip(Ipv4Addr::UNSPECIFIED.into()),
    }
}

#[cfg(test)]
#[path = "listen_tests.rs"]
mod tests;
