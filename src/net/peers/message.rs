//! The messages of a peer's actor.

use faasm_wire::net::hello::HelloMessage;
use quinn::Connection;

use crate::certificates::metadata::PresentedCert;
use crate::peers::core::PeerEvent;

pub(crate) enum PeerMsg {
    /// An event that is passed to the state machine unchanged.
    Event(PeerEvent),
    Connected(EstablishedConnection),
    /// Makes the actor panic, to test its supervision.
    #[cfg(test)]
    Panic,
}

/// The connections that completed the handshake, with the peer's hello and certificate.
pub(crate) struct EstablishedConnection {
    /// The control connection, followed by the data connections.
    pub conns: Vec<Connection>,
    pub hello: HelloMessage,
    pub cert: PresentedCert,
}
