//! The network state of one instance.

use std::collections::HashSet;
use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::sync::Arc;

use parking_lot::Mutex;
use rustix::io::Errno;

use super::access::NetworkAccess;
use super::rules::NetworkProtocol;
use super::socket::{GuestSocket, SocketShare};
use super::usage::BytePace;
use super::{NetworkPolicy, NodeNetwork, resolve, rules};
use crate::id::Name;
use crate::quota::MappingPermit;
use crate::wire::function::FunctionEntry;

/// Limits the log lines about denials, because a program may retry forever.
const MOST_TOLD: usize = 10;
/// The maximum size of the cache of allowed destinations.
const MAX_ALLOWED: usize = 1024;

pub struct NetworkRefusal {
    pub error: Errno,
    /// An explanation for the call's log.
    pub line: Option<String>,
}

impl From<Errno> for NetworkRefusal {
    fn from(error: Errno) -> Self {
        Self { error, line: None }
    }
}

/// The next step of a name lookup.
pub enum NameLookup {
    /// The name is local, so no query is needed.
    Known(Vec<IpAddr>),
    /// Query the resolver while holding this permit.
    Ask(MappingPermit),
}

/// The network state of an instance. It allocates nothing until the instance first uses the
/// network.
pub struct GuestNetwork {
    node: Arc<NodeNetwork>,
    entry: Arc<FunctionEntry>,
    user: Name,
    used: Option<Box<UsedNetwork>>,
}

struct UsedNetwork {
    access: NetworkAccess,
    pace: Arc<Mutex<BytePace>>,
    allowed: HashSet<(SocketAddr, NetworkProtocol)>,
    told: usize,
}

impl GuestNetwork {
    pub fn new(node: Arc<NodeNetwork>, entry: Arc<FunctionEntry>, user: Name) -> Self {
        Self { node, entry, user, used: None }
    }

    pub fn is_used(&self) -> bool {
        self.used.is_some()
    }

    /// Must be called before any other operation.
    pub fn begin(&mut self, policy: NetworkPolicy) {
        let function = &self.entry.settings.network;
        let user_rules = self.node.user_rules(&policy);
        let access = NetworkAccess::new(self.user.clone(), function, user_rules, policy.nodes);
        self.used = Some(Box::new(UsedNetwork {
            access,
            pace: self.node.users.pace(self.user.as_str()),
            allowed: HashSet::new(),
            told: 0,
        }));
    }

    /// Creates a socket, within the user's socket quota.
    pub fn open(&mut self, protocol: NetworkProtocol, is_v6: bool) -> Result<GuestSocket, Errno> {
        let used = self.used.as_ref().ok_or(Errno::IO)?;
        let permit = self.node.sockets.take(self.user.as_str()).ok_or(Errno::MFILE)?;
        let (pace, metrics) = (used.pace.clone(), self.node.metrics.clone());
        GuestSocket::open(protocol, is_v6, SocketShare { permit, pace, metrics })
    }

    /// Checks a destination against the rules, and returns the address to connect to.
    pub fn check(
        &mut self,
        address: SocketAddr,
        protocol: NetworkProtocol,
    ) -> Result<SocketAddr, NetworkRefusal> {
        let address = reached(address);
        let used = self.used.as_mut().ok_or(Errno::IO)?;
        if used.allowed.contains(&(address, protocol)) {
            return Ok(address);
        }
        match used.access.check(address, protocol, is_local(address.ip())) {
            Ok(()) => {
                if used.allowed.len() >= MAX_ALLOWED {
                    used.allowed.clear();
                }
                used.allowed.insert((address, protocol));
                Ok(address)
            }
            Err(line) => Err(self.refuse(line)),
        }
    }

    /// Whether to accept a datagram. The sender must be an allowed destination.
    pub fn hears(&mut self, from: SocketAddr) -> bool {
        let Some(used) = self.used.as_mut() else { return false };
        let protocol = NetworkProtocol::Udp;
        used.allowed.contains(&(from, protocol))
            || used.access.check(from, protocol, is_local(from.ip())).is_ok()
    }

    /// Checks that a name may be resolved, and returns how to resolve it.
    pub fn look_up(&mut self, name: &str) -> Result<NameLookup, NetworkRefusal> {
        if let Some(addresses) = resolve::local(name) {
            return Ok(NameLookup::Known(addresses));
        }
        let used = self.used.as_ref().ok_or(Errno::IO)?;
        if let Err(line) = used.access.check_name(name) {
            return Err(self.refuse(line));
        }
        let permit = self.node.lookups.take(self.user.as_str());
        Ok(NameLookup::Ask(permit.ok_or(Errno::AGAIN)?))
    }

    /// Records the addresses to which a name resolved.
    pub fn learn(&mut self, name: &str, addresses: &[IpAddr]) {
        if let Some(used) = &mut self.used {
            used.access.learn(name, addresses);
        }
    }

    fn refuse(&mut self, line: String) -> NetworkRefusal {
        self.node.metrics.refused.increment(1);
        let told = self.used.as_mut().map_or(0, |used| {
            used.told += 1;
            used.told
        });
        NetworkRefusal { error: Errno::ACCESS, line: (told <= MOST_TOLD).then_some(line) }
    }
}

/// Returns the address that the kernel would connect to: an unspecified address means loopback.
fn reached(address: SocketAddr) -> SocketAddr {
    let ip = match rules::plain(address.ip()) {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) if address.is_ipv4() => IpAddr::V4(Ipv4Addr::LOCALHOST),
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => IpAddr::V6(Ipv4Addr::LOCALHOST.to_ipv6_mapped()),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => IpAddr::V6(Ipv6Addr::LOCALHOST),
        _ => return address,
    };
    SocketAddr::new(ip, address.port())
}

/// Whether the address belongs to this machine, which is tested by binding a socket to it.
fn is_local(address: IpAddr) -> bool {
    match UdpSocket::bind((rules::plain(address), 0)) {
        Ok(_) => true,
        // Any other error is inconclusive, so fail closed and require an explicit rule.
        Err(error) => error.kind() != ErrorKind::AddrNotAvailable,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unspecified_address_is_this_machine() {
        let cases = [
            ("0.0.0.0:80", "127.0.0.1:80"),
            ("[::]:80", "[::1]:80"),
            ("[::ffff:0.0.0.0]:80", "[::ffff:127.0.0.1]:80"),
            ("192.0.2.1:80", "192.0.2.1:80"),
        ];
        for (asked, expected) in cases {
            let expected: SocketAddr = expected.parse().unwrap();
            assert_eq!(reached(asked.parse().unwrap()), expected);
        }
    }

    #[test]
    fn this_machine_knows_its_addresses() {
        assert!(is_local("127.0.0.1".parse().unwrap()));
        assert!(is_local("::ffff:127.0.0.1".parse().unwrap()));
        assert!(!is_local("192.0.2.1".parse().unwrap()), "reserved for documentation");
    }
}
