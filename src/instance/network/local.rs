//! Decides whether an address belongs to this machine, which only an explicit rule may allow.
//!
//! The kernel is asked whether it would deliver a packet for the address locally, and whether an
//! interface has the address. Neither question sends a packet. Binding a socket to the address is
//! only the fallback, because with `ip_nonlocal_bind` it succeeds for every address.

use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use rustix::io::Errno;
use rustix::net::{self, AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, sockopt};

use super::rules;

/// The sizes of `nlmsghdr` and `rtattr`; see netlink(7) and rtnetlink(7).
const HEADER_SIZE: usize = 16;
const ATTRIBUTE_HEADER_SIZE: usize = 4;
/// The sizes of `rtmsg` and `ifaddrmsg`. Both begin with the address family and the prefix length.
const ROUTE_MESSAGE_SIZE: usize = 12;
const ADDRESS_MESSAGE_SIZE: usize = 8;
/// The offset of `rtm_type` in `rtmsg`.
const ROUTE_TYPE_OFFSET: usize = 7;
/// `RTA_DST` in a route request, and `IFA_ADDRESS` in an address request.
const ADDRESS_ATTRIBUTE: u16 = 1;
const NLM_F_REQUEST: u16 = 1;
const NLMSG_ERROR: u16 = 2;

/// Whether the address belongs to this machine. If that cannot be determined, the answer is `true`.
pub fn is_local(address: IpAddr) -> bool {
    let address = rules::canonical_ip(address);
    let answer = is_routed_locally(address)
        .and_then(|is_routed| if is_routed { Ok(true) } else { is_assigned(address) });
    // A sandbox may forbid netlink sockets.
    answer.unwrap_or_else(|_| may_be_bindable(address))
}

/// Returns the address that the kernel would connect to: an unspecified address means loopback.
pub fn effective_destination(address: SocketAddr) -> SocketAddr {
    let ip = match rules::canonical_ip(address.ip()) {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) if address.is_ipv4() => IpAddr::V4(Ipv4Addr::LOCALHOST),
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => IpAddr::V6(Ipv4Addr::LOCALHOST.to_ipv6_mapped()),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => IpAddr::V6(Ipv6Addr::LOCALHOST),
        _ => return address,
    };
    SocketAddr::new(ip, address.port())
}

/// Whether the route to the address is local, broadcast, anycast or multicast.
fn is_routed_locally(address: IpAddr) -> Result<bool, Errno> {
    match query(libc::RTM_GETROUTE, ROUTE_MESSAGE_SIZE, address) {
        Ok(route) => Ok(route[ROUTE_TYPE_OFFSET] != libc::RTN_UNICAST),
        Err(Errno::NETUNREACH | Errno::HOSTUNREACH) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Whether an interface has the address. Policy routing can hide that from a route lookup.
fn is_assigned(address: IpAddr) -> Result<bool, Errno> {
    let found = match address {
        IpAddr::V4(address) => select_interface(address),
        IpAddr::V6(_) => query(libc::RTM_GETADDR, ADDRESS_MESSAGE_SIZE, address).map(drop),
    };
    match found {
        Ok(()) => Ok(true),
        Err(Errno::ADDRNOTAVAIL) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Fails with `EADDRNOTAVAIL` unless an interface has the address. For IPv4, netlink can only list
/// all addresses, whereas `IP_MULTICAST_IF` looks up one.
fn select_interface(address: Ipv4Addr) -> Result<(), Errno> {
    let fd = net::socket_with(AddressFamily::INET, SocketType::DGRAM, SocketFlags::CLOEXEC, None)?;
    sockopt::set_ip_multicast_if(&fd, &address)
}

fn may_be_bindable(address: IpAddr) -> bool {
    match UdpSocket::bind((address, 0)) {
        Ok(_) => true,
        // Any other error is inconclusive, so fail closed and require an explicit rule.
        Err(error) => error.kind() != ErrorKind::AddrNotAvailable,
    }
}

/// Sends an rtnetlink request about one address, and returns the start of the reply's payload.
fn query(kind: u16, message_size: usize, address: IpAddr) -> Result<[u8; 8], Errno> {
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let fd = net::socket_with(AddressFamily::NETLINK, SocketType::RAW, flags, None)?;
    net::send(&fd, &encode_request(kind, message_size, address), SendFlags::empty())?;
    // The kernel has queued its reply by the time that `send` returns.
    let mut reply = [0; HEADER_SIZE + 8];
    let (len, _) = net::recv(&fd, reply.as_mut_slice(), RecvFlags::empty())?;
    if len < reply.len() {
        return Err(Errno::IO);
    }
    let [_, _, _, _, kind_0, kind_1, .., a, b, c, d, e, f, g, h] = reply;
    if u16::from_ne_bytes([kind_0, kind_1]) != NLMSG_ERROR {
        return Ok([a, b, c, d, e, f, g, h]);
    }
    Err(match i32::from_ne_bytes([a, b, c, d]) {
        code @ -4095..0 => Errno::from_raw_os_error(-code),
        _ => Errno::IO,
    })
}

fn encode_request(kind: u16, message_size: usize, address: IpAddr) -> Vec<u8> {
    let (family, octets) = match address {
        IpAddr::V4(address) => (libc::AF_INET, address.octets().to_vec()),
        IpAddr::V6(address) => (libc::AF_INET6, address.octets().to_vec()),
    };
    let attribute_size = ATTRIBUTE_HEADER_SIZE + octets.len();
    let size = HEADER_SIZE + message_size + attribute_size;
    let mut request = Vec::with_capacity(size);
    request.extend((size as u32).to_ne_bytes());
    request.extend(kind.to_ne_bytes());
    request.extend(NLM_F_REQUEST.to_ne_bytes());
    request.resize(HEADER_SIZE, 0);
    request.extend([family as u8, octets.len() as u8 * 8]);
    request.resize(HEADER_SIZE + message_size, 0);
    request.extend((attribute_size as u16).to_ne_bytes());
    request.extend(ADDRESS_ATTRIBUTE.to_ne_bytes());
    request.extend(octets);
    request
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
        for (requested, expected) in cases {
            let expected: SocketAddr = expected.parse().unwrap();
            assert_eq!(effective_destination(requested.parse().unwrap()), expected);
        }
    }

    #[test]
    fn local_addresses_are_detected() {
        assert!(is_local("127.0.0.1".parse().unwrap()));
        assert!(is_local("::ffff:127.0.0.1".parse().unwrap()));
        assert!(!is_local("192.0.2.1".parse().unwrap()), "reserved for documentation");
    }
}
