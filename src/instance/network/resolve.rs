//! Which addresses a name has, as the host's resolver says.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, ToSocketAddrs};

use rustix::io::Errno;
use tokio::runtime::Handle;

use crate::quota::MappingPermit;

/// Most addresses of one name.
const MAX_ADDRESSES: usize = 64;

/// The addresses of this machine, which need no question: by RFC 6761 they have this name and all below it.
pub fn local(name: &str) -> Option<Vec<IpAddr>> {
    let is_local = name == "localhost" || name.ends_with(".localhost");
    is_local.then(|| vec![IpAddr::V4(Ipv4Addr::LOCALHOST), IpAddr::V6(Ipv6Addr::LOCALHOST)])
}

/// Asks the resolver. The permit is held until it has answered, also when nobody waits for that any more.
pub async fn look_up(
    name: String,
    permit: MappingPermit,
    runtime: Handle,
) -> Result<Vec<IpAddr>, Errno> {
    let asked = runtime.spawn_blocking(move || {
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
    asked.await.unwrap_or(Err(Errno::IO))
}
