//! Imports of module `faasm` for client sockets. Errors are returned as negated WASI error numbers.
//! `pairs` adds `socketpair` and `eventfd`, and `poll` waits for descriptors.

mod pairs;
mod poll;

use std::net::{IpAddr, Ipv6Addr, SocketAddr, SocketAddrV6};
use std::sync::Arc;

use rustix::io::Errno;
use rustix::net::Shutdown;
use wasmtime::Linker;

use super::wasi::{WasiFailure, WasiResult, return_errno};
use super::{guest, imports, socket_options, try_errno, waits, wasi};
use crate::network::errors::wasi_errno;
use crate::network::guest::{NameLookup, NetworkDenial};
use crate::network::resolve;
use crate::network::rules::{NetworkProtocol, normalize_name};
use crate::network::socket::{GuestSocket, SocketDomain};
use crate::{Guest, InstanceState};

/// The size of a socket address in guest memory: the IP address (16 bytes), the scope id (4), the
/// port (2), the IP version (4, 6, or 0 for none), and a flag for a truncated datagram.
const ADDRESS_SIZE: usize = 24;
/// The maximum number of bytes copied in one send or receive system call.
const MAX_COPY: usize = 256 << 10;
/// The maximum number of bytes in one send, so that the count fits its result.
const MAX_SENT: usize = i32::MAX as usize;
const MAX_HOST_NAME: u32 = 255;
/// Functions may not bind to the well-known ports below this one.
const FIRST_UNPRIVILEGED_PORT: u16 = 1024;
/// The `MSG_*` flags of the guest's libc.
const PEEK: u32 = 1;
const WAIT_ALL: u32 = 2;
const FULL_LENGTH: u32 = 0x20;
const DONT_WAIT: u32 = 0x40;

type SocketCode = wasmtime::Result<i32>;

pub fn add(linker: &mut Linker<InstanceState>) -> wasmtime::Result<()> {
    pairs::add(linker)?;
    poll::add(linker)?;
    imports!(linker, "faasm", |caller| {
        sync "socket"(version: u32, protocol: u32) -> i32 => Ok(open(caller, version, protocol));
        sync "socket_bind"(fd: u32, at: u32) -> i32 => bind(caller, fd, at);
        sync "socket_address"(fd: u32, peer: u32, into: u32) -> i32 =>
            write_address(caller, fd, peer, into);
        sync "socket_shutdown"(fd: u32, how: u32) -> i32 =>
            Ok(status_code(socket_of(&mut caller, fd).and_then(|socket| shutdown(&socket, how))));
        sync "socket_get"(fd: u32, option: u32) -> i64 => {
            let value = socket_of(&mut caller, fd).and_then(|it| socket_options::get(&it, option));
            Ok(value.unwrap_or_else(|error| -i64::from(wasi_errno(error))))
        };
        sync "socket_set"(fd: u32, option: u32, value: i64) -> i32 =>
            Ok(status_code(socket_of(&mut caller, fd).and_then(|it| socket_options::set(&it, option, value))));
        effect "socket_connect"(fd: u32, at: u32) -> i32 => connect(&mut caller, fd, at).await;
        effect "socket_send"(fd: u32, table: u32, n: u32, flags: u32, to: u32) -> i32 => {
            let socket = match socket_of(&mut caller, fd) {
                Ok(socket) => socket,
                Err(error) => return Ok(-wasi_errno(error)),
            };
            let to = if to == 0 { None } else { read_address(&mut caller, to)? };
            Ok(count_or_error(send(&mut caller, &socket, (table, n), flags, to).await?))
        };
        async "socket_receive"(fd: u32, table: u32, n: u32, flags: u32, from: u32) -> i32 => {
            let socket = match socket_of(&mut caller, fd) {
                Ok(socket) => socket,
                Err(error) => return Ok(-wasi_errno(error)),
            };
            Ok(count_or_error(receive(&mut caller, &socket, (table, n), flags, from).await?))
        };
        async "socket_resolve"(name: u32, len: u32, into: u32, capacity: u32) -> i32 => {
            let name = guest::read(&mut caller, name, len.min(MAX_HOST_NAME))?;
            let name = normalize_name(&String::from_utf8_lossy(&name));
            let found = match look_up(&mut caller, &name).await {
                Ok(found) => found,
                Err(error) => return Ok(-wasi_errno(error)),
            };
            let found = found.iter().take(capacity as usize);
            let found: Vec<u8> =
                found.flat_map(|ip| encode_address(Some(SocketAddr::new(*ip, 0)), false)).collect();
            guest::write(&mut caller, into, &found)?;
            Ok(i32::try_from(found.len() / ADDRESS_SIZE).unwrap_or(i32::MAX))
        };
    });
    // WASI uses the same message flags.
    imports!(linker, wasi::MODULE, |caller| {
        async "sock_recv"(
            fd: u32, table: u32, n: u32, flags: u32, count_ptr: u32, flags_ptr: u32,
        ) -> i32 => {
            let received = async {
                let socket = socket_of(&mut caller, fd).map_err(wasi_failure)?;
                let received = receive(&mut caller, &socket, (table, n), flags, 0).await?;
                guest::write_u32(&mut caller, count_ptr, received.map_err(wasi_failure)?)?;
                Ok(guest::write(&mut caller, flags_ptr, &[0; 2])?)
            };
            return_errno(received.await)
        };
        effect "sock_send"(fd: u32, table: u32, n: u32, _flags: u32, count_ptr: u32) -> i32 => {
            let sent = async {
                let socket = socket_of(&mut caller, fd).map_err(wasi_failure)?;
                write(&mut caller, &socket, (table, n), count_ptr).await
            };
            return_errno(sent.await)
        };
        sync "sock_shutdown"(fd: u32, how: u32) -> i32 =>
            Ok(-status_code(socket_of(&mut caller, fd).and_then(|socket| shutdown(&socket, how))));
    });
    Ok(())
}

