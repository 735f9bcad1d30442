//! The control and data planes, and how a packet identifies its plane.
//!
//! Data-plane connection ids start with [`DATA_TAG`]. All other packets belong to the control
//! plane, including those from nodes with an older protocol, whose hello is rejected there.

use quinn::ConnectionId;

/// The prefix of data-plane connection ids.
pub(super) const DATA_TAG: [u8; 4] = *b"data";
/// The bit of a packet's first byte that marks a long header (RFC 8999, section 5).
pub(super) const LONG_HEADER: u8 = 0x80;
/// The offset of the destination connection id in a long header, after the version and length.
pub(super) const LONG_HEADER_ID_OFFSET: usize = 6;
/// The offset of the destination connection id in a short header.
pub(super) const SHORT_HEADER_ID_OFFSET: usize = 1;
/// The number of random bytes in a connection id: the minimum that RFC 9000 requires of a client's
/// initial id.
const RANDOM_LEN: usize = 8;

/// One of the two connections to a peer. Each has its own socket, flow-control windows and threads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Plane {
    /// Low-volume, latency-sensitive traffic: Raft, sessions, locks and load reports.
    Control = 0,
    /// Traffic caused by functions: calls, MPI, state and blobs.
    Data = 1,
}

impl Plane {
    /// Both planes, indexed by discriminant.
    pub(super) const BOTH: [Self; 2] = [Self::Control, Self::Data];

    /// Classifies a packet by its destination connection id.
    pub(super) fn of_packet(packet: &[u8]) -> Self {
        let long = packet.first().is_some_and(|first| first & LONG_HEADER != 0);
        let offset = if long { LONG_HEADER_ID_OFFSET } else { SHORT_HEADER_ID_OFFSET };
        let id = packet.get(offset..).unwrap_or_default();
        if id.starts_with(&DATA_TAG) { Self::Data } else { Self::Control }
    }

    pub(super) fn other(self) -> Self {
        match self {
            Self::Control => Self::Data,
            Self::Data => Self::Control,
        }
    }

    /// The name used in error messages.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Control => "control",
            Self::Data => "data",
        }
    }

    /// Generates a random connection id for this plane.
    pub(super) fn connection_id(self) -> ConnectionId {
        let mut random: [u8; RANDOM_LEN] = rand::random();
        while random.starts_with(&DATA_TAG) {
            random = rand::random();
        }
        ConnectionId::new(&[self.tag(), &random].concat())
    }

    /// The length of this plane's connection ids in bytes.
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
