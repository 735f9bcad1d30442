//! Joins consecutive transmissions into one segmented send. quinn passes at most ten packets at a
//! time, which is 14 KiB on ordinary Ethernet, but the kernel's cost is mostly per send.

use quinn::udp::Transmit;

/// A transmission with this many full packets indicates that quinn has more to send.
const QUINN_SEGMENTS: usize = 10;
/// The limits of `UDP_SEGMENT`; the bytes leave space for the headers in 64 KiB.
const MAX_SEGMENTS: usize = 64;
const MAX_BYTES: usize = 65_000;

/// Packets to one destination, of which only the last may be shorter than the others.
#[derive(Debug, Default)]
pub(super) struct SendBatch {
    /// The first transmission without its contents, unless the batch is empty.
    first: Option<Transmit<'static>>,
    contents: Vec<u8>,
}

impl SendBatch {
    /// Adds a transmission if it continues the batch, or if it is worth starting one.
    pub fn try_push(&mut self, next: &Transmit<'_>) -> bool {
        let len = next.contents.len();
        let is_accepted = match &self.first {
            None => next.segment_size.is_some_and(|size| has_successor(len, size)),
            Some(first) => first.segment_size.is_some_and(|size| {
                (first.destination, first.ecn, first.src_ip)
                    == (next.destination, next.ecn, next.src_ip)
                    && next.segment_size.map_or(len <= size, |other| other == size)
                    && self.contents.len().is_multiple_of(size)
                    && self.contents.len() + len <= capacity(size)
            }),
        };
        if is_accepted {
            let Transmit { destination, ecn, segment_size, src_ip, contents } = *next;
            let empty = Transmit { destination, ecn, segment_size, src_ip, contents: &[] };
            self.first.get_or_insert(empty);
            self.contents.extend_from_slice(contents);
        }
        is_accepted
    }

    /// Whether another transmission is likely to follow, and would fit.
    pub fn expects_more(&self) -> bool {
        let size = self.first.as_ref().and_then(|first| first.segment_size);
        size.is_some_and(|size| has_successor(self.contents.len(), size))
    }

    /// The joined transmission, unless the batch is empty.
    pub fn joined(&self) -> Option<Transmit<'_>> {
        self.first.as_ref().map(|first| Transmit { contents: &self.contents, ..*first })
    }

    pub fn clear(&mut self) {
        self.first = None;
        self.contents.clear();
    }
}

fn capacity(segment_size: usize) -> usize {
    MAX_BYTES.min(MAX_SEGMENTS * segment_size)
}

fn has_successor(len: usize, segment_size: usize) -> bool {
    let full = QUINN_SEGMENTS * segment_size;
    len.is_multiple_of(full) && len + full <= capacity(segment_size)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn packets(len: usize, size: usize) -> Transmit<'static> {
        Transmit {
            destination: ([127, 0, 0, 1], 1).into(),
            ecn: None,
            contents: &[0; MAX_BYTES][..len],
            segment_size: (len > size).then_some(size),
            src_ip: None,
        }
    }

    #[test]
    fn small_messages_and_jumbo_frames_are_not_held_back() {
        for (len, size) in [(60, 1400), (13_999, 1400), (65_000, 6500)] {
            assert!(!SendBatch::default().try_push(&packets(len, size)), "{len} bytes");
        }
    }

    #[test]
    fn full_transmissions_are_joined_up_to_the_limits_of_the_kernel() {
        for (size, expected) in [(1400, 56_000), (100, 6000)] {
            let mut batch = SendBatch::default();
            while batch.try_push(&packets(10 * size, size)) {}
            assert!(!batch.expects_more());
            assert_eq!(batch.joined().unwrap().contents.len(), expected);
        }
    }

    #[test]
    fn joining_preserves_the_boundaries_and_destinations_of_packets() {
        let (mut batch, full) = (SendBatch::default(), packets(14_000, 1400));
        assert!(batch.try_push(&full) && batch.expects_more());
        let elsewhere = Transmit { destination: ([127, 0, 0, 1], 2).into(), ..full };
        for other in [elsewhere, packets(12_000, 1200), packets(1450, 1450)] {
            assert!(!batch.try_push(&other));
        }
        assert!(batch.try_push(&packets(60, 1400)));
        assert!(!batch.expects_more() && !batch.try_push(&full));
    }
}
