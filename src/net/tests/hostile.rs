//! Peers that break the protocol, with and without a certificate.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use faasm_types::id::{Incarnation, NodeId};
use faasm_wire::MAX_ARCHIVE_BYTES;
use faasm_wire::net::hello::{HelloMessage, PREFIX_LEN};
use quinn::crypto::rustls::QuicClientConfig;
use quinn::{ClientConfig, Connection, ConnectionError, Endpoint, VarInt};
use rustls::RootCertStore;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;

use super::harness::{TEST_TIMEOUT, TestCa, TestNode, connect, note};
use crate::error::CloseCode;
use crate::messages::frame::{self, FrameKind, HEADER_LEN, MAX_BODY};
use crate::messages::pending::MAX_PENDING;
use crate::plane::Plane;
use crate::tls::identity::TlsIdentity;
use crate::{CertName, ServiceId, fuzzing};

const ONE: NodeId = NodeId(1);
const TWO: NodeId = NodeId(2);
const THREE: NodeId = NodeId(3);
const CALLS: u8 = ServiceId::Calls as u8;

/// Completes a valid handshake with node 2, using the certificate of node 1.
/// Returns its control and its data connection.
async fn intruder(authority: &TestCa, victim: &TestNode) -> (Connection, Connection) {
    let (config, control) = stranger(authority, victim).await;
    let data = greet(authority, &control, config).await;
    victim.wait_until_up(ONE).await;
    (control, data)
}

/// Sends the hello, and dials the data connection with `config`.
async fn greet(authority: &TestCa, conn: &Connection, config: ClientConfig) -> Connection {
    let (mut send, mut recv) = conn.open_bi().await.unwrap();
    let hello = HelloMessage::new(authority.0.cluster(), ONE, Incarnation(1)).encode();
    send.write_all(&hello).await.unwrap();
    let mut theirs = vec![0; hello.len()];
    recv.read_exact(&mut theirs).await.unwrap();
    assert_eq!(theirs[..PREFIX_LEN], hello[..PREFIX_LEN]);
    let name = CertName { node: TWO, cluster: authority.0.cluster() }.to_string();
    let data = fuzzing::data_connection(conn, config, &name).await.unwrap();
    send.write_all(&[1]).await.unwrap();
    data
}

/// A client configuration with a new certificate of node 1.
fn as_node_one(authority: &TestCa) -> ClientConfig {
    let identity = authority.0.issue(ONE, &[]).unwrap();
    TlsIdentity::new(identity, Default::default()).unwrap().dial_config(Plane::Control)
}

/// Connects as node 1, without sending a hello.
async fn stranger(authority: &TestCa, victim: &TestNode) -> (ClientConfig, Connection) {
    let config = as_node_one(authority);
    let endpoint = Endpoint::client(SocketAddr::from(([127, 0, 0, 1], 0))).unwrap();
    let name = CertName { node: victim.id, cluster: authority.0.cluster() }.to_string();
    let conn = endpoint
        .connect_with(config.clone(), victim.net.local_addr(), &name)
        .unwrap()
        .await
        .unwrap();
    (config, conn)
}

/// Waits until the other end has closed the connection; returns its code and reason.
async fn closed(conn: &Connection) -> (VarInt, String) {
    let error = tokio::time::timeout(TEST_TIMEOUT, conn.closed()).await;
    match error.expect("the connection was left open") {
        ConnectionError::ApplicationClosed(close) => {
            (close.error_code, String::from_utf8_lossy(&close.reason).into_owned())
        }
        error => panic!("it ended otherwise: {error}"),
    }
}

/// Sends these bytes on a service's stream, and leaves it open.
async fn stream_of(conn: &Connection, bytes: &[u8]) -> quinn::SendStream {
    let mut stream = conn.open_uni().await.unwrap();
    stream.write_all(bytes).await.unwrap();
    stream
}

/// The start of a stream for calls, and a header with these changes.
fn header_with(change: impl Fn(&mut [u8; HEADER_LEN])) -> Vec<u8> {
    let mut header = frame::encode_header(FrameKind::Message, 0, 4, 0).unwrap();
    change(&mut header);
    [&[CALLS], &header[..]].concat()
}