/// Implements `fd_read` for a socket.
pub async fn read(
    caller: &mut Guest<'_>,
    socket: &GuestSocket,
    buffers: (u32, u32),
    count_ptr: u32,
) -> WasiResult<()> {
    let received = receive(caller, socket, buffers, 0, 0).await?;
    Ok(guest::write_u32(caller, count_ptr, received.map_err(wasi_failure)?)?)
}

/// Implements `fd_write` for a socket.
pub async fn write(
    caller: &mut Guest<'_>,
    socket: &GuestSocket,
    buffers: (u32, u32),
    count_ptr: u32,
) -> WasiResult<()> {
    let sent = send(caller, socket, buffers, 0, None).await?;
    Ok(guest::write_u32(caller, count_ptr, sent.map_err(wasi_failure)?)?)
}

fn wasi_failure(error: Errno) -> WasiFailure {
    wasi_errno(error).into()
}

fn socket_of(caller: &mut Guest<'_>, fd: u32) -> Result<Arc<GuestSocket>, Errno> {
    let open = wasi::wasi_state(caller).table.get(fd).map_err(|_| Errno::BADF)?;
    let socket = open.socket().filter(|socket| socket.domain != SocketDomain::EventCounter);
    socket.cloned().ok_or(Errno::NOTSOCK)
}

/// Reads an `iovec` array as pairs of address and length.
fn read_iovecs(
    caller: &mut Guest<'_>,
    (table, count): (u32, u32),
) -> wasmtime::Result<Result<Vec<(u32, u32)>, Errno>> {
    if count > guest::IOV_MAX {
        return Ok(Err(Errno::INVAL));
    }
    let table = guest::read(caller, table, count * 8)?;
    let number = |bytes: &[u8]| bytes.first_chunk().map_or(0, |bytes| u32::from_le_bytes(*bytes));
    Ok(Ok(table.chunks_exact(8).map(|buffer| (number(buffer), number(&buffer[4..]))).collect()))
}

fn status_code(result: Result<(), Errno>) -> i32 {
    result.map_or_else(|error| -wasi_errno(error), |()| 0)
}

fn count_or_error(result: Result<u32, Errno>) -> i32 {
    result.map_or_else(|error| -wasi_errno(error), |count| i32::try_from(count).unwrap_or(i32::MAX))
}

