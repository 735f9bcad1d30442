//! The control plane and the executors of the data plane, and how a packet identifies them.
//!
//! A data-plane connection id starts with a tag, which is [`FIRST_TAG`] plus the index of its
//! executor. A connection has the same index on both nodes. All other packets belong to the control
//! plane, including those from nodes with an older protocol, whose hello is rejected there.

use faasm_config::MAX_EXECUTORS;
use quinn::ConnectionId;

/// The tag of the first executor, which is the only one before protocol version 13.
pub(super) const FIRST_TAG: [u8; 4] = *b"data";
/// The bit of a packet's first byte that marks a long header (RFC 8999, section 5).
pub(super) const LONG_HEADER: u8 = 0x80;
/// The offset of the destination connection id in a long header, after the version and length.
pub(super) const LONG_HEADER_ID_OFFSET: usize = 6;
/// The offset of the destination connection id in a short header.
pub(super) const SHORT_HEADER_ID_OFFSET: usize = 1;
/// The number of random bytes in a connection id: the minimum that RFC 9000 requires of a client's
/// initial id.
const RANDOM_LEN: usize = 8;

/// One of the connections to a peer. Each has its own socket, flow-control windows and threads.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Plane {
    /// Low-volume, latency-sensitive traffic: Raft, sessions, locks and load reports.
    Control,
    /// Traffic caused by functions, on the executor with this index: calls, MPI, state and blobs.
    Data(usize),
}

impl Plane {
    /// The control plane and this many executors, in the order of [`Self::index`].
    pub(super) fn all(executors: usize) -> impl Iterator<Item = Self> {
        std::iter::once(Self::Control).chain((0..executors).map(Self::Data))
    }

    /// The position among a node's sockets and a link's connections.
    pub(super) fn index(self) -> usize {
        match self {
            Self::Control => 0,
            Self::Data(executor) => executor + 1,
        }
    }

    /// Classifies a packet by its destination connection id, on a node with this many executors.
    pub(super) fn of_packet(packet: &[u8], executors: usize) -> Self {
        let long = packet.first().is_some_and(|first| first & LONG_HEADER != 0);
        let offset = if long { LONG_HEADER_ID_OFFSET } else { SHORT_HEADER_ID_OFFSET };
        Self::of_id(packet.get(offset..).unwrap_or_default(), executors)
    }

    fn of_id(id: &[u8], executors: usize) -> Self {
        let [prefix @ .., first] = FIRST_TAG;
        let last = id.strip_prefix(&prefix).and_then(<[u8]>::first);
        let executor = last.map(|last| usize::from(last.wrapping_sub(first)));
        executor.filter(|executor| *executor < executors).map_or(Self::Control, Self::Data)
    }

    /// The name used in error messages.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Control => "control",
            Self::Data(_) => "data",
        }
    }

    /// Generates a random connection id for this plane.
    pub(super) fn connection_id(self) -> ConnectionId {
        let mut random: [u8; RANDOM_LEN] = rand::random();
        while Self::of_id(&random, MAX_EXECUTORS) != Self::Control {
            random = rand::random();
        }
        ConnectionId::new(&self.tag().into_iter().flatten().chain(random).collect::<Vec<_>>())
    }

    /// The length of this plane's connection ids in bytes.
    pub(super) fn id_len(self) -> usize {
        self.tag().map_or(0, |tag| tag.len()) + RANDOM_LEN
    }

    pub(super) fn tag(self) -> Option<[u8; 4]> {
        let Self::Data(executor) = self else { return None };
        let mut tag = FIRST_TAG;
        tag[3] += executor as u8;
        Some(tag)
    }
}
