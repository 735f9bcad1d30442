//! A ring buffer of short messages to one rank.
//!
//! A message in a ring moves as little as one cache line from the sender's core to the receiver's,
//! compared with about a dozen through the inbox. Only senders write to the cells, and they read
//! the receiver's position once per lap.

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use super::{Envelope, RequestStatus};
use crate::constants as c;

/// The largest payload of a short message, in bytes.
pub const MAX_SHORT_MESSAGE: usize = 8 * PAYLOAD_WORDS;
/// The payload of a cell, in 64-bit words. The first four share a cache line with its header.
const PAYLOAD_WORDS: usize = 12;
/// The capacity of a ring, in messages.
pub const RING_CELLS: usize = 16;

/// Aligns a value to two cache lines, which the hardware fetches together, to prevent false
/// sharing.
#[derive(Debug, Default)]
#[repr(align(128))]
pub struct CachePadded<T>(pub T);

/// A ring with many producers. Only one thread at a time may consume, which the inbox's lock
/// ensures.
#[derive(Debug, Default)]
pub struct MessageRing {
    cells: [CachePadded<RingCell>; RING_CELLS],
    senders: CachePadded<Mutex<RingCounts>>,
    consumed: CachePadded<AtomicU64>,
}

/// The senders' count of written messages, and their cached copy of the receiver's count.
#[derive(Debug, Default)]
struct RingCounts {
    written: u64,
    consumed: u64,
}

#[derive(Debug, Default)]
#[repr(C)]
struct RingCell {
    /// The sequence number of the message, starting at 1. Written last, to publish the cell.
    sequence: AtomicU64,
    context: AtomicU64,
    /// The sender's communicator rank and world rank.
    sender: AtomicU64,
    /// The tag and the payload length.
    tag_and_len: AtomicU64,
    words: [AtomicU64; PAYLOAD_WORDS],
}

/// A message that fits into a ring.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShortMessage {
    pub envelope: Envelope,
    /// The sender's world rank.
    pub from: u32,
    len: usize,
    bytes: [u8; MAX_SHORT_MESSAGE],
}

impl ShortMessage {
    /// Creates a message whose payload `fill` writes. Returns `None` if `len` is too large or
    /// `fill` fails.
    pub fn new(
        from: u32,
        envelope: Envelope,
        len: u64,
        fill: impl FnOnce(&mut [u8]) -> bool,
    ) -> Option<Self> {
        let len = usize::try_from(len).ok()?;
        let mut bytes = [0; MAX_SHORT_MESSAGE];
        fill(bytes.get_mut(..len)?).then_some(Self { envelope, from, len, bytes })
    }

    pub fn bytes(&self) -> &[u8] {
        &self.bytes[..self.len]
    }

    /// Returns the status of a receive of the whole message.
    pub fn status(&self) -> RequestStatus {
        RequestStatus::received(&self.envelope, self.len as u64, c::MPI_SUCCESS)
    }
}

impl MessageRing {
    /// Adds a message, unless the ring is full.
    pub fn put(&self, message: &ShortMessage) -> bool {
        let mut counts = self.senders.0.lock();
        debug_assert!(
            counts.written - counts.consumed <= RING_CELLS as u64,
            "the ring has been overrun"
        );
        if counts.written - counts.consumed == RING_CELLS as u64 {
            counts.consumed = self.consumed.0.load(Ordering::Acquire);
            if counts.written - counts.consumed == RING_CELLS as u64 {
                return false;
            }
        }
        let cell = self.cell(counts.written);
        let Envelope { context, source, tag } = message.envelope;
        let words = message.bytes.as_chunks().0.iter().take(message.len.div_ceil(8));
        // Write the cache line that the receiver polls last, so that it changes owner only once.
        for (word, bytes) in cell.words.iter().zip(words).rev() {
            word.store(u64::from_le_bytes(*bytes), Ordering::Relaxed);
        }
        cell.context.store(context, Ordering::Relaxed);
        cell.sender.store(join_halves(source, message.from), Ordering::Relaxed);
        cell.tag_and_len
            .store(join_halves(tag.cast_unsigned(), message.len as u32), Ordering::Relaxed);
        counts.written += 1;
        cell.sequence.store(counts.written, Ordering::Release);
        true
    }

