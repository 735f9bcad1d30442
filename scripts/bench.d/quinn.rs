//! Bare quinn, the baseline of `scripts/bench links`: a ping-pong with one thread on each side and
//! a node's transport settings. The payload is neither copied from nor to an application's memory.
//!
//! `quinn ADDRESS CERTIFICATE BYTES` writes the certificate and serves one client. The client also
//! takes `SECONDS`, and prints its transfers, their duration and its CPU time.

use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use quinn::{ClientConfig, Endpoint, EndpointConfig, RecvStream, ServerConfig, TransportConfig};
use rustls_pki_types::PrivatePkcs8KeyDer;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const MAX_PACKET: u16 = 6_500;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let args: Vec<String> = std::env::args().collect();
    let [_, addr, certificate, bytes, rest @ ..] = &args[..] else {
        bail!("run scripts/bench links instead");
    };
    let payload = Bytes::from(vec![1; bytes.parse()?]);
    match rest.first() {
        None => serve(addr.parse()?, certificate, payload).await,
        Some(seconds) => measure(addr.parse()?, certificate, payload, seconds.parse()?).await,
    }
}

async fn serve(addr: SocketAddr, certificate: &str, payload: Bytes) -> Result<()> {
    let key = rcgen::KeyPair::generate()?;
    let cert = rcgen::CertificateParams::new(["bench".to_owned()])?.self_signed(&key)?;
    std::fs::write(certificate, cert.der())?;
    let key = PrivatePkcs8KeyDer::from(key.serialize_der());
    let mut config = ServerConfig::with_single_cert(vec![cert.der().clone()], key.into())?;
    config.transport_config(transport());
    let endpoint = endpoint(addr, Some(config))?;
    println!("listening");
    let conn = endpoint.accept().await.context("the endpoint closed")?.await?;
    let (mut send, mut recv) = conn.accept_bi().await?;
    while receive(&mut recv, payload.len()).await.is_ok() {
        send.write_chunk(payload.clone()).await?;
    }
    Ok(())
}

async fn measure(addr: SocketAddr, certificate: &str, payload: Bytes, seconds: f64) -> Result<()> {
    let mut roots = rustls::RootCertStore::empty();
    roots.add(std::fs::read(certificate)?.into())?;
    let mut config = ClientConfig::with_root_certificates(Arc::new(roots))?;
    config.transport_config(transport());
    let endpoint = endpoint(([0, 0, 0, 0], 0).into(), None)?;
    let conn = endpoint.connect_with(config, addr, "bench")?.await?;
    let (mut send, mut recv) = conn.open_bi().await?;
    let (start, mut transfers) = (Instant::now(), 0);
    while start.elapsed().as_secs_f64() < seconds {
        send.write_chunk(payload.clone()).await?;
        receive(&mut recv, payload.len()).await?;
        transfers += 2;
    }
    let elapsed = start.elapsed().as_secs_f64();
    let statistics = std::fs::read_to_string("/proc/self/schedstat")?;
    let cpu_ns: f64 = statistics.split(' ').next().unwrap_or_default().parse()?;
    println!("{transfers} {elapsed} {}", cpu_ns / 1e9);
    Ok(())
}

async fn receive(recv: &mut RecvStream, mut missing: usize) -> Result<()> {
    let mut chunks: [Bytes; 32] = Default::default();
    while missing > 0 {
        let count = recv.read_chunks(&mut chunks).await?.context("the stream ended")?;
        missing -= chunks[..count].iter().map(Bytes::len).sum::<usize>();
    }
    Ok(())
}

fn endpoint(addr: SocketAddr, server: Option<ServerConfig>) -> Result<Endpoint> {
    let socket = UdpSocket::bind(addr)?;
    rustix::net::sockopt::set_socket_recv_buffer_size(&socket, 4 << 20)?;
    rustix::net::sockopt::set_socket_send_buffer_size(&socket, 4 << 20)?;
    let mut config = EndpointConfig::default();
    config.max_udp_payload_size(MAX_PACKET)?;
    Ok(Endpoint::new(config, server, socket, Arc::new(quinn::TokioRuntime))?)
}

fn transport() -> Arc<TransportConfig> {
    let mut mtu = quinn::MtuDiscoveryConfig::default();
    mtu.upper_bound(MAX_PACKET);
    let mut acks = quinn::AckFrequencyConfig::default();
    acks.ack_eliciting_threshold(10u32.into()).max_ack_delay(Some(Duration::from_millis(2)));
    let mut congestion = quinn::congestion::CubicConfig::default();
    congestion.initial_window(256 << 10);
    let mut transport = TransportConfig::default();
    transport
        .stream_receive_window((4u32 << 20).into())
        .send_window(16 << 20)
        .initial_rtt(Duration::from_millis(50))
        .mtu_discovery_config(Some(mtu))
        .congestion_controller_factory(Arc::new(congestion))
        .ack_frequency_config(Some(acks));
    Arc::new(transport)
}
