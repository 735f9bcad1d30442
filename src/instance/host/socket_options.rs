//! Socket options, each of which has an integer value. The SDK translates libc's option names to
//! these numbers.

use std::time::Duration;

use rustix::io::Errno;
use rustix::net::{SocketType, sockopt};

use crate::network::errors::wasi_errno;
use crate::network::rules::NetworkProtocol;
use crate::network::socket::{GuestSocket, PAIR_BUFFER, SocketDomain};

/// `SO_ERROR`, as a WASI error number, or 0 if no error is pending.
const ERROR: u32 = 1;
/// 6 for TCP, 17 for UDP, 0 for a socket pair.
const PROTOCOL: u32 = 2;
/// 4, 6, or 0 for a socket pair.
const IP_VERSION: u32 = 3;
/// Whether operations fail instead of blocking.
const NONBLOCKING: u32 = 4;
/// Timeouts in microseconds; 0 means none.
const RECEIVE_TIMEOUT: u32 = 5;
const SEND_TIMEOUT: u32 = 6;
const REUSE_ADDRESS: u32 = 7;
const KEEP_ALIVE: u32 = 8;
const NO_DELAY: u32 = 9;
/// The sizes of the kernel's buffers, in bytes.
const RECEIVE_BUFFER: u32 = 10;
const SEND_BUFFER: u32 = 11;
/// `SO_LINGER` with a zero timeout: closing discards unsent data. Other timeouts are not supported,
/// because `close` would block a thread.
const RESET_ON_CLOSE: u32 = 12;
const ONLY_V6: u32 = 13;
/// `IP_TTL` or `IPV6_UNICAST_HOPS`.
const HOP_LIMIT: u32 = 14;
/// TCP keepalive: the idle time and the probe interval in seconds, and the number of probes.
const KEEP_IDLE: u32 = 15;
const KEEP_INTERVAL: u32 = 16;
const KEEP_COUNT: u32 = 17;
const BROADCAST: u32 = 18;
/// One of [`SOCKET_TYPES`], by its index.
const TYPE: u32 = 19;
/// `FIONREAD`: the number of unread bytes, or the size of the next datagram.
const READABLE_BYTES: u32 = 20;
/// `TCP_USER_TIMEOUT`, in milliseconds.
const USER_TIMEOUT: u32 = 21;
const QUICK_ACK: u32 = 22;
const CORK: u32 = 23;

pub const SOCKET_TYPES: [SocketType; 3] =
    [SocketType::STREAM, SocketType::DGRAM, SocketType::SEQPACKET];

/// The largest kernel buffer that a guest may request, in bytes.
const MAX_BUFFER: i64 = 4 << 20;

pub fn get(socket: &GuestSocket, option: u32) -> Result<i64, Errno> {
    let fd = socket.fd();
    let settings = socket.settings();
    let is_v6 = socket.domain == SocketDomain::Ipv6;
    let micros = |duration: Option<Duration>| {
        i64::try_from(duration.unwrap_or_default().as_micros()).unwrap_or(i64::MAX)
    };
    let seconds = |duration: Duration| i64::try_from(duration.as_secs()).unwrap_or(i64::MAX);
    let bytes = |size: usize| i64::try_from(size).unwrap_or(i64::MAX);
    Ok(match option {
        ERROR => sockopt::socket_error(fd)?.err().map_or(0, |error| wasi_errno(error).into()),
        PROTOCOL | IP_VERSION if !socket.is_internet() => 0,
        PROTOCOL => match socket.protocol {
            NetworkProtocol::Tcp => 6,
            NetworkProtocol::Udp => 17,
        },
        IP_VERSION if is_v6 => 6,
        IP_VERSION => 4,
        NONBLOCKING => settings.nonblocking.into(),
        RECEIVE_TIMEOUT => micros(settings.receive_timeout),
        SEND_TIMEOUT => micros(settings.send_timeout),
        REUSE_ADDRESS => sockopt::socket_reuseaddr(fd)?.into(),
        KEEP_ALIVE => sockopt::socket_keepalive(fd)?.into(),
        NO_DELAY => sockopt::tcp_nodelay(fd)?.into(),
        RECEIVE_BUFFER => bytes(sockopt::socket_recv_buffer_size(fd)?),
        SEND_BUFFER => bytes(sockopt::socket_send_buffer_size(fd)?),
        RESET_ON_CLOSE => sockopt::socket_linger(fd)?.is_some().into(),
        ONLY_V6 => sockopt::ipv6_v6only(fd)?.into(),
        HOP_LIMIT if is_v6 => sockopt::ipv6_unicast_hops(fd)?.into(),
        HOP_LIMIT => sockopt::ip_ttl(fd)?.into(),
        KEEP_IDLE => seconds(sockopt::tcp_keepidle(fd)?),
        KEEP_INTERVAL => seconds(sockopt::tcp_keepintvl(fd)?),
        KEEP_COUNT => sockopt::tcp_keepcnt(fd)?.into(),
        BROADCAST => 0,
        TYPE => {
            let kind = sockopt::socket_type(fd)?;
            bytes(SOCKET_TYPES.iter().position(|known| *known == kind).ok_or(Errno::PROTOTYPE)?)
        }
        READABLE_BYTES => i64::try_from(rustix::io::ioctl_fionread(fd)?).unwrap_or(i64::MAX),
        USER_TIMEOUT => sockopt::tcp_user_timeout(fd)?.into(),
        QUICK_ACK => sockopt::tcp_quickack(fd)?.into(),
        CORK => sockopt::tcp_cork(fd)?.into(),
        _ => return Err(Errno::NOPROTOOPT),
    })
}

