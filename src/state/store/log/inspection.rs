//! Compares the log's files with their summary, before the engine opens and truncates them.

use std::io;

use faasm_wire::state::shards::SHARDS;

use super::batches::{Batch, BatchItem, LogFileContents, LogFileName};
use super::layout::{KEY_COMMITS, KEY_LOG_ID, KEY_METADATA, KEY_SUMMARY, shard_of};
use super::marker::confirmed_commit;
use super::summary::{self, LogSummary, ShardLogSummary};
use crate::store::LOG_DIR;
use crate::store::disk::{DiskPath, if_found};

pub enum LogCondition {
    /// The engine will find every durable commit. At most the last write is torn.
    Intact,
    /// The log is damaged, and this is what it should contain.
    Damaged(DamagedLog),
    /// No summary includes the last durable commit. `durable` is a commit that the durability
    /// marker does not include yet. It must have been synced, because a readable one follows it.
    Unknown { durable: Option<u64> },
    /// Like `Unknown`, and the disk cannot read some blocks, so the engine would fail.
    Unreadable,
}

pub struct DamagedLog {
    pub expected: LogSummary,
    pub files: Vec<LogFileName>,
    /// The first sign of the damage.
    pub reason: String,
}

/// What the readable batches have of one shard.
#[derive(Clone, Default)]
struct FoundShard {
    metadata: Option<Vec<u8>>,
    /// The latest consecutive entries.
    span: Option<(u64, u64)>,
}

struct LogInspection {
    /// The newest summary, with the commits that follow it without a gap.
    expected: Option<LogSummary>,
    /// The last commit that is known to have been durable.
    confirmed: u64,
    /// The last commit that is readable.
    last_commit: u64,
    log_id: Option<u64>,
    found: Vec<FoundShard>,
    damage: Option<String>,
    has_unreadable_blocks: bool,
}

/// Inspects the log of the store in `dir`, and changes nothing.
pub fn inspect(dir: &DiskPath) -> io::Result<LogCondition> {
    let log = dir.join(LOG_DIR);
    let names = if_found(log.list())?.unwrap_or_default();
    let mut files: Vec<_> = names.iter().filter_map(|name| LogFileName::parse(name)).collect();
    files.sort();
    let stored = summary::read(dir)?;
    let mut inspection = LogInspection {
        log_id: stored.summary.as_ref().map(|summary| summary.log_id),
        expected: stored.summary,
        confirmed: stored.commit.max(confirmed_commit(dir)?),
        last_commit: 0,
        found: vec![FoundShard::default(); usize::from(SHARDS)],
        damage: None,
        has_unreadable_blocks: false,
    };
    for queue in files.chunk_by(|one, next| one.is_append == next.is_append) {
        inspection.add_queue(&log, queue)?;
    }
    Ok(inspection.into_condition(files))
}

impl LogInspection {
    fn add_queue(&mut self, log: &DiskPath, queue: &[LogFileName]) -> io::Result<()> {
        if let Some(pair) = queue.windows(2).find(|pair| pair[1].number != pair[0].number + 1) {
            self.note_damage(&pair[1], "follows a missing file");
        }
        // Only the last file with data may end in a torn write or in unused blocks.
        let mut is_torn = false;
        for (index, name) in queue.iter().enumerate() {
            let file = LogFileContents::read(log, name)?;
            self.has_unreadable_blocks |= file.has_unreadable_blocks;
            if index + 1 == queue.len() && file.is_empty() {
                break;
            }
            if is_torn {
                self.note_damage(name, "follows a file with an unreadable end");
            }
            if !file.has_header() {
                self.note_damage(name, "has no valid header");
            }
            let mut batches = file.batches(self.log_id);
            let mut next = batches.next();
            is_torn = false;
            while let Some(batch) = next {
                next = batches.next();
                let is_last = name.is_append && index + 1 == queue.len() && next.is_none();
                if !(is_last && self.is_torn_write(&batch)) {
                    self.add_batch(&batch, name);
                }
            }
            is_torn |= !batches.is_at_end();
            if batches.has_skipped {
                self.note_damage(name, "has an unreadable batch");
            }
        }
        Ok(())
    }

    fn note_damage(&mut self, file: &LogFileName, what: &str) {
        self.damage.get_or_insert_with(|| format!("{} {what}", file.name));
    }

