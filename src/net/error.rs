//! Connection errors, and the close codes that report them to the peer.

use std::fmt::Display;
use std::net::SocketAddr;

use faasm_types::id::NodeId;
use quinn::{ConnectionError, VarInt};

use crate::certificates::error::IdentityError;
use crate::certificates::metadata::CertName;
use crate::discovery::resolver::ResolveError;

/// The number of characters kept of a reason that a peer sends.
const MAX_REASON_CHARS: usize = 400;

/// An error starting the network component.
#[derive(Debug, thiserror::Error)]
pub enum NetError {
    #[error("failed to listen on UDP address {addr}; check whether another node is using it")]
    Bind { addr: SocketAddr, source: std::io::Error },
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error(
        "the certificate was issued to {found}, but this node is {expected}; use this node's \
         own certificate"
    )]
    WrongIdentity { found: CertName, expected: CertName },
    #[error("invalid [net] settings: {0}")]
    InvalidOptions(String),
    #[error("no tokio runtime is available: {0}")]
    Runtime(#[from] tokio::runtime::TryCurrentError),
}

/// An error queueing a message. The message was not sent.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SendError {
    /// The node is not connected, for the given reason.
    #[error("node {0} is unreachable: {1}")]
    Down(NodeId, String),
    #[error(
        "the send queue for node {0} is full; messages are queued faster than the node receives \
         them"
    )]
    QueueFull(NodeId),
    #[error("a message of {0} bytes exceeds the protocol's size limit")]
    TooLarge(usize),
}

/// The reason why a request received no reply.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    /// The request was not sent.
    #[error(transparent)]
    Send(#[from] SendError),
    /// The deadline passed. The peer may have executed the request.
    #[error("the request to node {0} timed out")]
    TimedOut(NodeId),
    /// The connection was lost. The peer may have executed the request.
    #[error("the connection to node {0} was lost before it replied")]
    Lost(NodeId),
    /// The peer failed or dropped the request, or sent an invalid reply.
    #[error("the request to node {0} failed: {1}")]
    Failed(NodeId, String),
}