/// Loads the network policy on first use.
pub(super) fn init_network(caller: &mut Guest<'_>) {
    if !caller.data().network.is_initialized() {
        let policy = caller.data().host.network_policy();
        caller.data_mut().network.initialize(policy);
    }
}

/// Writes a denial's explanation to the call's log, and returns the error for the guest.
fn log_denial(caller: &mut Guest<'_>, denial: NetworkDenial) -> Errno {
    if let Some(line) = denial.log_line {
        caller.data_mut().log_host_message(&line);
    }
    denial.error
}

fn open(mut caller: Guest<'_>, version: u32, protocol: u32) -> i32 {
    let protocol = match protocol {
        6 => NetworkProtocol::Tcp,
        17 => NetworkProtocol::Udp,
        _ => return -wasi_errno(Errno::PROTONOSUPPORT),
    };
    if version != 4 && version != 6 {
        return -wasi_errno(Errno::AFNOSUPPORT);
    }
    init_network(&mut caller);
    let socket = caller.data_mut().network.open(protocol, version == 6);
    count_or_error(socket.and_then(|socket| pairs::add_descriptor(&mut caller, socket)))
}

fn bind(mut caller: Guest<'_>, fd: u32, ptr: u32) -> SocketCode {
    let address = read_address(&mut caller, ptr)?;
    let bound = socket_of(&mut caller, fd).and_then(|socket| match address {
        None => Err(Errno::AFNOSUPPORT),
        Some(address) if (1..FIRST_UNPRIVILEGED_PORT).contains(&address.port()) => {
            Err(Errno::ACCESS)
        }
        Some(address) => socket.bind(address),
    });
    Ok(status_code(bound))
}

fn write_address(mut caller: Guest<'_>, fd: u32, peer: u32, into: u32) -> SocketCode {
    let found = socket_of(&mut caller, fd).and_then(|socket| match peer {
        // The ends of a socket pair have no address.
        _ if !socket.is_internet() => Ok(None),
        0 => socket.address().map(Some),
        _ => socket.peer().map(Some),
    });
    match found {
        Err(error) => Ok(-wasi_errno(error)),
        Ok(address) => guest::write(&mut caller, into, &encode_address(address, false)).map(|()| 0),
    }
}

fn shutdown(socket: &GuestSocket, how: u32) -> Result<(), Errno> {
    socket.shutdown(match how {
        1 => Shutdown::Read,
        2 => Shutdown::Write,
        3 => Shutdown::Both,
        _ => return Err(Errno::INVAL),
    })
}

async fn connect(caller: &mut Guest<'_>, fd: u32, ptr: u32) -> SocketCode {
    let socket = match socket_of(caller, fd) {
        Ok(socket) => socket,
        Err(error) => return Ok(-wasi_errno(error)),
    };
    let address = match read_address(caller, ptr)? {
        None => None,
        Some(address) => match caller.data_mut().network.check(address, socket.protocol) {
            Ok(address) => Some(address),
            Err(denial) => return Ok(-wasi_errno(log_denial(caller, denial))),
        },
    };
    let connected = match (socket.connect(address), address) {
        // A connect that a signal has interrupted is still in progress when it is repeated.
        (Err(Errno::INPROGRESS | Errno::ALREADY), Some(address))
            if !socket.settings().nonblocking =>
        {
            wait(caller, socket.wait_connected(address)).await
        }
        (result, _) => result,
    };
    Ok(status_code(connected))
}

/// Waits for a socket operation. Fails with `EINTR` if a signal arrives first.
async fn wait<T>(
    caller: &mut Guest<'_>,
    operation: impl Future<Output = Result<T, Errno>>,
) -> Result<T, Errno> {
    waits::interruptible(caller, operation).await.unwrap_or(Err(Errno::INTR))
}

