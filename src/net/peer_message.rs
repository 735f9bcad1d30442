//! What the actor of a peer is told.

use quinn::Connection;

use crate::net::certificate_metadata::ShownStamp;
use crate::net::peer::PeerEvent;
use crate::wire::hello::HelloMessage;

/// What a peer's actor is told.
pub(super) enum PeerMsg {
    /// What the core takes as it is.
    Event(PeerEvent),
    /// A connection to the peer was made.
    Arrived(EstablishedConnection),
    /// Fails the actor, to see what its supervisor does.
    #[cfg(test)]
    Panic,
}

/// A connection that both sides agreed on.
pub(super) struct EstablishedConnection {
    /// The control and the data connection.
    pub conns: [Connection; 2],
    /// What the peer said of itself.
    pub hello: HelloMessage,
    /// What it has shown.
    pub shown: ShownStamp,
}
