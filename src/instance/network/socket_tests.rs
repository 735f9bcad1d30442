use std::io::{Read, Write};
use std::net::{TcpListener, UdpSocket as StdUdpSocket};

use faasm_util::quota::MappingQuota;

use super::*;

const LOCALHOST: &str = "127.0.0.1:0";

fn socket(protocol: NetworkProtocol, rate: u64) -> GuestSocket {
    let permit = MappingQuota::new(2).try_acquire("alice").unwrap();
    let limiter = Arc::new(Mutex::new(ByteRateLimiter::new(rate, Instant::now())));
    let metrics = Arc::new(NetworkMetrics::register());
    let accounting = SocketAccounting { permit, limiter, metrics, pair_charge: None };
    GuestSocket::open(protocol, false, accounting).unwrap()
}

async fn connect(socket: &GuestSocket, address: SocketAddr) -> Result<(), Errno> {
    match socket.connect(Some(address)) {
        Err(Errno::INPROGRESS) => socket.wait_connected(address).await,
        done => done,
    }
}

#[tokio::test]
async fn receive_waits_for_data_and_reports_eof() {
    let listener = TcpListener::bind(LOCALHOST).unwrap();
    let socket = socket(NetworkProtocol::Tcp, 0);
    assert_eq!(connect(&socket, listener.local_addr().unwrap()).await, Ok(()));
    let (mut peer, from) = listener.accept().unwrap();
    assert_eq!(socket.address(), Ok(from));
    assert_eq!(socket.receive(9, false).err(), Some(Errno::AGAIN));
    assert!(!socket.is_ready(SocketEvent::Readable) && socket.is_ready(SocketEvent::Writable));
    let server = std::thread::spawn(move || {
        let mut request = [0; 4];
        peer.read_exact(&mut request).unwrap();
        peer.write_all(b"answer").unwrap();
    });
    assert_eq!(socket.wait_send(b"what", None).await, Ok(4));
    socket.wait_ready(SocketEvent::Readable).await;
    assert_eq!(socket.receive(9, true).unwrap().bytes, b"answer");
    assert_eq!(socket.receive(3, false).unwrap().bytes, b"ans");
    assert_eq!(socket.wait_receive(9, false).await.unwrap().bytes, b"wer");
    server.join().unwrap();
    assert!(socket.wait_receive(9, false).await.unwrap().bytes.is_empty());
}

#[tokio::test]
async fn a_socket_can_reconnect_after_a_failed_connect() {
    let listener = TcpListener::bind(LOCALHOST).unwrap();
    let closed = TcpListener::bind(LOCALHOST).unwrap().local_addr().unwrap();
    let socket = socket(NetworkProtocol::Tcp, 0);
    assert_eq!(connect(&socket, closed).await, Err(Errno::CONNREFUSED));
    assert_eq!(connect(&socket, listener.local_addr().unwrap()).await, Ok(()));
    // Readiness from the failed connection must not carry over.
    socket.update_settings(|settings| settings.receive_timeout = Some(Duration::from_millis(10)));
    assert_eq!(socket.wait_receive(1, false).await.err(), Some(Errno::AGAIN));
}

#[tokio::test]
async fn truncated_datagrams_are_flagged() {
    let peer = StdUdpSocket::bind(LOCALHOST).unwrap();
    let socket = socket(NetworkProtocol::Udp, 0);
    let to = peer.local_addr().unwrap();
    assert_eq!(socket.send(b"what", Some(to)), Ok(4));
    let (_, from) = peer.recv_from(&mut [0; 9]).unwrap();
    for _ in 0..2 {
        peer.send_to(b"answer", from).unwrap();
    }
    let whole = socket.wait_receive(9, false).await.unwrap();
    assert_eq!((whole.bytes.as_slice(), whole.from, whole.full_len), (&b"answer"[..], Some(to), 6));
    let truncated = socket.wait_receive(3, false).await.unwrap();
    assert_eq!((truncated.bytes.as_slice(), truncated.full_len), (&b"ans"[..], 6));
}

#[tokio::test]
async fn a_throttled_socket_is_not_ready() {
    let peer = StdUdpSocket::bind(LOCALHOST).unwrap();
    let to = peer.local_addr().unwrap();
    // 200 bytes are two seconds' worth.
    let socket = socket(NetworkProtocol::Udp, 100);
    assert_eq!(socket.send(&[0; 200], Some(to)), Ok(200));
    assert_eq!(socket.send(b"more", Some(to)), Err(Errno::AGAIN));
    assert!(!socket.is_ready(SocketEvent::Writable));
}