/// Sends the contents of an `iovec` array. A blocking stream socket sends all of it.
async fn send(
    caller: &mut Guest<'_>,
    socket: &GuestSocket,
    iovecs: (u32, u32),
    flags: u32,
    to: Option<SocketAddr>,
) -> wasmtime::Result<Result<u32, Errno>> {
    let buffers = try_errno!(read_iovecs(caller, iovecs)?);
    let to = match to.filter(|_| socket.protocol == NetworkProtocol::Udp) {
        None => None,
        Some(to) => match caller.data_mut().network.check(to, socket.protocol) {
            Ok(to) => Some(to),
            Err(denial) => return Ok(Err(log_denial(caller, denial))),
        },
    };
    let blocking = flags & DONT_WAIT == 0 && !socket.settings().nonblocking;
    let total = total_len(&buffers).min(MAX_SENT);
    if socket.protocol == NetworkProtocol::Udp && total > MAX_COPY {
        return Ok(Err(Errno::MSGSIZE));
    }
    let mut sent = 0;
    loop {
        let chunk = gather(caller, &buffers, sent, (total - sent).min(MAX_COPY))?;
        let result = match socket.send(&chunk, to) {
            Err(Errno::AGAIN) if blocking => wait(caller, socket.wait_send(&chunk, to)).await,
            result => result,
        };
        match result {
            Ok(count) => sent += count,
            Err(error) if sent == 0 => return Ok(Err(error)),
            Err(_) => break,
        }
        if sent == total || socket.protocol == NetworkProtocol::Udp {
            break;
        }
    }
    Ok(Ok(u32::try_from(sent).expect("at most MAX_SENT bytes are sent")))
}

fn total_len(buffers: &[(u32, u32)]) -> usize {
    buffers.iter().map(|(_, len)| *len as usize).sum()
}

/// Reads up to `max_len` bytes from the buffers, starting `offset` bytes into them.
fn gather(
    caller: &mut Guest<'_>,
    buffers: &[(u32, u32)],
    mut offset: usize,
    max_len: usize,
) -> wasmtime::Result<Vec<u8>> {
    let mut bytes = Vec::with_capacity(max_len);
    for (ptr, len) in buffers {
        let skipped = offset.min(*len as usize);
        offset -= skipped;
        let count = (*len as usize - skipped).min(max_len - bytes.len());
        if count > 0 {
            // Both numbers are at most `len`, so they fit in 32 bits. An out-of-bounds read traps.
            let from = ptr.saturating_add(skipped as u32);
            guest::read_append(caller, from, count as u32, &mut bytes)?;
        }
    }
    Ok(bytes)
}

/// Receives into an `iovec` array. Writes the sender's address to `from`, unless that is 0.
async fn receive(
    caller: &mut Guest<'_>,
    socket: &GuestSocket,
    iovecs: (u32, u32),
    flags: u32,
    from: u32,
) -> wasmtime::Result<Result<u32, Errno>> {
    let buffers = try_errno!(read_iovecs(caller, iovecs)?);
    let capacity = total_len(&buffers);
    let blocking = flags & DONT_WAIT == 0 && !socket.settings().nonblocking;
    let peek = flags & PEEK != 0;
    let is_stream = socket.protocol == NetworkProtocol::Tcp;
    if is_stream && capacity == 0 {
        return Ok(Ok(0));
    }
    caller.data().note_poll();
    let wait_all = is_stream && blocking && !peek && flags & WAIT_ALL != 0;
    let mut total = 0;
    loop {
        let max_len = (capacity - total).min(MAX_COPY);
        let mut received = socket.receive(max_len, peek);
        if blocking && matches!(received, Err(Errno::AGAIN)) && socket.busy_poll_readable() {
            received = socket.receive(max_len, peek);
        }
        let received = match received {
            Err(Errno::AGAIN) if blocking => wait(caller, socket.wait_receive(max_len, peek)).await,
            result => result,
        };
        let received = match received {
            Err(_) if total > 0 => break,
            Err(error) => return Ok(Err(error)),
            Ok(received) => received,
        };
        if let Some(sender) = received.from
            && !caller.data_mut().network.may_receive_from(sender)
        {
            if peek {
                // Consume the rejected datagram, which would otherwise stay at the head of the
                // queue.
                drop(socket.receive(0, false));
            }
            continue;
        }
        scatter(caller, &buffers, total, &received.bytes)?;
        total += received.bytes.len();
        if from != 0 {
            let is_truncated = received.full_len > received.bytes.len();
            guest::write(caller, from, &encode_address(received.from, is_truncated))?;
        }
        if !is_stream && flags & FULL_LENGTH != 0 {
            total = received.full_len;
        }
        if !wait_all || received.bytes.is_empty() || total == capacity {
            break;
        }
    }
    Ok(Ok(u32::try_from(total).unwrap_or(u32::MAX)))
}

