//! The messages of a peer's actor.

use faasm_wire::hello::HelloMessage;
use quinn::Connection;

use crate::certificate_metadata::PresentedCert;
use crate::peer::PeerEvent;

pub(super) enum PeerMsg {
    /// An event that is passed to the state machine unchanged.
    Event(PeerEvent),
    Connected(EstablishedConnection),
    /// Makes the actor panic, to test its supervision.
    #[cfg(test)]
    Panic,
}

/// The connections that completed the handshake, with the peer's hello and certificate.
pub(super) struct EstablishedConnection {
    /// The control connection, followed by the data connections.
    pub conns: Vec<Connection>,
    pub hello: HelloMessage,
    pub cert: PresentedCert,
}
