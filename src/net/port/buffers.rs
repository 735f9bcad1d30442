//! The size of the socket buffers, which the kernel caps without an error.

use std::io;
use std::net::UdpSocket;

use rustix::net::sockopt;

/// The requested size of each socket buffer: the window of one stream, which can arrive in a burst.
pub const SOCKET_BUFFER_BYTES: usize = 4 << 20;

/// Requests this size for both buffers, and returns the smaller size that the kernel granted.
pub fn resize_buffers(socket: &UdpSocket, bytes: usize) -> io::Result<usize> {
    sockopt::set_socket_recv_buffer_size(socket, bytes)?;
    sockopt::set_socket_send_buffer_size(socket, bytes)?;
    let receive = sockopt::socket_recv_buffer_size(socket)?;
    // Linux reports twice the granted size, to allow for its bookkeeping; see socket(7).
    Ok(receive.min(sockopt::socket_send_buffer_size(socket)?) / 2)
}

/// Describes the problem and its remedy if the kernel granted less than a node requests.
pub fn buffer_warning(granted: usize) -> Option<String> {
    (granted < SOCKET_BUFFER_BYTES).then(|| {
        format!(
            "the kernel limits socket buffers to {} KiB, which slows large transfers; run `sysctl \
             -w net.core.rmem_max={SOCKET_BUFFER_BYTES} net.core.wmem_max={SOCKET_BUFFER_BYTES}` \
             on the host, and restart the node",
            granted >> 10
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_capped_buffers_cause_a_warning() {
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        let warning = buffer_warning(resize_buffers(&socket, 64 << 10).unwrap()).unwrap();
        assert!(warning.contains("to 64 KiB") && warning.contains("rmem_max=4194304"), "{warning}");
        assert!(resize_buffers(&socket, 1 << 30).unwrap() < 1 << 30, "the cap was not detected");
        assert_eq!(buffer_warning(SOCKET_BUFFER_BYTES), None);
    }
}
