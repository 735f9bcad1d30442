//! Picks the ports of a local cluster's nodes.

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
pub(super) struct LocalAddresses {
    pub http: HostPort,
    pub quic: HostPort,
}

/// Picks distinct loopback addresses for `count` nodes. The `reserved` ports may be free now, but
/// belong to stopped nodes.
pub(super) fn free_addresses(count: usize, reserved: &[u16]) -> CliResult<Vec<LocalAddresses>> {
    // The sockets stay bound until the end, so that no port is picked twice.
    let mut held = Vec::with_capacity(count);
    let mut addresses = Vec::with_capacity(count);
    for _ in 0..count {
        let (quic, udp) = bind_free_port(UdpSocket::bind, reserved)?;
        let (http, tcp) = bind_free_port(TcpListener::bind, reserved)?;
        held.push((udp, tcp));
        addresses.push(LocalAddresses { http: http.into(), quic: quic.into() });
    }
    Ok(addresses)
}

pub(super) fn bind_free_port<T>(
    bind: fn(SocketAddr) -> std::io::Result<T>,
    reserved: &[u16],
) -> CliResult<(SocketAddr, T)> {
    for _ in 0..MAX_PORT_ATTEMPTS {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, rand::random_range(PORT_RANGE)));
        if reserved.contains(&address.port()) {
            continue;
        }
        if let Ok(bound) = bind(address) {
            return Ok((address, bound));
        }
    }
    let Range { start, end } = PORT_RANGE;
    Err(CliError::local(format!("no free port found on 127.0.0.1 between {start} and {end}")))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn no_port_is_reserved_or_picked_twice() {
        // With 2,000 candidates, independent picks would almost certainly collide.
        let reserved: Vec<u16> = (PORT_RANGE.start..PORT_RANGE.end - 2_000).collect();
        let addresses = free_addresses(150, &reserved).unwrap();
        let http: BTreeSet<u16> = addresses.iter().map(|node| node.http.port()).collect();
        let quic: BTreeSet<u16> = addresses.iter().map(|node| node.quic.port()).collect();
        assert_eq!((http.len(), quic.len()), (150, 150));
        assert!(http.union(&quic).all(|port| !reserved.contains(port)));
    }
}