/// What is sent on a service's stream, and the reason that comes back.
fn bad_streams() -> Vec<(Vec<u8>, &'static str)> {
    let too_long = |at: usize, len: usize| {
        header_with(move |header| {
            header[at..at + 4].copy_from_slice(&(len as u32).to_le_bytes());
        })
    };
    let archive = faasm_wire::encode(&note(1));
    let cut = &archive[..archive.len() - 1];
    let no_note = [&header_with(|header| header[4] = cut.len() as u8), cut].concat();
    vec![
        (b"\x02GET / HTTP/1.1\r\nHost: localhost\r\n".to_vec(), "invalid frame kind"),
        (too_long(4, MAX_ARCHIVE_BYTES + 1), "is too large"),
        (too_long(4, u32::MAX as usize), "is too large"),
        (too_long(8, MAX_BODY + 1), "is too large"),
        (header_with(|header| header[12] = 1), "invalid request id 1 for frame kind Message"),
        (header_with(|header| header[2] = 1), "must be zero"),
        (no_note, "malformed note"),
        ([&[CALLS][..], &frame::encode_redirect(1)].concat(), "to an invalid connection"),
        ([&[CALLS][..], &frame::encode_redirect(99)].concat(), "to an invalid connection"),
        (vec![99], "service 99 is not available on this node"),
        (vec![ServiceId::Consensus as u8], "consensus on the data connection"),
        (vec![0], "service 0 is not available on this node"),
    ]
}

#[tokio::test(flavor = "multi_thread")]
async fn a_peer_that_breaks_the_protocol_loses_its_connection_and_nobody_else_does() {
    let authority = TestCa::new();
    let mut victim = TestNode::start(authority.setup(2, &[1, 3]));
    let honest = TestNode::start(authority.setup(3, &[2]));
    connect(&victim, &honest).await;
    let link = victim.wait_until_up(THREE).await;
    for (bytes, expected) in bad_streams() {
        let (_control, conn) = intruder(&authority, &victim).await;
        let _stream = stream_of(&conn, &bytes).await;
        let (code, reason) = closed(&conn).await;
        assert!(reason.contains(expected), "`{reason}` came for `{expected}`");
        assert_eq!(code, CloseCode::Malformed.into());
        victim.wait_for_error(ONE, expected).await;
    }
    honest.net.send(TWO, ServiceId::Calls, &note(5), Bytes::new()).unwrap();
    assert_eq!(victim.next_message().await.1, note(5));
    assert_eq!(victim.wait_until_up(THREE).await, link);
}

