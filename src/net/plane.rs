//! The two planes between a pair of nodes, and how a packet says to which it belongs.
//!
//! The connection ids of the data plane begin with [`DATA_TAG`]. All other packets belong to the
//! control plane, also those of nodes with an older protocol, whose hello is refused there.

use quinn::ConnectionId;

/// What the connection ids of the data plane begin with.
pub(super) const DATA_TAG: [u8; 4] = *b"data";
/// The bit of a packet's first byte that marks a long header (RFC 8999, section 5).
pub(super) const LONG_HEADER: u8 = 0x80;
/// Where the receiver's connection id begins in a long header: behind version and length.
pub(super) const LONG_ID_AT: usize = 6;
/// The same in a short header.
pub(super) const SHORT_ID_AT: usize = 1;
/// Random bytes of a connection id: as many as RFC 9000 asks of a dialer's first one.
const RANDOM_LEN: usize = 8;

/// One of the two connections to a peer. Each has its own socket, windows and threads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Plane {
    /// Little traffic that must keep its time: Raft, sessions, locks, load reports.
    Control = 0,
    /// What functions cause: calls, MPI, state, blobs.
    Data = 1,
}

impl Plane {
    /// Both, each at the index of its number.
    pub(super) const BOTH: [Self; 2] = [Self::Control, Self::Data];

    /// The plane that a packet is for.
    pub(super) fn of(packet: &[u8]) -> Self {
        let long = packet.first().is_some_and(|first| first & LONG_HEADER != 0);
        let id = packet.get(if long { LONG_ID_AT } else { SHORT_ID_AT }..).unwrap_or_default();
        if id.starts_with(&DATA_TAG) { Self::Data } else { Self::Control }
    }

    /// The other one.
    pub(super) fn other(self) -> Self {
        match self {
            Self::Control => Self::Data,
            Self::Data => Self::Control,
        }
    }

    /// The name in messages.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Control => "control",
            Self::Data => "data",
        }
    }

    /// A new connection id.
    pub(super) fn connection_id(self) -> ConnectionId {
        let mut random: [u8; RANDOM_LEN] = rand::random();
        while random.starts_with(&DATA_TAG) {
            random = rand::random();
        }
        ConnectionId::new(&[self.tag(), &random].concat())
    }

    /// Bytes of a connection id.
    pub(super) fn id_len(self) -> usize {
        self.tag().len() + RANDOM_LEN
    }

    fn tag(self) -> &'static [u8] {
        match self {
            Self::Control => &[],
            Self::Data => &DATA_TAG,
        }
    }
}
