//! The *trailer* of a record, which confines damage in the log to the blocks that it hits.
//!
//! The engine has one checksum for all records of a commit. From protocol version 14 on, each record
//! is therefore followed by a trailer. It has the record's position, a checksum for each block of the
//! payload, and a second copy of the *head*, which is the encoded change before the payload.
//!
//! A trailer starts with the log's id, so it can be found without the engine's index. Users cannot
//! know that id, so a value cannot pass for a trailer.

use std::ops::Range;

use bytes::Bytes;
use faasm_wire::state::shards::ShardId;
use protobuf::Message;
use raft::eraftpb::Entry;
use xxhash_rust::xxh3::xxh3_64;

use super::layout::{RecordPoint, ShardRecord};
use crate::values::ShardChangeRecord;

const BLOCK_BYTES: usize = 4_096;
const WORD_BYTES: usize = size_of::<u64>();
/// A trailer starts with the log's id and the checksum of its contents.
const CONTENTS_OFFSET: usize = 2 * WORD_BYTES;

/// A record with its trailer. Some blocks of the payload may be damaged.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CheckedRecord {
    pub shard: ShardId,
    pub point: RecordPoint,
    head: Bytes,
    payload: Bytes,
    checksums: Vec<u64>,
}

impl CheckedRecord {
    pub fn new(shard: ShardId, record: &ShardRecord) -> Self {
        let mut payload = record.body.clone();
        let head = payload.split_to(ShardChangeRecord::head_len(&payload));
        let checksums = payload.chunks(BLOCK_BYTES).map(xxh3_64).collect();
        Self { shard, point: (record.epoch, record.seq), head, payload, checksums }
    }

    /// The trailer, as the log with this id stores it.
    pub fn trailer(&self, log_id: u64) -> Bytes {
        let (epoch, seq) = self.point;
        let lengths = [self.head.len() as u64, self.payload.len() as u64];
        let words = [log_id, 0, u64::from(self.shard.0), epoch, seq, lengths[0], lengths[1]];
        let mut trailer =
            Vec::with_capacity((words.len() + self.checksums.len()) * WORD_BYTES + self.head.len());
        for word in words.iter().chain(&self.checksums) {
            trailer.extend_from_slice(&word.to_le_bytes());
        }
        trailer.extend_from_slice(&self.head);
        let checksum = xxh3_64(&trailer[CONTENTS_OFFSET..]);
        trailer[WORD_BYTES..CONTENTS_OFFSET].copy_from_slice(&checksum.to_le_bytes());
        trailer.into()
    }

    /// Whether `trailer` is this record's. Its checksum or its contents may be damaged, but not both.
    pub fn matches(&self, trailer: &[u8]) -> bool {
        let own = self.trailer(0);
        let checksum = WORD_BYTES..CONTENTS_OFFSET;
        own.get(checksum.clone()) == trailer.get(checksum)
            || own.get(CONTENTS_OFFSET..) == trailer.get(CONTENTS_OFFSET..)
    }

    /// Finds the records in a file of the log whose trailers are intact.
    pub fn find_all(file: &[u8], log_id: u64) -> impl Iterator<Item = Self> {
        let marker = log_id.to_le_bytes();
        let starts = file.windows(WORD_BYTES).enumerate().filter(move |(_, it)| **it == marker);
        starts.filter_map(|(start, _)| {
            Self::from_trailer(&file[start..], |trailer_len, payload_len| {
                // In an encoded entry, only the trailer's tag and length lie between the two.
                let framing = 1 + (trailer_len.ilog2() / 7 + 1) as usize;
                let end = start.checked_sub(framing)?;
                Some(Bytes::copy_from_slice(&file[end.checked_sub(payload_len)?..end]))
            })
        })
    }

    /// Decodes the trailer at the start of `bytes`. `find_payload` gets the lengths of the trailer and of
    /// the payload.
    fn from_trailer(
        bytes: &[u8],
        find_payload: impl FnOnce(usize, usize) -> Option<Bytes>,
    ) -> Option<Self> {
        let (words, _) = bytes.as_chunks::<WORD_BYTES>();
        let (fields, rest) = words.split_first_chunk::<7>()?;
        let [_, checksum, shard, epoch, seq, head_len, payload_len] =
            fields.map(u64::from_le_bytes);
        let payload_len = usize::try_from(payload_len).ok()?;
        let checksums = rest.get(..payload_len.div_ceil(BLOCK_BYTES))?;
        let head_start = (fields.len() + checksums.len()) * WORD_BYTES;
        let head = bytes[head_start..].get(..usize::try_from(head_len).ok()?)?;
        let trailer_len = head_start + head.len();
        if xxh3_64(&bytes[CONTENTS_OFFSET..trailer_len]) != checksum {
            return None;
        }
        Some(Self {
            shard: ShardId(u16::try_from(shard).ok()?),
            point: (epoch, seq),
            head: Bytes::copy_from_slice(head),
            payload: find_payload(trailer_len, payload_len)?,
            checksums: checksums.iter().copied().map(u64::from_le_bytes).collect(),
        })
    }