/// Writes `bytes` into the buffers, starting `offset` bytes into them.
fn scatter(
    caller: &mut Guest<'_>,
    buffers: &[(u32, u32)],
    mut offset: usize,
    mut bytes: &[u8],
) -> wasmtime::Result<()> {
    for (ptr, len) in buffers {
        let skipped = offset.min(*len as usize);
        offset -= skipped;
        let (part, rest) = bytes.split_at(bytes.len().min(*len as usize - skipped));
        if !part.is_empty() {
            // `skipped` is less than `len`, so it fits in 32 bits. An out-of-bounds write traps.
            guest::write(caller, ptr.saturating_add(skipped as u32), part)?;
        }
        bytes = rest;
    }
    Ok(())
}

async fn look_up(caller: &mut Guest<'_>, name: &str) -> Result<Vec<IpAddr>, Errno> {
    init_network(caller);
    let found = match caller.data_mut().network.begin_lookup(name) {
        Err(denial) => return Err(log_denial(caller, denial)),
        Ok(NameLookup::Resolved(addresses)) => return Ok(addresses),
        Ok(NameLookup::Query(permit)) => {
            let runtime = caller.data().control_runtime.clone();
            waits::block(caller, resolve::look_up(name.to_owned(), permit, runtime)).await?
        }
    };
    caller.data_mut().network.record_lookup(name, &found);
    Ok(found)
}

/// Reads a socket address from the guest. Returns `None` for `AF_UNSPEC`.
fn read_address(caller: &mut Guest<'_>, ptr: u32) -> wasmtime::Result<Option<SocketAddr>> {
    let mut bytes = [0; ADDRESS_SIZE];
    guest::read_into(caller, ptr, &mut bytes)?;
    Ok(decode_address(&bytes))
}

fn decode_address(bytes: &[u8; ADDRESS_SIZE]) -> Option<SocketAddr> {
    let [a, b, c, d, ..] = *bytes;
    let port = u16::from_le_bytes([bytes[20], bytes[21]]);
    match bytes[22] {
        4 => Some(SocketAddr::new([a, b, c, d].into(), port)),
        6 => {
            let address: [u8; 16] = bytes.first_chunk().copied()?;
            let scope = u32::from_le_bytes([bytes[16], bytes[17], bytes[18], bytes[19]]);
            Some(SocketAddrV6::new(Ipv6Addr::from(address), port, 0, scope).into())
        }
        _ => None,
    }
}

fn encode_address(address: Option<SocketAddr>, is_truncated: bool) -> [u8; ADDRESS_SIZE] {
    let mut bytes = [0; ADDRESS_SIZE];
    bytes[23] = u8::from(is_truncated);
    let Some(address) = address else { return bytes };
    match address {
        SocketAddr::V4(address) => {
            bytes[..4].copy_from_slice(&address.ip().octets());
            bytes[22] = 4;
        }
        SocketAddr::V6(address) => {
            bytes[..16].copy_from_slice(&address.ip().octets());
            bytes[16..20].copy_from_slice(&address.scope_id().to_le_bytes());
            bytes[22] = 6;
        }
    }
    bytes[20..22].copy_from_slice(&address.port().to_le_bytes());
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_round_trip() {
        for text in ["192.0.2.1:443", "[2001:db8::1]:53", "[fe80::1%7]:1"] {
            let address: SocketAddr = text.parse().unwrap();
            assert_eq!(decode_address(&encode_address(Some(address), true)), Some(address));
        }
        assert_eq!(decode_address(&encode_address(None, false)), None);
    }
}
