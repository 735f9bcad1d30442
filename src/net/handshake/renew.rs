//! Key renewal without reconnecting.
//!
//! A node that has replaced its key dials a second connection with the new certificate, and proves
//! on it that it knows the TLS secrets of the existing link. The peer then associates that link
//! with the new key, so the old key can be revoked without closing links and failing their calls.
//! An attacker who connected with the stolen old key gains nothing from the owner's proof, which is
//! bound to the owner's link, and is disconnected when the old key is revoked.

use std::sync::Arc;
use std::time::{Duration, Instant};

use faasm_config::HostPort;
use faasm_types::id::NodeId;
use quinn::{Connection, VarInt};

use crate::certificates::metadata::CertName;
use crate::error::{HandshakeError, sanitize};
use crate::handshake::hello::ConnectionSide;
use crate::handshake::hello_exchange::{
    HANDSHAKE_TIMEOUT, check_hello, interrupted, peer_certificate, read_hello, reject,
};
use crate::link::connections::PeerLink;
use crate::plane::Plane;
use crate::shared::NetShared;

/// The TLS exporter label of the proof.
const LABEL: &[u8] = b"faasm renewed key";
const PROOF_LEN: usize = 32;
/// The byte with which the peer confirms the new key.
const ACCEPTED: u8 = 1;
/// The delay before retrying a peer that has not accepted the key.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Derives a secret that only the two ends of `link` know. It depends on the prover, so neither
/// node can replay the other's proof.
fn derive_proof(link: &PeerLink, prover: NodeId) -> Result<[u8; PROOF_LEN], HandshakeError> {
    let mut proof = [0; PROOF_LEN];
    let context = prover.0.to_le_bytes();
    let exported = link.conn(Plane::Control).export_keying_material(&mut proof, LABEL, &context);
    exported.map_err(|_| HandshakeError::KeyExport)?;
    Ok(proof)
}

/// Verifies a peer's proof, and associates its new key with the existing link.
pub(crate) async fn accept_renewal(
    shared: &NetShared,
    conn: &Connection,
    node: NodeId,
) -> Result<(), HandshakeError> {
    let lost = |error: &dyn std::fmt::Display| interrupted(conn, node, error);
    let (mut send, mut recv) = conn.accept_bi().await.map_err(|error| lost(&error))?;
    let hello = read_hello(conn, &mut recv, &node).await?;
    let mut received_proof = [0; PROOF_LEN];
    recv.read_exact(&mut received_proof).await.map_err(|error| lost(&error))?;
    let certificate = check_hello(shared, conn, &hello, ConnectionSide::RenewalAcceptor)?;
    let invalid =
        |reason: &str| reject(conn, format!("failed to verify the new key of {node}: {reason}"));
    let slot = shared.slot(node).ok_or_else(|| invalid("the node was removed"))?;
    let link = slot.link.load_full().ok_or_else(|| invalid("the node is not connected"))?;
    let proof = derive_proof(&link, node).map_err(|error| invalid(&error.to_string()))?;
    // Hashes are compared in constant time.
    let is_same = blake3::hash(&proof) == blake3::hash(&received_proof);
    if !is_same || link.peer.incarnation != hello.incarnation {
        return Err(invalid("the proof is for a different connection"));
    }
    link.set_peer_cert(certificate);
    tracing::info!(peer = %node, "accepted the peer's new key");
    send.write_all(&[ACCEPTED]).await.map_err(|error| lost(&error))?;
    // The dialer closes the connection after it has read the confirmation.
    conn.closed().await;
    Ok(())
}

/// Proves the current key on every open link. Returns the peers that did not accept it.
pub(crate) async fn renew_all(shared: Arc<NetShared>, deadline: Instant) -> Vec<(NodeId, String)> {
    let slots = shared.slots();
    let links = slots.values().filter_map(|slot| slot.link.load_full());
    let renewals = links.map(|link| renew_with_retries(&shared, link, deadline));
    let results = futures_util::future::join_all(renewals).await;
    results
        .into_iter()
        .filter_map(|(node, result)| Some((node, result.err()?.to_string())))
        .collect()
}

async fn renew_with_retries(
    shared: &NetShared,
    link: Arc<PeerLink>,
    deadline: Instant,
) -> (NodeId, Result<(), HandshakeError>) {
    let node = link.peer.node;
    loop {
        let Err(reason) = renew_once(shared, &link).await else { return (node, Ok(())) };
        // A closed link needs no proof, because the next one will use the new key.
        if link.close_reason().is_some() {
            return (node, Ok(()));
        }
        if Instant::now() + RETRY_DELAY >= deadline {
            return (node, Err(reason));
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

async fn renew_once(shared: &NetShared, link: &PeerLink) -> Result<(), HandshakeError> {
    let node = link.peer.node;
    let addr = link.conn(Plane::Control).remote_address();
    let proven = tokio::time::timeout(HANDSHAKE_TIMEOUT, async {
        let name = CertName { node, cluster: shared.cluster() }.to_string();
        let addr = match shared.slot(node).map(|slot| shared.address_of(&slot)) {
            Some(HostPort::Ip(listed)) => listed,
            _ => addr,
        };
        let connecting = shared
            .endpoint(Plane::Control)
            .connect_with(shared.tls_identity.renewal_config(), addr, &name)
            .map_err(|error| HandshakeError::Connect {
                peer: format!("{node} at {addr}"),
                error,
            })?;
        let conn = connecting.await.map_err(|error| HandshakeError::closed(node, error))?;
        prove(shared, &conn, link).await
    });
    proven.await.map_err(|_| HandshakeError::DialTimedOut { peer: format!("{node} at {addr}") })?
}

async fn prove(
    shared: &NetShared,
    conn: &Connection,
    link: &PeerLink,
) -> Result<(), HandshakeError> {
    let node = link.peer.node;
    let lost = |error: &dyn std::fmt::Display| interrupted(conn, node, error);
    let cert = peer_certificate(conn)?;
    if !shared.slot(node).is_some_and(|slot| slot.allows(&cert, shared.tls_identity.generation())) {
        let reason = format!("{node} presented a certificate with an unregistered key");
        return Err(reject(conn, reason));
    }
    let (mut send, mut recv) = conn.open_bi().await.map_err(|error| lost(&error))?;
    let mut message = shared.hello.encode();
    message.extend_from_slice(&derive_proof(link, shared.me())?);
    send.write_all(&message).await.map_err(|error| lost(&error))?;
    let mut response = [0];
    recv.read_exact(&mut response).await.map_err(|error| lost(&error))?;
    conn.close(VarInt::from_u32(0), b"");
    match response {
        [ACCEPTED] => Ok(()),
        other => Err(HandshakeError::UnexpectedResponse(node, sanitize(&other))),
    }
}
