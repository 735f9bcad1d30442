//! An aggregator's window of the file, and the requests that ranks send for it.
//!
//! A request is the number of its run groups, the groups with offsets within the window, and, for a
//! write, their data. All numbers have 32 bits. An empty message is a request for nothing.

use std::ops::Range;

use bytes::BufMut;

use super::runs::RunGroup;

const GROUP_BYTES: usize = 16;

/// Encodes ascending groups that lie in the window that begins at `start`.
pub fn encode_request(groups: &[RunGroup], start: u64) -> Vec<u8> {
    let mut message = Vec::new();
    if groups.is_empty() {
        return message;
    }
    message.put_u32_le(groups.len() as u32);
    for group in groups {
        let stride = if group.count > 1 { group.stride.cast_unsigned() } else { 0 };
        for number in [group.offset - start, group.len, stride, group.count] {
            message.put_u32_le(number as u32);
        }
    }
    message
}

/// Returns the groups of a request and the data after them, or `None` unless the groups are
/// ascending and within a window of `len` bytes.
pub fn decode_request(message: &[u8], len: u64) -> Option<(Vec<RunGroup>, &[u8])> {
    let Some((count, rest)) = message.split_first_chunk::<4>() else {
        return message.is_empty().then_some((Vec::new(), message));
    };
    let (table, data) = rest.split_at_checked(u32::from_le_bytes(*count) as usize * GROUP_BYTES)?;
    let (mut groups, mut end) = (Vec::with_capacity(table.len() / GROUP_BYTES), 0);
    for row in table.as_chunks::<4>().0.as_chunks::<4>().0 {
        let [offset, run, stride, count] = row.map(|word| u64::from(u32::from_le_bytes(word)));
        let group = RunGroup { offset, len: run, stride: stride.cast_signed(), count };
        let is_valid = run > 0 && (1..=len).contains(&count) && group.is_ascending();
        if !is_valid || offset < end || group.end() > len {
            return None;
        }
        end = group.end();
        groups.push(group);
    }
    Some((groups, data))
}

/// Merges the runs that ranks write to one window, and records which bytes they cover, so that
/// holes are never written.
pub struct WriteWindow {
    data: Vec<u8>,
    /// One bit for each byte.
    covered: Vec<u64>,
}

impl WriteWindow {
    pub fn new(len: usize) -> Self {
        Self { data: vec![0; len], covered: vec![0; len.div_ceil(64)] }
    }

    pub fn clear(&mut self) {
        self.covered.fill(0);
    }

    /// `bytes` must not be empty.
    pub fn write(&mut self, at: usize, bytes: &[u8]) {
        let last = at + bytes.len() - 1;
        self.data[at..=last].copy_from_slice(bytes);
        let (head, tail) = (u64::MAX << (at % 64), u64::MAX >> (63 - last % 64));
        match &mut self.covered[at / 64..=last / 64] {
            [only] => *only |= head & tail,
            [first, middle @ .., end] => {
                *first |= head;
                middle.fill(u64::MAX);
                *end |= tail;
            }
            [] => unreachable!("an inclusive range is not empty"),
        }
    }

    /// Returns the first maximal range of written bytes from an offset on.
    pub fn next_covered(&self, from: usize) -> Option<Range<usize>> {
        let start = self.find(from, 0)?;
        Some(start..self.find(start, u64::MAX).unwrap_or(self.data.len()))
    }

    pub fn bytes(&self, range: Range<usize>) -> &[u8] {
        &self.data[range]
    }

    /// Returns the first bit from `from` on that differs from the bits of `skipped`.
    fn find(&self, from: usize, skipped: u64) -> Option<usize> {
        let mut mask = u64::MAX << (from % 64);
        for (index, word) in self.covered.iter().enumerate().skip(from / 64) {
            let bits = (word ^ skipped) & mask;
            if bits != 0 {
                return Some(index * 64 + bits.trailing_zeros() as usize);
            }
            mask = u64::MAX;
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{Rng, SeedableRng};

    use super::*;

    #[test]
    fn a_window_returns_exactly_the_written_bytes() {
        for seed in 0..200 {
            faasm_harness::announce_seed(seed);
            let mut random = StdRng::seed_from_u64(seed);
            let len = 64 * random.random_range(1..6_usize) + seed as usize % 2;
            let (mut window, mut model) = (WriteWindow::new(len), vec![None; len]);
            for value in 0..random.random_range(0..6_u8) {
                let start = random.random_range(0..len);
                let end = random.random_range(start + 1..=len);
                window.write(start, &vec![value; end - start]);
                model[start..end].fill(Some(value));
            }
            let (mut found, mut from) = (vec![None; len], 0);
            while let Some(range) = window.next_covered(from) {
                assert!(from == 0 || range.start > from, "seed {seed}: ranges must be maximal");
                from = range.end;
                for (at, byte) in range.clone().zip(window.bytes(range)) {
                    found[at] = Some(*byte);
                }
            }
            assert_eq!(found, model, "seed {seed}");
        }
    }

    #[test]
    fn a_request_must_lie_within_its_window() {
        let group = RunGroup { offset: 1010, len: 4, stride: 8, count: 3 };
        let message = encode_request(&[group], 1000);
        let (groups, data) = decode_request(&message, 30).unwrap();
        assert_eq!((groups, data.len()), (vec![RunGroup { offset: 10, ..group }], 0));
        assert_eq!(decode_request(&message, 29), None);
        assert_eq!(decode_request(&message[..19], 30), None);
    }
}