    pub fn has_message(&self) -> bool {
        self.first().is_some()
    }

    /// Removes the first message, if `predicate` accepts its envelope and length.
    pub fn take_if(
        &self,
        predicate: impl FnOnce(&Envelope, usize) -> bool,
    ) -> Option<ShortMessage> {
        let (sequence, cell) = self.first()?;
        let (source, from) = split_halves(cell.sender.load(Ordering::Relaxed));
        let (tag, len) = split_halves(cell.tag_and_len.load(Ordering::Relaxed));
        let context = cell.context.load(Ordering::Relaxed);
        let envelope = Envelope { context, source, tag: tag.cast_signed() };
        if !predicate(&envelope, len as usize) {
            return None;
        }
        let mut message =
            ShortMessage { envelope, from, len: len as usize, bytes: [0; MAX_SHORT_MESSAGE] };
        let words = cell.words.iter().take(message.len.div_ceil(8));
        for (bytes, word) in message.bytes.as_chunks_mut().0.iter_mut().zip(words) {
            *bytes = word.load(Ordering::Relaxed).to_le_bytes();
        }
        self.consumed.0.store(sequence, Ordering::Release);
        Some(message)
    }

    fn first(&self) -> Option<(u64, &RingCell)> {
        let consumed = self.consumed.0.load(Ordering::Relaxed);
        let cell = self.cell(consumed);
        (cell.sequence.load(Ordering::Acquire) == consumed + 1).then_some((consumed + 1, cell))
    }

    fn cell(&self, position: u64) -> &RingCell {
        &self.cells[(position % RING_CELLS as u64) as usize].0
    }
}

fn join_halves(high: u32, low: u32) -> u64 {
    u64::from(high) << 32 | u64::from(low)
}

#[allow(clippy::cast_possible_truncation, reason = "each half has 32 bits")]
fn split_halves(word: u64) -> (u32, u32) {
    ((word >> 32) as u32, word as u32)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(from: u32, tag: i32, len: usize) -> Option<ShortMessage> {
        ShortMessage::new(from, Envelope { context: 8, source: from, tag }, len as u64, |bytes| {
            bytes.iter_mut().zip(tag..).for_each(|(byte, count)| *byte = count as u8);
            true
        })
    }

    #[test]
    fn messages_round_trip_and_a_full_ring_rejects_more() {
        let ring = MessageRing::default();
        assert_eq!(message(7, 0, MAX_SHORT_MESSAGE + 1), None);
        for len in [0, 1, 8, 13, MAX_SHORT_MESSAGE] {
            let all: Vec<_> =
                (-3..).filter_map(|tag| message(7, tag, len)).take(RING_CELLS).collect();
            assert!(!ring.has_message() && all.iter().all(|message| ring.put(message)));
            assert!(!ring.put(&all[0]) && ring.take_if(|_, _| false).is_none());
            assert_eq!(std::iter::from_fn(|| ring.take_if(|_, _| true)).collect::<Vec<_>>(), all);
        }
    }

    #[test]
    fn concurrent_senders_deliver_each_message_once_and_intact() {
        const TIMES: i32 = 2_000;
        let ring = &MessageRing::default();
        std::thread::scope(|threads| {
            for from in 0..3 {
                threads.spawn(move || {
                    for message in
                        (0..TIMES).filter_map(|tag| message(from, tag, MAX_SHORT_MESSAGE))
                    {
                        while !ring.put(&message) {
                            std::thread::yield_now();
                        }
                    }
                });
            }
            let mut next = [0; 3];
            while next != [TIMES; 3] {
                let Some(taken) = ring.take_if(|_, _| true) else {
                    std::thread::yield_now();
                    continue;
                };
                let next = &mut next[taken.from as usize];
                assert_eq!(message(taken.from, *next, MAX_SHORT_MESSAGE), Some(taken));
                *next += 1;
            }
        });
    }
}
