//! The summary of the log: each shard's metadata and last record. It says exactly what a damaged log
//! has lost, like the identifiers that protocol-aware recovery (Alagappan et al., FAST 2018) stores
//! apart from the entries.
//!
//! It is kept in two places. Every checkpoint commits it to the log. And after every commit it is
//! written to a file beside the log, without an fsync, so that file is never ahead of the log.

use std::io;

use faasm_wire::state::shards::{SHARDS, ShardId};
use rkyv::{Archive, Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::layout::ShardLogMetadata;
use crate::store::disk::{DiskFile, DiskPath, OpenMode, if_found};

pub const SUMMARY_FILE: &str = "log-summary";
/// The file starts with the parts that every commit changes. The whole summary follows here.
const SUMMARY_OFFSET: usize = 4_096;
/// The checksum, the commit, the checksum of the whole summary, and the last record of each shard.
const ENDS_WORDS: usize = 3 + SHARDS as usize;

#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct LogSummary {
    pub log_id: u64,
    /// The last commit that it includes.
    pub commit: u64,
    pub shards: Vec<ShardLogSummary>,
}

#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct ShardLogSummary {
    /// `None` if the log has no trace of the shard.
    pub metadata: Option<ShardLogMetadata>,
    pub last: u64,
}

impl ShardLogSummary {
    pub fn set_metadata(&mut self, metadata: ShardLogMetadata) {
        self.last = metadata.last(self.last);
        self.metadata = Some(metadata);
    }
}

impl LogSummary {
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let summary: Self = faasm_wire::decode("log summary", bytes).ok()?;
        (summary.shards.len() == usize::from(SHARDS)).then_some(summary)
    }

    pub fn shard_mut(&mut self, shard: ShardId) -> &mut ShardLogSummary {
        &mut self.shards[usize::from(shard.0)]
    }

    pub fn iter(&self) -> impl Iterator<Item = (ShardId, &ShardLogSummary)> {
        (0..SHARDS).map(ShardId).zip(&self.shards)
    }
}

/// What is intact of the file.
#[derive(Debug, Default)]
pub struct StoredSummary {
    pub summary: Option<LogSummary>,
    /// The last commit that is known to have been durable.
    pub commit: u64,
}

/// Reads the file in a store's directory, and changes nothing.
pub fn read(dir: &DiskPath) -> io::Result<StoredSummary> {
    let bytes = if_found(dir.join(SUMMARY_FILE).read())?.unwrap_or_default();
    let ends = decode_ends(&bytes);
    let mut commit = ends.as_ref().map_or(0, |ends| ends[1]);
    let whole = decode_whole(bytes.get(SUMMARY_OFFSET..).unwrap_or_default());
    let summary = whole.map(|(checksum, mut summary)| {
        if let Some(ends) = ends.filter(|ends| ends[2] == checksum) {
            summary.commit = ends[1];
            summary.shards.iter_mut().zip(&ends[3..]).for_each(|(shard, last)| shard.last = *last);
        }
        commit = commit.max(summary.commit);
        summary
    });
    Ok(StoredSummary { summary, commit })
}

fn decode_ends(bytes: &[u8]) -> Option<Vec<u64>> {
    let bytes = bytes.get(..8 * ENDS_WORDS)?;
    let words: Vec<u64> = bytes.as_chunks().0.iter().copied().map(u64::from_le_bytes).collect();
    (words[0] == xxh3_64(&bytes[8..])).then_some(words)
}

fn decode_whole(bytes: &[u8]) -> Option<(u64, LogSummary)> {
    let (checksum, rest) = bytes.split_first_chunk()?;
    let (len, rest) = rest.split_first_chunk()?;
    let encoded = rest.get(..usize::try_from(u64::from_le_bytes(*len)).ok()?)?;
    let checksum = Some(u64::from_le_bytes(*checksum)).filter(|it| *it == xxh3_64(encoded))?;
    Some((checksum, LogSummary::decode(encoded)?))
}

/// Keeps the file up to date. The durability marker can stand in for it, so errors are only logged.
pub struct SummaryFile {
    path: DiskPath,
    /// The open file, and the checksum of the whole summary in it.
    written: Option<(DiskFile, u64)>,
    is_allocated: bool,
    has_failed: bool,
}

impl SummaryFile {
    pub fn new(dir: &DiskPath, is_allocated: bool) -> Self {
        Self { path: dir.join(SUMMARY_FILE), written: None, is_allocated, has_failed: false }
    }

    /// Whether the file had a summary when the log was opened.
    pub fn is_allocated(&self) -> bool {
        self.is_allocated
    }

    /// Makes the next update write the whole summary, to whichever file has the name then.
    pub fn invalidate(&mut self) {
        self.written = None;
    }

    /// Unless the file was invalidated, only the commit and the last records may have changed.
    /// Returns whether the file was written.
    pub fn update(&mut self, summary: &LogSummary) -> bool {
        let result = self.write(summary);
        if let Err(error) = &result
            && !self.has_failed
        {
            tracing::warn!(%error, file = %self.path, "failed to write the summary of the state log");
        }
        self.has_failed = result.is_err();
        result.is_ok()
    }

    fn write(&mut self, summary: &LogSummary) -> io::Result<()> {
        let (file, checksum) = match self.written.take() {
            Some(written) => written,
            None => {
                let file = self.path.open(OpenMode::Create)?;
                let encoded = faasm_wire::encode(summary);
                let checksum = xxh3_64(&encoded);
                let len = (encoded.len() as u64).to_le_bytes();
                let bytes = [&checksum.to_le_bytes(), &len, encoded.as_slice()].concat();
                file.write_all_at(&bytes, SUMMARY_OFFSET as u64)?;
                (file, checksum)
            }
        };
        let mut ends = [[0; 8]; ENDS_WORDS];
        let words = [summary.commit, checksum].into_iter();
        let words = words.chain(summary.shards.iter().map(|shard| shard.last));
        ends[1..].iter_mut().zip(words).for_each(|(bytes, word)| *bytes = word.to_le_bytes());
        ends[0] = xxh3_64(ends[1..].as_flattened()).to_le_bytes();
        file.write_all_at(ends.as_flattened(), 0)?;
        self.written = Some((file, checksum));
        Ok(())
    }
}
