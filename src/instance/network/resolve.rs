//! Name resolution with the host's resolver.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, ToSocketAddrs};

use rustix::io::Errno;
use tokio::runtime::Handle;

use crate::quota::MappingPermit;

/// The maximum number of addresses returned for one name.
const MAX_ADDRESSES: usize = 64;

/// Resolves `localhost` and its subdomains to loopback without a query, as RFC 6761 specifies.
pub fn resolve_localhost(name: &str) -> Option<Vec<IpAddr>> {
    let is_local = name == "localhost" || name.ends_with(".localhost");
    is_local.then(|| vec![IpAddr::V4(Ipv4Addr::LOCALHOST), IpAddr::V6(Ipv6Addr::LOCALHOST)])
}

/// Queries the resolver. The permit is held until the query completes, even if this future is
/// dropped.
pub async fn look_up(
    name: String,
    permit: MappingPermit,
    runtime: Handle,
) -> Result<Vec<IpAddr>, Errno> {
    let lookup = runtime.spawn_blocking(move || {
        let _permit = permit;
        let found = (name.as_str(), 0).to_socket_addrs().map_err(|_| Errno::NOENT)?;
        let mut addresses: Vec<IpAddr> = Vec::new();
        for address in found.map(|found| found.ip()) {
            if !addresses.contains(&address) && addresses.len() < MAX_ADDRESSES {
                addresses.push(address);
            }
        }
        Ok(addresses)
    });
    lookup.await.unwrap_or(Err(Errno::IO))
}