/// Why a handshake, a key renewal or an exchange of addresses failed. A `peer` is a node id, an
/// address or both, depending on what is known.
#[derive(Debug, thiserror::Error)]
pub(super) enum HandshakeError {
    #[error(transparent)]
    Resolve(#[from] ResolveError),
    #[error("failed to connect to {peer}: {error}")]
    Connect { peer: String, error: quinn::ConnectError },
    #[error("timed out connecting to {peer}")]
    DialTimedOut { peer: String },
    #[error("the handshake with {0} timed out")]
    AcceptTimedOut(SocketAddr),
    #[error("{}", describe(.peer, .cause))]
    Closed { peer: String, cause: ConnectionError },
    #[error("the handshake with {peer} failed: {reason}")]
    Interrupted { peer: String, reason: String },
    #[error("rejected by this node: {0}")]
    Rejected(String),
    #[error("the peer presented no certificate")]
    NoCertificate,
    #[error(transparent)]
    Certificate(#[from] IdentityError),
    #[error("failed to export keying material from the connection")]
    KeyExport,
    #[error(transparent)]
    Read(#[from] quinn::ReadExactError),
    #[error(transparent)]
    Write(#[from] quinn::WriteError),
    #[error("no handshake is waiting for this data connection")]
    Unpaired,
    #[error("{0} sent an unexpected response: {1}")]
    UnexpectedResponse(NodeId, String),
    #[error("{}", removal_reason(*.0))]
    Removed(NodeId),
    #[error("the key of {0} was revoked during the handshake")]
    Revoked(NodeId),
}

impl HandshakeError {
    pub(super) fn closed(peer: impl Display, cause: ConnectionError) -> Self {
        Self::Closed { peer: peer.to_string(), cause }
    }
}

/// The QUIC application error code with which a node closes a connection. The values are part of
/// the protocol; quinn sends 0 when a connection is simply dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u32)]
pub(super) enum CloseCode {
    /// This node is shutting down.
    Stopping = 1,
    /// The remote node is not accepted as a peer.
    Rejected = 2,
    /// A newer connection replaced this one.
    Replaced = 3,
    /// The remote node violated the protocol.
    Malformed = 4,
    /// A task or actor on this node failed.
    Internal = 5,
    /// The remote node was removed from the cluster while it was connected.
    Removed = 6,
    /// The remote node's key is no longer registered.
    Revoked = 7,
    /// The remote node tried to connect after it was removed from the cluster.
    Expelled = 8,
}

/// Whether the peer closed the connection because this node was removed from the cluster.
pub(super) fn indicates_removal(error: &ConnectionError) -> bool {
    let removal_codes = [CloseCode::Removed, CloseCode::Expelled].map(VarInt::from);
    matches!(error, ConnectionError::ApplicationClosed(close) if removal_codes.contains(&close.error_code))
}

impl From<CloseCode> for VarInt {
    fn from(code: CloseCode) -> Self {
        VarInt::from_u32(code as u32)
    }
}

/// The reason why this node closes a connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ProtocolFault {
    pub code: CloseCode,
    /// A human-readable reason, which both nodes log.
    pub reason: String,
}

impl From<faasm_wire::MalformedMessage> for ProtocolFault {
    fn from(error: faasm_wire::MalformedMessage) -> Self {
        Self { code: CloseCode::Malformed, reason: error.to_string() }
    }
}

/// Describes for an operator why the connection to `other` closed.
pub(super) fn describe(other: impl Display, error: &ConnectionError) -> String {
    match error {
        ConnectionError::ApplicationClosed(close) => {
            let reason = sanitize(&close.reason);
            let is = |code: CloseCode| close.error_code == VarInt::from(code);
            if is(CloseCode::Stopping) {
                format!("{other} is stopping")
            } else if is(CloseCode::Rejected) || is(CloseCode::Expelled) {
                format!("{other} rejected this node: {reason}")
            } else if is(CloseCode::Replaced) {
                format!("{other} switched to a newer connection")
            } else if is(CloseCode::Malformed) {
                format!(
                    "{other} closed the connection because this node violated the protocol: \
                     {reason}"
                )
            } else if is(CloseCode::Removed) || is(CloseCode::Revoked) {
                format!("{other} disconnected this node: {reason}")
            } else {
                format!("{other} closed the connection: {reason}")
            }
        }
        ConnectionError::ConnectionClosed(close) => {
            let reason = sanitize(&close.reason);
            if is_tls_alert(u64::from(close.error_code)) {
                format!("{other} rejected this node's TLS handshake: {reason}; {TLS_HINT}")
            } else {
                format!("{other} closed the connection: {} {reason}", close.error_code)
            }
        }
        ConnectionError::TransportError(error) if is_tls_alert(u64::from(error.code)) => {
            let reason = sanitize(error.reason.as_bytes());
            format!("the TLS handshake with {other} failed: {reason}; {TLS_HINT}")
        }
        ConnectionError::TimedOut => format!("{other} is not responding"),
        ConnectionError::Reset => format!("{other} reset the connection; it may have restarted"),
        other_error => format!("the connection to {other} failed: {other_error}"),
    }
}

const TLS_HINT: &str = "all nodes need certificates from the same CA, created with `faasm cert`; \
                        a node that missed a rotation must rejoin with `--replace`";

/// The reason given to a removed node for closing or rejecting its connection.
pub(super) fn removal_reason(node: NodeId) -> String {
    format!(
        "{node} was removed from the cluster; to rejoin, start it with an empty data directory \
         and `--join`"
    )
}

/// Whether a QUIC error code is a TLS alert (RFC 9001, section 4.8).
fn is_tls_alert(code: u64) -> bool {
    (0x100..0x200).contains(&code)
}

/// Sanitizes and truncates untrusted text for use in a log line.
pub(super) fn sanitize(bytes: &[u8]) -> String {
    let text = String::from_utf8_lossy(bytes);
    text.chars().take(MAX_REASON_CHARS).map(|c| if c.is_control() { ' ' } else { c }).collect()
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use quinn::ApplicationClose;

    use super::*;

    #[test]
    fn a_peers_close_reason_is_sanitized_to_one_line() {
        let close = |code: VarInt, reason: &'static [u8]| {
            let reason = Bytes::from_static(reason);
            let error =
                ConnectionError::ApplicationClosed(ApplicationClose { error_code: code, reason });
            describe(NodeId(2), &error)
        };
        assert_eq!(close(CloseCode::Rejected.into(), b"no"), "n2 rejected this node: no");
        assert_eq!(close(CloseCode::Stopping.into(), b""), "n2 is stopping");
        assert_eq!(
            close(VarInt::from_u32(77), b"a\nb\x1b[2J\xff"),
            "n2 closed the connection: a b [2J\u{fffd}"
        );
        let long = close(VarInt::from_u32(77), &[b'x'; 4000]);
        assert!(long.len() < 500, "{} bytes", long.len());
    }
}