    /// Encodes the record as the log does, so that [`Self::find_all`] finds it again.
    pub fn encode(&self, log_id: u64) -> Bytes {
        let entry =
            Entry { data: self.payload.clone(), context: self.trailer(log_id), ..Entry::new() };
        entry.write_to_bytes().expect("an entry should be encodable").into()
    }

    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let Entry { data, context, .. } = Entry::parse_from_bytes(bytes).ok()?;
        Self::from_trailer(&context, |_, len| (data.len() == len).then_some(data))
    }

    /// The damaged blocks of the payload.
    pub fn damaged(&self) -> impl Iterator<Item = Range<usize>> {
        let blocks = self.payload.chunks(BLOCK_BYTES).zip(&self.checksums).enumerate();
        let damaged = blocks.filter(|(_, (block, checksum))| xxh3_64(block) != **checksum);
        damaged.map(|(index, (block, _))| index * BLOCK_BYTES..index * BLOCK_BYTES + block.len())
    }

    pub fn is_intact(&self) -> bool {
        self.damaged().next().is_none()
    }

    pub fn change(&self) -> Option<ShardChangeRecord> {
        ShardChangeRecord::decode(&self.head).ok().map(|(change, _)| change)
    }

    /// Replaces a block of the payload, if `bytes` match its checksum. Returns whether they do.
    pub fn fill(&mut self, block: Range<usize>, bytes: &[u8]) -> bool {
        let matches = bytes.len() == block.len()
            && xxh3_64(bytes) == self.checksums[block.start / BLOCK_BYTES];
        if matches {
            let mut payload = Vec::from(std::mem::take(&mut self.payload));
            payload[block].copy_from_slice(bytes);
            self.payload = payload.into();
        }
        matches
    }

    /// Replaces the damaged blocks by those of another copy of the same record.
    pub fn merge(&mut self, other: &Self) {
        if self.trailer(0) == other.trailer(0) {
            for block in self.damaged().collect::<Vec<_>>() {
                self.fill(block.clone(), &other.payload[block]);
            }
        }
    }

    /// The record. If it is not intact, it says which parts of its payload are lost.
    pub fn into_record(self) -> ShardRecord {
        let body = Bytes::from([&self.head[..], &self.payload].concat());
        let lost: Vec<_> = self.damaged().collect();
        let (epoch, seq) = self.point;
        ShardRecord { epoch, seq, body: ShardChangeRecord::with_lost_ranges(&body, &lost) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::log::layout::to_entry;

    const LOG_ID: u64 = 0x1234_5678_9abc_def0;
    const SHARD: ShardId = ShardId(3);

    fn record(payload_len: usize) -> ShardRecord {
        let payload: Vec<u8> = (0..payload_len).map(|at| (at % 251) as u8).collect();
        ShardRecord { epoch: 2, seq: 9, body: ShardChangeRecord::Digest.encode(&payload) }
    }

    fn stored(record: &ShardRecord) -> Vec<u8> {
        to_entry(SHARD, record, Some(LOG_ID)).write_to_bytes().unwrap()
    }

    fn find(file: &[u8]) -> Option<CheckedRecord> {
        CheckedRecord::find_all(file, LOG_ID).next()
    }

    #[test]
    fn a_record_of_any_size_is_found_by_its_trailer() {
        let empty = ShardRecord { body: Bytes::new(), ..record(0) };
        for record in [empty, record(0), record(1), record(4_096), record(9 << 20)] {
            let found = find(&stored(&record)).unwrap();
            assert_eq!(find(&found.encode(LOG_ID)).as_ref(), Some(&found));
            assert_eq!(CheckedRecord::decode(&found.encode(7)).as_ref(), Some(&found));
            assert_eq!((found.shard, found.into_record()), (SHARD, record));
        }
    }

    #[test]
    fn only_damage_in_the_payload_loses_anything() {
        let record = record(100);
        let intact = stored(&record);
        let mut damaged_payloads = 0;
        for at in 0..intact.len() {
            let mut file = intact.clone();
            file[at] ^= 0x10;
            match find(&file) {
                Some(found) if found.is_intact() => assert_eq!(found.into_record(), record),
                Some(found) => {
                    assert_eq!(ShardChangeRecord::lost_ranges(&found.into_record().body).len(), 1);
                    damaged_payloads += 1;
                }
                None => {
                    let trailer = Entry::parse_from_bytes(&file).unwrap().context;
                    assert!(CheckedRecord::new(SHARD, &record).matches(&trailer), "byte {at}");
                    assert!(
                        !CheckedRecord::new(ShardId(4), &record).matches(&trailer),
                        "byte {at}"
                    );
                }
            }
        }
        assert_eq!(damaged_payloads, 100);
    }

    #[test]
    fn copies_with_different_damage_complete_each_other() {
        let record = record(20_000);
        let [mut first, second] = [[1_000, 9_000], [5_000, 18_000]].map(|offsets| {
            let mut file = stored(&record);
            offsets.into_iter().for_each(|at| file[at] ^= 1);
            find(&file).unwrap()
        });
        let lost = ShardChangeRecord::lost_ranges(&first.clone().into_record().body);
        assert_eq!(lost, [0..4_096, 8_192..12_288]);
        first.merge(&second);
        assert_eq!(first.into_record(), record);
    }
}