#[tokio::test(flavor = "multi_thread")]
async fn streams_and_datagrams_that_no_peer_makes_end_the_connection() {
    let authority = TestCa::new();
    let victim = TestNode::start(authority.setup(2, &[1]));
    victim.net.open();
    let whole = [&header_with(|_| ())[..], b"head"].concat();
    for case in 0..7 {
        let (control, conn) = intruder(&authority, &victim).await;
        let mut kept = Vec::new();
        let expected = match case {
            0 => {
                kept.push(stream_of(&conn, &whole[..1]).await);
                kept.push(stream_of(&conn, &whole[..1]).await);
                "a second stream"
            }
            1 => {
                stream_of(&conn, &whole[..9]).await.finish().unwrap();
                "in the middle of a frame"
            }
            2 => {
                conn.open_uni().await.unwrap().finish().unwrap();
                "an empty stream"
            }
            3 => {
                stream_of(&conn, &whole[..9]).await.reset(VarInt::from_u32(1)).unwrap();
                "reset a service stream"
            }
            4 => {
                let (mut send, _) = conn.open_bi().await.unwrap();
                send.write_all(&[CALLS, 0, 0, 0, 1]).await.unwrap();
                kept.push(send);
                "head that is too large"
            }
            5 => {
                control.send_datagram(Bytes::new()).unwrap();
                "an empty datagram"
            }
            _ => {
                control.send_datagram(Bytes::from_static(b"\x63x")).unwrap();
                "service 99 is not available"
            }
        };
        let (_, reason) = closed(&conn).await;
        assert!(reason.contains(expected), "`{reason}` came for `{expected}`");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_data_connection_with_another_certificate_is_rejected() {
    let authority = TestCa::new();
    let victim = TestNode::start(authority.setup(2, &[1]));
    victim.net.open();
    let (_, control) = stranger(&authority, &victim).await;
    let _data = greet(&authority, &control, as_node_one(&authority)).await;
    victim.wait_for_error(ONE, "presented a different certificate").await;
}

/// A peer with a valid certificate cannot send unlimited data before its hello.
#[tokio::test(flavor = "multi_thread")]
async fn an_invalid_or_missing_hello_is_rejected() {
    let authority = TestCa::new();
    let victim = TestNode::start(authority.setup(2, &[1]));
    victim.net.open();
    let (_, conn) = stranger(&authority, &victim).await;
    let (mut send, _recv) = conn.open_bi().await.unwrap();
    send.write_all(b"GET / HTTP/1.1\r\n").await.unwrap();
    let (code, reason) = closed(&conn).await;
    assert!(reason.contains("wrong magic bytes"), "{reason}");
    assert_eq!(code, CloseCode::Rejected.into());

    let (_, conn) = stranger(&authority, &victim).await;
    let (_send, _recv) = conn.open_bi().await.unwrap();
    closed(&conn).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_program_without_a_certificate_is_rejected() {
    let authority = TestCa::new();
    let victim = TestNode::start(authority.setup(2, &[1]));
    victim.net.open();
    let mut roots = RootCertStore::empty();
    let ca = CertificateDer::from_pem_slice(authority.0.cert_pem().as_bytes()).unwrap();
    roots.add(ca).unwrap();
    let mut tls =
        rustls::ClientConfig::builder_with_provider(Arc::new(faasm_util::tls::crypto_provider()))
            .with_protocol_versions(&[&rustls::version::TLS13])
            .unwrap()
            .with_root_certificates(roots)
            .with_no_client_auth();
    tls.alpn_protocols = vec![b"faasm-net".to_vec()];
    let config = quinn::ClientConfig::new(Arc::new(QuicClientConfig::try_from(tls).unwrap()));
    let endpoint = Endpoint::client(SocketAddr::from(([127, 0, 0, 1], 0))).unwrap();
    // The target attributes the connection to node 1, because of its address.
    victim.net.set_peer_addr(ONE, endpoint.local_addr().unwrap());
    let name = CertName { node: TWO, cluster: authority.0.cluster() }.to_string();
    let conn =
        endpoint.connect_with(config, victim.net.local_addr(), &name).unwrap().await.unwrap();
    let error = tokio::time::timeout(TEST_TIMEOUT, conn.closed()).await.unwrap();
    assert!(matches!(error, ConnectionError::ConnectionClosed(_)), "{error}");
    victim.wait_for_error(ONE, "certificate").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unsolicited_replies_are_ignored() {
    let authority = TestCa::new();
    let mut victim = TestNode::start(authority.setup(2, &[1]));
    victim.net.open();
    let (_control, conn) = intruder(&authority, &victim).await;
    let mut bytes = vec![CALLS];
    for id in 1..1000 {
        bytes.extend_from_slice(&frame::encode_header(FrameKind::Reply, id, 0, 0).unwrap());
        bytes.extend_from_slice(&frame::encode_header(FrameKind::Failure, id, 0, 0).unwrap());
    }
    let archive = faasm_wire::encode(&note(1));
    bytes
        .extend_from_slice(&frame::encode_header(FrameKind::Message, 0, archive.len(), 0).unwrap());
    bytes.extend_from_slice(&archive);
    let _stream = stream_of(&conn, &bytes).await;
    assert_eq!(victim.next_message().await.1, note(1));
    assert_eq!(conn.close_reason(), None);
}

/// A slow component is protected from overload: requests beyond the limit fail immediately.
#[tokio::test(flavor = "multi_thread")]
async fn requests_beyond_the_limit_fail_immediately() {
    let authority = TestCa::new();
    let mut victim = TestNode::start(authority.setup(2, &[1]));
    victim.net.open();
    let (_control, conn) = intruder(&authority, &victim).await;
    let archive = faasm_wire::encode(&note(1));
    let too_many = MAX_PENDING as u64 + 1;
    let mut bytes = vec![CALLS];
    for id in 1..=too_many {
        bytes.extend_from_slice(
            &frame::encode_header(FrameKind::Request, id, archive.len(), 0).unwrap(),
        );
        bytes.extend_from_slice(&archive);
    }
    let _stream = stream_of(&conn, &bytes).await;
    let mut responses = conn.accept_uni().await.unwrap();
    let mut first = vec![0; 1 + HEADER_LEN];
    responses.read_exact(&mut first).await.unwrap();
    assert_eq!(first[..2], [CALLS, FrameKind::Failure as u8]);
    assert_eq!(first[13..], too_many.to_le_bytes());
    // Replying to one request frees capacity for another.
    victim.next_request().await.2.send(&note(2), Bytes::new());
    let mut next = vec![0; 2];
    let text = "too many pending requests";
    responses.read_exact(&mut vec![0; text.len()]).await.unwrap();
    responses.read_exact(&mut next).await.unwrap();
    assert_eq!(next[0], FrameKind::Reply as u8);
}
