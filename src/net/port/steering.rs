//! Binds two sockets to one port. A classic BPF program, which needs no privileges, selects between
//! them in the same way as [`Plane::of_packet`] (see `SO_ATTACH_REUSEPORT_CBPF` in socket(7)).

use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::os::fd::AsRawFd;

use libc::{BPF_ABS, BPF_B, BPF_JA, BPF_JEQ, BPF_JMP, BPF_JSET, BPF_LD, BPF_RET, BPF_W};
use rustix::net::{AddressFamily, SocketFlags, SocketType, sockopt};

use crate::plane::{DATA_TAG, LONG_HEADER, LONG_HEADER_ID_OFFSET, Plane, SHORT_HEADER_ID_OFFSET};

/// The requested size of each socket buffer; the kernel may grant less.
const SOCKET_BUFFER: usize = 4 << 20;

/// Binds the sockets of both planes, and returns them in the order of [`Plane::BOTH`].
pub fn bind(listen: SocketAddr) -> io::Result<[UdpSocket; 2]> {
    // Enable port sharing only after binding, so that a second node on this address fails here.
    let control = UdpSocket::bind(listen)?;
    sockopt::set_socket_reuseport(&control, true)?;
    let family = if listen.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let data = rustix::net::socket_with(family, SocketType::DGRAM, SocketFlags::CLOEXEC, None)?;
    sockopt::set_socket_reuseport(&data, true)?;
    rustix::net::bind(&data, &control.local_addr()?)?;
    if let Err(error) = attach_steering_program(&control) {
        tracing::warn!(%error, "failed to attach the packet steering program; control and data traffic will share \
             a socket, which slows both");
    }
    let sockets = [control, data.into()];
    for socket in &sockets {
        // Errors are ignored, because a larger buffer only reduces packet loss in bursts.
        let _ = sockopt::set_socket_recv_buffer_size(socket, SOCKET_BUFFER);
        let _ = sockopt::set_socket_send_buffer_size(socket, SOCKET_BUFFER);
    }
    Ok(sockets)
}

/// Attaches the program. It reads the UDP payload and returns a socket's index in binding order. A
/// load past the end of a packet makes it return 0.
fn attach_steering_program(socket: &UdpSocket) -> io::Result<()> {
    let step = |code: u32, k: u32, jt: u8| libc::sock_filter { code: code as u16, jt, jf: 0, k };
    let mut steps = [
        step(BPF_LD | BPF_B | BPF_ABS, 0, 0),
        step(BPF_JMP | BPF_JSET, LONG_HEADER.into(), 2),
        step(BPF_LD | BPF_W | BPF_ABS, SHORT_HEADER_ID_OFFSET as u32, 0),
        step(BPF_JMP | BPF_JA, 1, 0),
        step(BPF_LD | BPF_W | BPF_ABS, LONG_HEADER_ID_OFFSET as u32, 0),
        step(BPF_JMP | BPF_JEQ, u32::from_be_bytes(DATA_TAG), 1),
        step(BPF_RET, Plane::Control as u32, 0),
        step(BPF_RET, Plane::Data as u32, 0),
    ];
    let program = libc::sock_fprog { len: steps.len() as u16, filter: steps.as_mut_ptr() };
    // SAFETY: the socket stays open during the call. The option value is a `sock_fprog`, passed
    // with its size, that points to as many instructions as it declares. The kernel copies them
    // before it returns. Test: `the_kernel_gives_each_packet_to_the_socket_of_its_plane`.
    let set = unsafe {
        libc::setsockopt(
            socket.as_raw_fd(),
            libc::SOL_SOCKET,
            libc::SO_ATTACH_REUSEPORT_CBPF,
            (&raw const program).cast(),
            size_of::<libc::sock_fprog>() as libc::socklen_t,
        )
    };
    if set == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn the_kernel_gives_each_packet_to_the_socket_of_its_plane() {
        let sockets = bind(([127, 0, 0, 1], 0).into()).unwrap();
        let sender = UdpSocket::bind("127.0.0.1:0").unwrap();
        let mut packets = vec![(Plane::Control, vec![]), (Plane::Control, b"\x40dat".to_vec())];
        for plane in Plane::BOTH {
            let id = plane.connection_id();
            packets.push((plane, [&[0x40], &id[..]].concat()));
            packets.push((plane, [&[0xc0, 0, 0, 0, 1, id.len() as u8], &id[..]].concat()));
        }
        for (plane, packet) in packets {
            assert_eq!(Plane::of_packet(&packet), plane);
            let socket = &sockets[plane as usize];
            sender.send_to(&packet, socket.local_addr().unwrap()).unwrap();
            socket.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
            let mut got = [0; 64];
            let len = socket.recv(&mut got).unwrap();
            assert_eq!(got[..len], packet);
        }
    }

    #[test]
    fn a_second_node_does_not_get_the_port() {
        let sockets = bind(([127, 0, 0, 1], 0).into()).unwrap();
        let error = bind(sockets[0].local_addr().unwrap()).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::AddrInUse);
    }
}
