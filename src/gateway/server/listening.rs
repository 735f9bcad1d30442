//! Blocks new connections to a listening socket before it is closed.
//!
//! The kernel completes handshakes on its own and queues the connections until they are accepted.
//! Closing the listener resets the queued ones, although their clients may have sent requests. A
//! socket filter that drops SYN packets lets the server empty the queue before it closes the
//! listener. A client whose SYN was dropped retransmits it after a second and gets
//! "connection refused", without having sent a request.

use std::io;
use std::os::fd::AsRawFd;

use tokio::net::TcpListener;

/// The offset of the flags in the TCP header, at which a TCP socket's filter input starts.
const TCP_FLAGS_OFFSET: u32 = 13;
const SYN: u32 = 0x02;
const ACK: u32 = 0x10;

/// A classic BPF program that drops packets with SYN but not ACK, and passes all others.
const DROP_SYN_FILTER: [libc::sock_filter; 5] = [
    bpf_instruction(libc::BPF_LD | libc::BPF_B | libc::BPF_ABS, 0, TCP_FLAGS_OFFSET),
    bpf_instruction(libc::BPF_ALU | libc::BPF_AND | libc::BPF_K, 0, SYN | ACK),
    bpf_instruction(libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K, 1, SYN),
    bpf_instruction(libc::BPF_RET | libc::BPF_K, 0, 0),
    bpf_instruction(libc::BPF_RET | libc::BPF_K, 0, u32::MAX),
];

/// Builds a BPF instruction, which skips `jump_if_false` instructions if its comparison fails.
const fn bpf_instruction(code: u32, jump_if_false: u8, k: u32) -> libc::sock_filter {
    libc::sock_filter { code: code as u16, jt: 0, jf: jump_if_false, k }
}

/// Blocks new connections to `listener`. Handshakes in progress still complete.
///
/// On recent kernels, this fails without `CAP_NET_ADMIN`.
pub fn block_new_connections(listener: &TcpListener) -> io::Result<()> {
    let mut instructions = DROP_SYN_FILTER;
    let program =
        libc::sock_fprog { len: instructions.len() as u16, filter: instructions.as_mut_ptr() };
    // SAFETY: `listener` keeps the descriptor open during the call. The option value is a
    // `sock_fprog` of the given size, which points to `len` instructions. The kernel copies them
    // before it returns.
    let status = unsafe {
        libc::setsockopt(
            listener.as_raw_fd(),
            libc::SOL_SOCKET,
            libc::SO_ATTACH_FILTER,
            (&raw const program).cast(),
            size_of::<libc::sock_fprog>() as libc::socklen_t,
        )
    };
    if status == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::net::TcpStream;

    use super::*;

    #[tokio::test]
    async fn established_connections_are_accepted_and_new_ones_are_blocked() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let _before = TcpStream::connect(address).await.unwrap();
        match block_new_connections(&listener) {
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                return faasm_harness::skip("a TCP socket filter needs CAP_NET_ADMIN");
            }
            result => result.unwrap(),
        }
        listener.accept().await.unwrap();
        let late = tokio::spawn(TcpStream::connect(address));
        let none = tokio::time::timeout(Duration::from_millis(50), listener.accept()).await;
        assert!(none.is_err() && !late.is_finished(), "it still takes new connections");
        drop(listener);
        let rejected = late.await.unwrap().unwrap_err();
        assert_eq!(rejected.kind(), io::ErrorKind::ConnectionRefused);
    }
}
