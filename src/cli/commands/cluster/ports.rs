//! Picks the ports of a local cluster's nodes.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::ops::Range;

use faasm_config::HostPort;

use crate::exit::{CliError, CliResult};

/// Below the ephemeral port range, so that a restarted node does not find its ports occupied by
/// outgoing connections.
pub(super) const PORT_RANGE: Range<u16> = 15_000..32_000;
/// Random attempts to find a free port among the 17,000.
const MAX_PORT_ATTEMPTS: usize = 1000;

/// The two addresses of a node.
pub(super) struct LocalNodeAddresses {
    pub http: HostPort,
    pub quic: HostPort,
}

/// Picks free loopback ports, and none of them twice.
pub(super) struct PortPicker {
    taken: BTreeSet<u16>,
}

impl PortPicker {
    /// The `reserved` ports may be free now, but belong to nodes that will bind them later.
    pub fn avoiding(reserved: impl IntoIterator<Item = u16>) -> Self {
        Self { taken: reserved.into_iter().collect() }
    }

    pub fn pick_for_node(&mut self) -> CliResult<LocalNodeAddresses> {
        let quic = self.pick(UdpSocket::bind)?.into();
        Ok(LocalNodeAddresses { http: self.pick_tcp()?.into(), quic })
    }

    pub fn pick_tcp(&mut self) -> CliResult<SocketAddr> {
        self.pick(TcpListener::bind)
    }

    fn pick<T>(&mut self, bind: fn(SocketAddr) -> std::io::Result<T>) -> CliResult<SocketAddr> {
        for _ in 0..MAX_PORT_ATTEMPTS {
            let address = SocketAddr::from((Ipv4Addr::LOCALHOST, rand::random_range(PORT_RANGE)));
            if !self.taken.insert(address.port()) {
                continue;
            }
            let Err(error) = bind(address) else { return Ok(address) };
            // A security policy may forbid single ports.
            if !matches!(error.kind(), ErrorKind::AddrInUse | ErrorKind::PermissionDenied) {
                return Err(CliError::local(format!("failed to bind {address}: {error}")));
            }
        }
        let Range { start, end } = PORT_RANGE;
        Err(CliError::local(format!("no free port found on 127.0.0.1 between {start} and {end}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_port_is_reserved_or_picked_twice() {
        // With 2,000 candidates, independent picks would almost certainly collide.
        let reserved = PORT_RANGE.start..PORT_RANGE.end - 2_000;
        let mut picker = PortPicker::avoiding(reserved.clone());
        let nodes = (0..150).map(|_| picker.pick_for_node().unwrap());
        let ports: BTreeSet<u16> =
            nodes.flat_map(|node| [node.http.port(), node.quic.port()]).collect();
        assert_eq!(ports.len(), 300);
        assert!(ports.iter().all(|port| !reserved.contains(port)));
    }
}
