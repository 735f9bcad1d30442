//! Fragmentation and reassembly of large Raft messages, such as snapshots. The stream between two
//! nodes is ordered, so the fragments of a message arrive consecutively.

use bytes::{Bytes, BytesMut};
use faasm_wire::MalformedMessage;
use faasm_wire::consensus::RaftFragmentHeader;

pub const FRAGMENT_BYTES: usize = 512 << 10;
/// Large enough for a snapshot with a full function registry and full deduplication windows.
pub const MAX_RAFT_MESSAGE_BYTES: usize = 128 << 20;

/// Splits an encoded message into fragments without copying it.
pub fn split(message: u64, bytes: &Bytes) -> Vec<(RaftFragmentHeader, Bytes)> {
    let parts = bytes.len().div_ceil(FRAGMENT_BYTES).max(1);
    let part = |n: usize| {
        let range = n * FRAGMENT_BYTES..((n + 1) * FRAGMENT_BYTES).min(bytes.len());
        let count = |n| u32::try_from(n).unwrap_or(u32::MAX);
        (RaftFragmentHeader { message, index: count(n), count: count(parts) }, bytes.slice(range))
    };
    (0..parts).map(part).collect()
}

/// Reassembles the messages of one peer.
#[derive(Debug, Default)]
pub struct MessageAssembler {
    link: u64,
    message: u64,
    next_fragment: u32,
    bytes: BytesMut,
}

impl MessageAssembler {
    /// Adds a fragment that arrived on connection `link`, and returns the message once it is
    /// complete. A partial message is discarded if the connection changes or a fragment is missing.
    pub fn push(
        &mut self,
        link: u64,
        part: RaftFragmentHeader,
        bytes: Bytes,
    ) -> Result<Option<Bytes>, MalformedMessage> {
        let malformed = |reason: String| MalformedMessage { what: "Raft message fragment", reason };
        if part.index >= part.count || bytes.len() > FRAGMENT_BYTES {
            let len = bytes.len();
            return Err(malformed(format!("invalid header or size: {part:?}, length {len}")));
        }
        if u64::from(part.count) * FRAGMENT_BYTES as u64 > MAX_RAFT_MESSAGE_BYTES as u64 {
            let reason = format!("a message of {} fragments exceeds the size limit", part.count);
            return Err(malformed(reason));
        }
        let is_next =
            (self.link, self.message, self.next_fragment) == (link, part.message, part.index);
        if part.index == 0 {
            self.bytes.clear();
        } else if !is_next {
            *self = Self::default();
            return Ok(None);
        }
        if part.count == 1 {
            return Ok(Some(bytes));
        }
        self.bytes.extend_from_slice(&bytes);
        (self.link, self.message, self.next_fragment) = (link, part.message, part.index + 1);
        if self.next_fragment < part.count {
            return Ok(None);
        }
        Ok(Some(std::mem::take(self).bytes.freeze()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn big() -> Bytes {
        (0..2 * FRAGMENT_BYTES + 3).map(|n| n as u8).collect::<Vec<_>>().into()
    }

    #[test]
    fn a_large_message_round_trips() {
        let parts = split(9, &big());
        assert_eq!(parts.len(), 3);
        let mut assembler = MessageAssembler::default();
        let assembled: Vec<_> =
            parts.into_iter().filter_map(|(p, b)| assembler.push(1, p, b).unwrap()).collect();
        assert_eq!(assembled, vec![big()]);
        assert_eq!(assembler.bytes.capacity(), 0, "the memory is given back");
    }

    #[test]
    fn an_empty_message_is_one_part() {
        let (part, bytes) = split(1, &Bytes::new()).remove(0);
        assert_eq!(MessageAssembler::default().push(1, part, bytes), Ok(Some(Bytes::new())));
    }

    #[test]
    fn a_gap_or_a_new_connection_discards_the_partial_message() {
        let parts = split(9, &big());
        let mut assembler = MessageAssembler::default();
        assert_eq!(assembler.push(1, parts[0].0, parts[0].1.clone()), Ok(None));
        assert_eq!(assembler.push(1, parts[2].0, parts[2].1.clone()), Ok(None));
        assert_eq!(assembler.push(1, parts[0].0, parts[0].1.clone()), Ok(None));
        assert_eq!(assembler.push(2, parts[1].0, parts[1].1.clone()), Ok(None));
        assert_eq!(assembler.push(2, parts[2].0, parts[2].1.clone()), Ok(None));
        for (at, (part, bytes)) in parts.into_iter().enumerate() {
            let assembled = assembler.push(3, part, bytes).unwrap();
            assert_eq!(assembled.is_some(), at == 2);
        }
    }

    #[test]
    fn invalid_fragments_are_rejected() {
        let mut assembler = MessageAssembler::default();
        let part = |part, parts| RaftFragmentHeader { message: 1, index: part, count: parts };
        assert!(assembler.push(1, part(0, 0), Bytes::new()).is_err());
        assert!(assembler.push(1, part(2, 2), Bytes::new()).is_err());
        assert!(assembler.push(1, part(0, u32::MAX), Bytes::new()).is_err());
        assert!(assembler.push(1, part(0, 2), vec![0; FRAGMENT_BYTES + 1].into()).is_err());
    }
}
