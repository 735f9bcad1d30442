//! Reads and validates the peer's hello on a new connection, and closes the connection if the peer
//! is rejected.

use std::fmt::Display;
use std::time::Duration;

use faasm_types::id::NodeId;
use faasm_wire::MalformedMessage;
use faasm_wire::net::hello::{HelloMessage, PREFIX_LEN};
use quinn::{Connection, RecvStream};
use rustls_pki_types::CertificateDer;

use crate::certificates::metadata::PresentedCert;
use crate::error::{CloseCode, HandshakeError, sanitize};
use crate::handshake::hello::{ConnectionSide, ExpectedPeer, PeerRejection, validate_hello};
use crate::metrics;
use crate::shared::NetShared;

/// The time limit for a TLS handshake or a short exchange. It is long enough to retransmit a
/// lost first packet, and shorter than the idle timeout after which a peer counts as down.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) async fn read_hello(
    conn: &Connection,
    recv: &mut RecvStream,
    from: &NodeId,
) -> Result<HelloMessage, HandshakeError> {
    let mut prefix = [0; PREFIX_LEN];
    recv.read_exact(&mut prefix).await.map_err(|error| interrupted(conn, from, &error))?;
    let malformed = |error: MalformedMessage| reject(conn, format!("from {from}: {error}"));
    let mut rest = vec![0; HelloMessage::rest_len(&prefix).map_err(malformed)?];
    recv.read_exact(&mut rest).await.map_err(|error| interrupted(conn, from, &error))?;
    HelloMessage::decode_rest(&rest).map_err(malformed)
}

/// Validates the peer's hello and returns its certificate. Closes the connection on failure.
pub(crate) fn check_hello(
    shared: &NetShared,
    conn: &Connection,
    theirs: &HelloMessage,
    side: ConnectionSide,
) -> Result<PresentedCert, HandshakeError> {
    let certificate = peer_certificate(conn).map_err(|reason| reject(conn, reason))?;
    let (ours, membership) = (&shared.hello, &shared.membership(theirs.node));
    let generation = shared.tls_identity.generation();
    let expected = ExpectedPeer { ours, membership, side, certificate, generation };
    match validate_hello(&expected, theirs) {
        Ok(version) => {
            tracing::debug!(peer = %theirs.node, version, "accepted the peer's hello");
            Ok(certificate)
        }
        Err(rejection) => {
            let code = match rejection {
                PeerRejection::Removed { .. } => CloseCode::Expelled,
                _ => CloseCode::Rejected,
            };
            Err(reject_with(conn, code, rejection.to_string()))
        }
    }
}

/// Closes the connection with the given reason, and returns the error to report on this node.
pub(crate) fn reject(conn: &Connection, reason: impl Display) -> HandshakeError {
    reject_with(conn, CloseCode::Rejected, reason.to_string())
}

fn reject_with(conn: &Connection, code: CloseCode, reason: String) -> HandshakeError {
    metrics::count_rejection();
    conn.close(code.into(), reason.as_bytes());
    HandshakeError::Rejected(sanitize(reason.as_bytes()))
}

/// The metadata of the peer's certificate, which TLS has verified.
pub(crate) fn peer_certificate(conn: &Connection) -> Result<PresentedCert, HandshakeError> {
    let chain = conn.peer_identity().and_then(|any| any.downcast::<Vec<CertificateDer>>().ok());
    let der = chain.as_deref().and_then(|chain| chain.first());
    Ok(PresentedCert::from_der(der.ok_or(HandshakeError::NoCertificate)?)?)
}

/// The error of a handshake that broke off. Prefers the connection's close reason to `error`.
pub(crate) fn interrupted(
    conn: &Connection,
    other: impl Display,
    error: &dyn Display,
) -> HandshakeError {
    match conn.close_reason() {
        Some(reason) => HandshakeError::closed(other, reason),
        None => HandshakeError::Interrupted { peer: other.to_string(), reason: error.to_string() },
    }
}
