//! Input from unauthenticated clients: mutated packets, Initial packets of abandoned connections,
//! and handshakes with a foreign certificate or none.

use std::net::{SocketAddr, UdpSocket};
use std::time::Duration;

use faasm_testkit::processes::Processes;
use faasm_testkit::raw_peer::{Credentials, RawPeer, close_reason};
use rand::Rng;

use crate::mutate::Mutator;

/// The number of Initial packets in the corpus.
const SAMPLES: usize = 24;
/// The packets per burst. The node gets a pause to read them, because dropped packets test nothing.
const BURST: usize = 64;
const PAUSE: Duration = Duration::from_micros(1500);
/// A slow node gets up to this many pauses, while its backlog exceeds this many bytes.
const MAX_PAUSES: usize = 20;
const BACKLOG: u64 = 256 << 10;
/// One handshake of each kind is made for this many packets.
const PACKETS_PER_HANDSHAKE: usize = 2_000;

/// Sends `count` packets, and some handshakes.
pub fn send(cluster: &Processes, count: usize, seed: u64) {
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
    let runtime = runtime.expect("a runtime");
    let _entered = runtime.enter();
    let raw_peer = RawPeer::new(cluster, Credentials::Nothing);
    let mut corpus = runtime.block_on(first_packets());
    // A packet of a closed connection, and one with an unknown version.
    corpus.push([&[0x43], &[7_u8; 60][..]].concat());
    corpus.push([&[0xc3, 0xba, 0xba, 0xba, 0xba, 8], &[1_u8; 1300][..]].concat());
    let mut mutator = Mutator::new(seed, corpus, 6_500);
    let socket = UdpSocket::bind("127.0.0.1:0").expect("a socket");
    let dropped = drops(raw_peer.victim());
    let (mut sent, mut whole) = (0, 0);
    while sent < count {
        for _ in 0..BURST.min(count - sent) {
            let mut packet = mutator.input();
            // Half keep their first bytes, because most would otherwise not resemble QUIC.
            if mutator.rng().random() && packet.len() < 1200 {
                packet.resize(1200, 0);
            }
            whole += usize::from(packet.len() >= 1200);
            // A packet that the kernel rejects is skipped.
            sent += usize::from(socket.send_to(&packet, raw_peer.victim()).is_ok());
        }
        for _ in 0..MAX_PAUSES {
            std::thread::sleep(PAUSE);
            if unread(raw_peer.victim()) < BACKLOG {
                break;
            }
        }
    }
    let dropped = drops(raw_peer.victim()) - dropped;
    println!("{sent} packets, {whole} of full size; the socket dropped {dropped}");
    let handshakes = (count / PACKETS_PER_HANDSHAKE).max(10);
    for credentials in [Credentials::Nothing, Credentials::ForeignCa] {
        let rejected = runtime.block_on(handshakes_of(cluster, credentials, handshakes));
        println!("{handshakes} handshakes with {credentials:?}: {rejected} rejected");
        assert_eq!(rejected, handshakes, "{credentials:?} was accepted");
    }
}

async fn handshakes_of(cluster: &Processes, credentials: Credentials, count: usize) -> usize {
    let raw_peer = RawPeer::new(cluster, credentials);
    let mut rejected = 0;
    for _ in 0..count {
        rejected += match raw_peer.dial().await {
            Err(_) => 1,
            // A client learns only after its handshake that it was rejected.
            Ok(conn) => {
                let hello = async {
                    let (mut send, mut recv) = conn.open_bi().await.ok()?;
                    send.write_all(&raw_peer.hello().encode()).await.ok()?;
                    recv.read_exact(&mut [0; 1]).await.ok()
                };
                let responded = hello.await.is_some();
                let end = close_reason(&conn, Duration::from_secs(10)).await;
                usize::from(!responded && end.is_some())
            }
        };
    }
    rejected
}

/// Captures the Initial packets of real connections on a socket that never responds.
async fn first_packets() -> Vec<Vec<u8>> {
    let sink = tokio::net::UdpSocket::bind("127.0.0.1:0").await.expect("a socket");
    let to = sink.local_addr().expect("the local address");
    let mut packets = Vec::new();
    while packets.len() < SAMPLES {
        let endpoint = quinn::Endpoint::client(SocketAddr::from(([127, 0, 0, 1], 0)));
        let endpoint = endpoint.expect("a socket");
        let provider = std::sync::Arc::new(faasm::tls::crypto_provider());
        let tls = rustls::ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&rustls::version::TLS13])
            .expect("TLS 1.3")
            .with_root_certificates(rustls::RootCertStore::empty())
            .with_no_client_auth();
        let mut tls = tls;
        tls.alpn_protocols = vec![b"faasm-net".to_vec()];
        let tls = quinn::crypto::rustls::QuicClientConfig::try_from(tls).expect("QUIC");
        let config = quinn::ClientConfig::new(std::sync::Arc::new(tls));
        let _dialing =
            endpoint.connect_with(config, to, "n2.example").expect("a connection attempt");
        let mut packet = vec![0; 2048];
        let (len, _) = sink.recv_from(&mut packet).await.expect("a packet");
        packet.truncate(len);
        packets.push(packet);
    }
    packets
}

/// Packets that the kernel dropped because the socket at this address was full.
fn drops(at: SocketAddr) -> u64 {
    sum_of_sockets(at, |columns| columns.last()?.parse().ok())
}

/// The bytes in the socket's receive queue.
fn unread(at: SocketAddr) -> u64 {
    sum_of_sockets(at, |columns| u64::from_str_radix(columns.get(4)?.split_once(':')?.1, 16).ok())
}

fn sum_of_sockets(at: SocketAddr, figure: impl Fn(&[&str]) -> Option<u64>) -> u64 {
    let table = std::fs::read_to_string("/proc/net/udp").unwrap_or_default();
    let port = format!(":{:04X}", at.port());
    let rows = table.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    let its = rows.filter(|columns| columns.get(1).is_some_and(|local| local.ends_with(&port)));
    its.filter_map(|columns| figure(&columns)).sum()
}
