//! Name resolution with the host's resolver.

use std::ffi::{CStr, CString};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::ptr;

use faasm_util::quota::MappingPermit;
use rustix::io::Errno;
use tokio::runtime::Handle;

use super::errors::from_io_error;

/// The maximum number of addresses returned for one name.
const MAX_ADDRESSES: usize = 64;

/// Resolves `localhost` and its subdomains to loopback without a query, as RFC 6761 specifies.
pub fn resolve_localhost(name: &str) -> Option<Vec<IpAddr>> {
    let is_local = name == "localhost" || name.ends_with(".localhost");
    is_local.then(|| vec![IpAddr::V4(Ipv4Addr::LOCALHOST), IpAddr::V6(Ipv6Addr::LOCALHOST)])
}

/// Queries the resolver. The permit is held until the query completes, even if this future is
/// dropped.
///
/// A name that exists without addresses gives an empty list. `ENOENT` means that the name does not
/// exist, `EAGAIN` that the resolver failed temporarily, and `ENOTRECOVERABLE` that it failed
/// permanently.
pub async fn look_up(
    name: String,
    permit: MappingPermit,
    runtime: Handle,
) -> Result<Vec<IpAddr>, Errno> {
    let lookup = runtime.spawn_blocking(move || {
        let _permit = permit;
        query(&CString::new(name).map_err(|_| Errno::NOENT)?)
    });
    lookup.await.unwrap_or(Err(Errno::IO))
}

/// Calls `getaddrinfo` directly, because the standard library does not expose its error code.
fn query(name: &CStr) -> Result<Vec<IpAddr>, Errno> {
    let hints = libc::addrinfo {
        ai_flags: 0,
        ai_family: libc::AF_UNSPEC,
        ai_socktype: libc::SOCK_STREAM,
        ai_protocol: 0,
        ai_addrlen: 0,
        ai_addr: ptr::null_mut(),
        ai_canonname: ptr::null_mut(),
        ai_next: ptr::null_mut(),
    };
    let mut list = ptr::null_mut();
    // SAFETY: all pointers are valid for the duration of the call, and the service may be null.
    match unsafe { libc::getaddrinfo(name.as_ptr(), ptr::null(), &hints, &mut list) } {
        0 => {}
        libc::EAI_NODATA => return Ok(Vec::new()),
        libc::EAI_NONAME => return Err(Errno::NOENT),
        libc::EAI_AGAIN => return Err(Errno::AGAIN),
        libc::EAI_MEMORY => return Err(Errno::NOMEM),
        libc::EAI_SYSTEM => return Err(from_io_error(&std::io::Error::last_os_error())),
        _ => return Err(Errno::NOTRECOVERABLE),
    }
    let mut addresses = Vec::new();
    // SAFETY: `getaddrinfo` succeeded, so `list` is a null-terminated list, in which each `ai_addr`
    // points to an address of the family `ai_family`. It is freed once, after its last use.
    // Test: `numeric_names_resolve_to_themselves`.
    unsafe {
        let mut next = list;
        while let Some(entry) = next.as_ref() {
            next = entry.ai_next;
            let address = match entry.ai_family {
                libc::AF_INET => {
                    let address = entry.ai_addr.cast::<libc::sockaddr_in>().read_unaligned();
                    IpAddr::from(address.sin_addr.s_addr.to_ne_bytes())
                }
                libc::AF_INET6 => {
                    let address = entry.ai_addr.cast::<libc::sockaddr_in6>().read_unaligned();
                    IpAddr::from(address.sin6_addr.s6_addr)
                }
                _ => continue,
            };
            if !addresses.contains(&address) && addresses.len() < MAX_ADDRESSES {
                addresses.push(address);
            }
        }
        libc::freeaddrinfo(list);
    }
    Ok(addresses)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numeric_names_resolve_to_themselves() {
        assert_eq!(query(c"127.0.0.1"), Ok(vec![IpAddr::V4(Ipv4Addr::LOCALHOST)]));
        assert_eq!(query(c"::1"), Ok(vec![IpAddr::V6(Ipv6Addr::LOCALHOST)]));
    }
}
