//! Binds several sockets to one port. A classic BPF program, which needs no privileges, selects among
//! them in the same way as [`Plane::of_packet`] (see `SO_ATTACH_REUSEPORT_CBPF` in socket(7)).

use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::os::fd::AsRawFd;

use libc::{
    BPF_A, BPF_ABS, BPF_ALU, BPF_B, BPF_JA, BPF_JGT, BPF_JMP, BPF_JSET, BPF_LD, BPF_RET, BPF_SUB,
    BPF_W,
};
use rustix::net::{AddressFamily, SocketFlags, SocketType, sockopt};

use crate::plane::{FIRST_TAG, LONG_HEADER, LONG_HEADER_ID_OFFSET, Plane, SHORT_HEADER_ID_OFFSET};

/// Leaves space below the largest hop limit, 255, for a different one on each socket.
const MAX_BASE_TTL: u32 = 128;

/// Binds the sockets, and returns them in the order of [`Plane::all`].
pub fn bind(listen: SocketAddr, executors: usize) -> io::Result<Vec<UdpSocket>> {
    // Enable port sharing only after binding, so that a second node on this address fails here.
    let control = UdpSocket::bind(listen)?;
    sockopt::set_socket_reuseport(&control, true)?;
    let family = if listen.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let (addr, ttl) = (control.local_addr()?, control.ttl()?);
    let mut sockets = vec![control];
    for plane in (0..executors).map(Plane::Data) {
        let data = rustix::net::socket_with(family, SocketType::DGRAM, SocketFlags::CLOEXEC, None)?;
        sockopt::set_socket_reuseport(&data, true)?;
        rustix::net::bind(&data, &addr)?;
        // The peer's receive offload does not coalesce packets whose hop limits differ.
        let hops = ttl.min(MAX_BASE_TTL) + plane.index() as u32;
        sockopt::set_ip_ttl(&data, hops)?;
        if listen.is_ipv6() {
            sockopt::set_ipv6_unicast_hops(&data, Some(hops as u8))?;
        }
        sockets.push(data.into());
    }
    if let Err(error) = attach_steering_program(&sockets[0], executors) {
        tracing::warn!(%error, "failed to attach the packet steering program; control and data traffic will share \
             a socket, which slows both");
    }
    Ok(sockets)
}

/// Attaches the program. It reads the UDP payload and returns a socket's index in binding order. A
/// load past the end of a packet makes it return 0.
fn attach_steering_program(socket: &UdpSocket, executors: usize) -> io::Result<()> {
    let step = |code: u32, k: u32, jt: u8| libc::sock_filter { code: code as u16, jt, jf: 0, k };
    let mut steps = [
        step(BPF_LD | BPF_B | BPF_ABS, 0, 0),
        step(BPF_JMP | BPF_JSET, LONG_HEADER.into(), 2),
        step(BPF_LD | BPF_W | BPF_ABS, SHORT_HEADER_ID_OFFSET as u32, 0),
        step(BPF_JMP | BPF_JA, 1, 0),
        step(BPF_LD | BPF_W | BPF_ABS, LONG_HEADER_ID_OFFSET as u32, 0),
        step(BPF_ALU | BPF_SUB, u32::from_be_bytes(FIRST_TAG) - 1, 0),
        step(BPF_JMP | BPF_JGT, executors as u32, 1),
        step(BPF_RET | BPF_A, 0, 0),
        step(BPF_RET, Plane::Control.index() as u32, 0),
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
        let sockets = bind(([127, 0, 0, 1], 0).into(), 3).unwrap();
        let sender = UdpSocket::bind("127.0.0.1:0").unwrap();
        let mut packets = vec![(Plane::Control, vec![]), (Plane::Control, b"\x40dat".to_vec())];
        packets.extend([b"@datd", b"@dat`", b"@daua"].map(|id| (Plane::Control, id.to_vec())));
        for plane in Plane::all(3) {
            let id = plane.connection_id();
            packets.push((plane, [&[0x40], &id[..]].concat()));
            packets.push((plane, [&[0xc0, 0, 0, 0, 1, id.len() as u8], &id[..]].concat()));
        }
        for (plane, packet) in packets {
            assert_eq!(Plane::of_packet(&packet, 3), plane);
            let socket = &sockets[plane.index()];
            sender.send_to(&packet, socket.local_addr().unwrap()).unwrap();
            socket.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
            let mut got = [0; 64];
            let len = socket.recv(&mut got).unwrap();
            assert_eq!(got[..len], packet);
        }
    }

    #[test]
    fn a_second_node_does_not_get_the_port() {
        let sockets = bind(([127, 0, 0, 1], 0).into(), 1).unwrap();
        let error = bind(sockets[0].local_addr().unwrap(), 1).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::AddrInUse);
    }
}