    fn is_torn_write(&self, batch: &Batch<'_>) -> bool {
        !batch.is_intact
            && batch.node_number(KEY_COMMITS).is_some_and(|commit| commit > self.confirmed)
    }

    fn add_batch(&mut self, batch: &Batch<'_>, file: &LogFileName) {
        if !batch.is_intact {
            self.note_damage(file, "has entries that do not match their checksum");
        }
        if let Some(id) = batch.node_number(KEY_LOG_ID) {
            // A summary of another log says nothing about this one.
            self.expected.take_if(|expected| expected.log_id != id);
            self.log_id = Some(id);
        }
        if let Some(commit) = batch.node_number(KEY_COMMITS) {
            self.last_commit = self.last_commit.max(commit);
            let expected = self.expected.as_mut().filter(|_| file.is_append);
            if let Some(expected) = expected.filter(|it| it.commit + 1 == commit) {
                advance(expected, batch);
            }
        }
        if let Some(summary) = batch.node_value(KEY_SUMMARY).and_then(LogSummary::decode)
            && self.expected.as_ref().is_none_or(|expected| expected.commit < summary.commit)
        {
            self.expected = Some(summary);
        }
        for (region, item) in &batch.items {
            if let Some(shard) = shard_of(*region) {
                self.found[usize::from(shard.0)].add(item);
            }
        }
    }

    fn into_condition(self, files: Vec<LogFileName>) -> LogCondition {
        let required = self.confirmed.max(self.last_commit);
        let Some(expected) = self.expected.filter(|expected| expected.commit >= required) else {
            return if self.has_unreadable_blocks {
                LogCondition::Unreadable
            } else {
                let durable = self.last_commit.saturating_sub(1);
                let is_new = self.damage.is_some() && durable > self.confirmed;
                LogCondition::Unknown { durable: is_new.then_some(durable) }
            };
        };
        let differing =
            expected.iter().find(|(id, shard)| !self.found[usize::from(id.0)].matches(shard));
        let reason = if self.has_unreadable_blocks {
            "the disk cannot read some of its blocks".to_owned()
        } else if let Some(damage) = self.damage {
            damage
        } else if self.last_commit != expected.commit {
            format!("it ends at commit {} instead of {}", self.last_commit, expected.commit)
        } else if let Some((shard, _)) = differing {
            format!("what it has of {shard} differs from its summary")
        } else {
            return LogCondition::Intact;
        };
        LogCondition::Damaged(DamagedLog { expected, files, reason })
    }
}

/// Adds the next commit to a summary.
fn advance(summary: &mut LogSummary, batch: &Batch<'_>) {
    for (region, item) in &batch.items {
        let Some(shard) = shard_of(*region).map(|shard| summary.shard_mut(shard)) else { continue };
        match item {
            BatchItem::Entries { first, positions } => {
                shard.last = first + positions.len() as u64 - 1;
            }
            BatchItem::Put { key: KEY_METADATA, value } => {
                match faasm_wire::decode("shard log metadata", value) {
                    Ok(metadata) => shard.set_metadata(metadata),
                    // The summary then stays behind, and is not used.
                    Err(_) => return,
                }
            }
            BatchItem::Clean => *shard = ShardLogSummary::default(),
            BatchItem::Put { .. } | BatchItem::Other => {}
        }
    }
    summary.commit += 1;
}

impl FoundShard {
    fn add(&mut self, item: &BatchItem<'_>) {
        match item {
            BatchItem::Entries { first, positions } => {
                let continued = self.span.filter(|(start, end)| (*start..=end + 1).contains(first));
                let start = continued.map_or(*first, |(start, _)| start);
                self.span = Some((start, first + positions.len() as u64 - 1));
            }
            BatchItem::Put { key: KEY_METADATA, value } => self.metadata = Some(value.to_vec()),
            BatchItem::Clean => *self = Self::default(),
            BatchItem::Put { .. } | BatchItem::Other => {}
        }
    }

    fn matches(&self, expected: &ShardLogSummary) -> bool {
        let Some(metadata) = &expected.metadata else {
            return self.metadata.is_none() && self.span.is_none();
        };
        let found = self.metadata.as_ref().map(|it| faasm_wire::decode("shard log metadata", it));
        let base = metadata.base.1;
        let (first, last) = self.span.unwrap_or((0, 0));
        found.and_then(Result::ok).as_ref() == Some(metadata)
            && first <= base + 1
            && metadata.last(last) == expected.last
    }
}
