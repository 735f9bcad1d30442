//! Key renewal without reconnecting.
//!
//! A node that has replaced its key dials a second connection with the new certificate, and proves
//! on it that it knows the TLS secrets of the existing link. The peer then associates that link
//! with the new key, so the old key can be revoked without closing links and failing their calls.
//! An attacker who connected with the stolen old key gains nothing from the owner's proof, which is
//! bound to the owner's link, and is disconnected when the old key is revoked.

use std::sync::Arc;
use std::time::{Duration, Instant};

use quinn::crypto::rustls::HandshakeData;
use quinn::{Connection, VarInt};

use crate::id::NodeId;
use crate::net::certificate_metadata::CertName;
use crate::net::error::{describe, printable};
use crate::net::hello::ConnectionSide;
use crate::net::hello_exchange::{self, TIMEOUT};
use crate::net::link::PeerLink;
use crate::net::plane::Plane;
use crate::net::shared::NetShared;
use crate::net::tls::ALPN_RENEW;

/// The TLS exporter label of the proof.
const LABEL: &[u8] = b"faasm renewed key";
const PROOF: usize = 32;
/// The byte with which the peer confirms the new key.
const TAKEN: u8 = 1;
/// The delay before retrying a peer that has not accepted the key.
const AGAIN: Duration = Duration::from_millis(100);

/// Whether this connection was dialed only to prove a new key.
pub(super) fn is_renewal(conn: &Connection) -> bool {
    let data = conn.handshake_data().and_then(|any| any.downcast::<HandshakeData>().ok());
    data.is_some_and(|data| data.protocol.as_deref() == Some(ALPN_RENEW))
}

/// Derives a secret that only the two ends of `link` know. It depends on the prover, so neither
/// node can replay the other's proof.
fn proof(link: &PeerLink, prover: NodeId) -> Result<[u8; PROOF], String> {
    let mut proof = [0; PROOF];
    let exported = link.conn(Plane::Control).export_keying_material(
        &mut proof,
        LABEL,
        &prover.0.to_le_bytes(),
    );
    exported.map_err(|_| "failed to export keying material from the connection".to_owned())?;
    Ok(proof)
}

/// Verifies a peer's proof, and associates its new key with the existing link.
pub(super) async fn answer(
    shared: &NetShared,
    conn: &Connection,
    node: NodeId,
) -> Result<(), String> {
    let lost = |error: &dyn std::fmt::Display| hello_exchange::lost(conn, node, error);
    let (mut send, mut recv) = conn.accept_bi().await.map_err(|error| lost(&error))?;
    let hello = hello_exchange::read_hello(conn, &mut recv, &node).await?;
    let mut shown = [0; PROOF];
    recv.read_exact(&mut shown).await.map_err(|error| lost(&error))?;
    let certificate = hello_exchange::check(shared, conn, &hello, ConnectionSide::Renews)?;
    let taken =
        shared.slot(node).ok_or_else(|| "the node was removed".to_owned()).and_then(|slot| {
            let link =
                slot.link.load_full().ok_or_else(|| "the node is not connected".to_owned())?;
            // Hashes are compared in constant time.
            let same = blake3::hash(&proof(&link, node)?) == blake3::hash(&shown);
            let own = same && link.peer.incarnation == hello.incarnation;
            own.then(|| link.set_shown(certificate))
                .ok_or_else(|| "the proof is for a different connection".to_owned())
        });
    taken.map_err(|why| {
        hello_exchange::refuse(conn, format!("failed to verify the new key of {node}: {why}"))
    })?;
    tracing::info!(peer = %node, "accepted the peer's new key");
    send.write_all(&[TAKEN]).await.map_err(|error| lost(&error))?;
    // The dialer closes the connection after it has read the confirmation.
    conn.closed().await;
    Ok(())
}

/// Proves the current key on every open link. Returns the peers that did not accept it.
pub(super) async fn all(shared: Arc<NetShared>, deadline: Instant) -> Vec<(NodeId, String)> {
    let slots = shared.slots();
    let links = slots.values().filter_map(|slot| slot.link.load_full());
    let asks = links.map(|link| until_taken(&shared, link, deadline));
    let ends = futures_util::future::join_all(asks).await;
    ends.into_iter().filter_map(|(node, taken)| Some((node, taken.err()?))).collect()
}

async fn until_taken(
    shared: &NetShared,
    link: Arc<PeerLink>,
    deadline: Instant,
) -> (NodeId, Result<(), String>) {
    let node = link.peer.node;
    loop {
        let Err(why) = one(shared, &link).await else { return (node, Ok(())) };
        // A closed link needs no proof, because the next one will use the new key.
        if link.ended().is_some() {
            return (node, Ok(()));
        }
        if Instant::now() + AGAIN >= deadline {
            return (node, Err(why));
        }
        tokio::time::sleep(AGAIN).await;
    }
}

async fn one(shared: &NetShared, link: &PeerLink) -> Result<(), String> {
    let node = link.peer.node;
    let addr = link.conn(Plane::Control).remote_address();
    let proven = tokio::time::timeout(TIMEOUT, async {
        let name = CertName { node, cluster: shared.cluster() }.to_string();
        let addr = shared.slot(node).map_or(addr, |slot| *slot.addr.lock());
        let connecting = shared
            .endpoint(Plane::Control)
            .connect_with(shared.tls_identity.renew(), addr, &name)
            .map_err(|error| format!("failed to connect to {node} at {addr}: {error}"))?;
        let conn = connecting.await.map_err(|error| describe(node, &error))?;
        prove(shared, &conn, link).await
    });
    proven.await.unwrap_or_else(|_| Err(format!("timed out connecting to {node} at {addr}")))
}

async fn prove(shared: &NetShared, conn: &Connection, link: &PeerLink) -> Result<(), String> {
    let node = link.peer.node;
    let lost = |error: &dyn std::fmt::Display| hello_exchange::lost(conn, node, error);
    let shown = hello_exchange::certificate(conn)?;
    if !shared.slot(node).is_some_and(|slot| slot.allows(&shown, shared.tls_identity.generation()))
    {
        let why = format!("{node} presented a certificate with an unregistered key");
        return Err(hello_exchange::refuse(conn, why));
    }
    let (mut send, mut recv) = conn.open_bi().await.map_err(|error| lost(&error))?;
    let mut said = shared.hello.encode();
    said.extend_from_slice(&proof(link, shared.me())?);
    send.write_all(&said).await.map_err(|error| lost(&error))?;
    let mut taken = [0];
    recv.read_exact(&mut taken).await.map_err(|error| lost(&error))?;
    conn.close(VarInt::from_u32(0), b"");
    match taken {
        [TAKEN] => Ok(()),
        other => Err(format!("{node} sent an unexpected response: {}", printable(&other))),
    }
}