pub fn set(socket: &GuestSocket, option: u32, value: i64) -> Result<(), Errno> {
    let fd = socket.fd();
    let is_on = value != 0;
    let unsigned = u64::try_from(value).map_err(|_| Errno::INVAL)?;
    let as_u32 = || u32::try_from(value).map_err(|_| Errno::INVAL);
    let duration = || (value > 0).then(|| Duration::from_micros(unsigned));
    // Larger values are clamped, as the kernel does.
    let buffer = usize::try_from(value.min(MAX_BUFFER)).map_err(|_| Errno::INVAL)?;
    match option {
        NONBLOCKING => socket.update_settings(|settings| settings.nonblocking = is_on),
        RECEIVE_TIMEOUT => socket.update_settings(|settings| settings.receive_timeout = duration()),
        SEND_TIMEOUT => socket.update_settings(|settings| settings.send_timeout = duration()),
        // Ignored for UDP, where it would let a guest receive other sockets' datagrams.
        REUSE_ADDRESS if socket.protocol == NetworkProtocol::Udp => {}
        REUSE_ADDRESS => sockopt::set_socket_reuseaddr(fd, is_on)?,
        KEEP_ALIVE => sockopt::set_socket_keepalive(fd, is_on)?,
        NO_DELAY => sockopt::set_tcp_nodelay(fd, is_on)?,
        RECEIVE_BUFFER => sockopt::set_socket_recv_buffer_size(fd, buffer)?,
        // A pair's buffer must not outgrow its memory charge. The kernel doubles the value.
        SEND_BUFFER if socket.domain == SocketDomain::Unix => {
            sockopt::set_socket_send_buffer_size(fd, buffer.min(PAIR_BUFFER / 2))?;
        }
        SEND_BUFFER => sockopt::set_socket_send_buffer_size(fd, buffer)?,
        RESET_ON_CLOSE => sockopt::set_socket_linger(fd, is_on.then_some(Duration::ZERO))?,
        ONLY_V6 => sockopt::set_ipv6_v6only(fd, is_on)?,
        HOP_LIMIT if socket.domain == SocketDomain::Ipv6 => {
            let hops = u8::try_from(value).map_err(|_| Errno::INVAL)?;
            sockopt::set_ipv6_unicast_hops(fd, Some(hops))?;
        }
        HOP_LIMIT => sockopt::set_ip_ttl(fd, as_u32()?)?,
        KEEP_IDLE => sockopt::set_tcp_keepidle(fd, Duration::from_secs(unsigned))?,
        KEEP_INTERVAL => sockopt::set_tcp_keepintvl(fd, Duration::from_secs(unsigned))?,
        KEEP_COUNT => sockopt::set_tcp_keepcnt(fd, as_u32()?)?,
        BROADCAST if is_on => return Err(Errno::ACCESS),
        BROADCAST => {}
        USER_TIMEOUT => sockopt::set_tcp_user_timeout(fd, as_u32()?)?,
        QUICK_ACK => sockopt::set_tcp_quickack(fd, is_on)?,
        CORK => sockopt::set_tcp_cork(fd, is_on)?,
        _ => return Err(Errno::NOPROTOOPT),
    }
    Ok(())
}
