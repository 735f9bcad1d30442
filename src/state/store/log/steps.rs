//! The changes that make up a commit, and their effects on the engine and on the summary.

use faasm_wire::state::shards::ShardId;
use raft::eraftpb::Entry;
use raft_engine::{Command, LogBatch};

use super::engine_files::LogEngine;
use super::layout::{
    EngineEntries, KEY_LOG_ID, KEY_METADATA, KEY_SUMMARY, NODE_REGION, ShardLogMetadata,
    ShardRecord, hash_region, region, to_entry,
};
use super::summary::{LogSummary, ShardLogSummary};

/// One change in a [commit](super::ShardLog::commit).
pub enum LogStep<'a> {
    /// Appends records, replacing any existing ones from the first sequence number on.
    Entries(ShardId, &'a [ShardRecord]),
    Metadata(ShardId, &'a ShardLogMetadata),
    /// Removes the records below this sequence number.
    Compact(ShardId, u64),
    /// Removes a shard's records and metadata.
    Clean(ShardId),
    /// Like `Entries`, but some may stand for lost records.
    Rewrite(ShardId, &'a [Entry]),
    /// Removes the entries of logged hashes below this index.
    CompactHashes(ShardId, u64),
    /// Removes all entries of logged hashes.
    CleanHashes(ShardId),
    /// Stores the summary.
    Summary,
}

/// With a `log_id`, records get trailers.
pub fn add_step(
    batch: &mut LogBatch,
    step: &LogStep<'_>,
    log_id: Option<u64>,
) -> raft_engine::Result<()> {
    match step {
        LogStep::Entries(shard, records) => {
            let entries: Vec<Entry> =
                records.iter().map(|record| to_entry(*shard, record, log_id)).collect();
            batch.add_entries::<EngineEntries>(region(*shard), &entries)?;
        }
        LogStep::Rewrite(shard, entries) => {
            batch.add_entries::<EngineEntries>(region(*shard), entries)?;
        }
        LogStep::Metadata(shard, metadata) => {
            let encoded = faasm_wire::encode(*metadata).to_vec();
            batch.put(region(*shard), KEY_METADATA.to_vec(), encoded)?;
        }
        LogStep::Compact(shard, index) => {
            batch.add_command(region(*shard), Command::Compact { index: *index });
        }
        LogStep::CompactHashes(shard, index) => {
            batch.add_command(hash_region(*shard), Command::Compact { index: *index });
        }
        LogStep::Clean(shard) => batch.add_command(region(*shard), Command::Clean),
        LogStep::CleanHashes(shard) => batch.add_command(hash_region(*shard), Command::Clean),
        LogStep::Summary => {}
    }
    Ok(())
}

/// Adds the log's id, and the summary after these steps if they ask for it.
pub fn add_summary(
    batch: &mut LogBatch,
    before: &LogSummary,
    steps: &[LogStep<'_>],
) -> raft_engine::Result<()> {
    if steps.iter().any(|step| matches!(step, LogStep::Summary)) {
        let mut after = before.clone();
        advance(&mut after, steps);
        batch.put(NODE_REGION, KEY_SUMMARY.to_vec(), faasm_wire::encode(&after).to_vec())?;
    }
    batch.put(NODE_REGION, KEY_LOG_ID.to_vec(), before.log_id.to_be_bytes().to_vec())
}

/// Adds a commit to the summary. Returns whether it changes any metadata.
pub fn advance(summary: &mut LogSummary, steps: &[LogStep<'_>]) -> bool {
    summary.commit += 1;
    for step in steps {
        match step {
            LogStep::Entries(shard, [.., last]) => summary.shard_mut(*shard).last = last.seq,
            LogStep::Metadata(shard, metadata) => {
                summary.shard_mut(*shard).set_metadata(ShardLogMetadata::clone(metadata));
            }
            LogStep::Clean(shard) => *summary.shard_mut(*shard) = ShardLogSummary::default(),
            LogStep::Entries(_, [])
            | LogStep::Rewrite(..)
            | LogStep::Compact(..)
            | LogStep::CompactHashes(..)
            | LogStep::CleanHashes(_)
            | LogStep::Summary => {}
        }
    }
    steps.iter().any(|step| matches!(step, LogStep::Metadata(..) | LogStep::Clean(_)))
}

/// Summarises what the engine has of a shard. One with unreadable metadata counts as blank.
pub fn summarize(engine: &LogEngine, shard: ShardId) -> ShardLogSummary {
    let last = engine.last_index(region(shard));
    let metadata = match engine.get(region(shard), KEY_METADATA) {
        None if last.is_none() => return ShardLogSummary::default(),
        bytes => bytes.and_then(|bytes| faasm_wire::decode("shard log metadata", &bytes).ok()),
    };
    match metadata {
        Some(metadata) => {
            let last = ShardLogMetadata::last(&metadata, last.unwrap_or(0));
            ShardLogSummary { metadata: Some(metadata), last }
        }
        None => ShardLogSummary { metadata: Some(ShardLogMetadata::BLANK), last: 0 },
    }
}
