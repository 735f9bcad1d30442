//! The log writes of one round, which share an fsync.
//!
//! A turn of the driver ends when it has prepared a commit. Its caller performs that without the
//! driver, which can [serve reads](ShardDriver::serve_reads) meanwhile. Ticks and all other inputs
//! wait until the commit and the effects behind it are done, and form the next batch.

use std::sync::Arc;
use std::time::{Duration, Instant};

use faasm_util::clock;
use faasm_wire::state::shards::ShardId;
use parking_lot::Mutex;

use super::ShardDriver;
use crate::replica::ReplicaEvent;
use crate::store::{LogWrite, ShardStore, StoreError};

/// A round with fewer records does not delay the next batch.
const MIN_RECORDS_TO_DELAY: u32 = 4;
/// Each record of a round delays the next batch by this much, up to [`MAX_BATCHING_DELAY`].
const DELAY_PER_RECORD: Duration = Duration::from_micros(15);
const MAX_BATCHING_DELAY: Duration = Duration::from_millis(1);

enum CommitProgress {
    Queued(Arc<ShardStore>, Vec<LogWrite>),
    Done(Result<(), StoreError>),
    /// The state while the writes are performed under the lock, so it is seen only after a panic.
    Interrupted,
}

/// Log writes, which the first thread that asks for them performs.
pub struct CommitJob(Mutex<CommitProgress>);

impl CommitJob {
    /// Performs the writes, or waits for the thread that does. Returns `None` if that panicked.
    pub fn perform(&self) -> Option<Result<(), StoreError>> {
        let mut progress = self.0.lock();
        let result = match std::mem::replace(&mut *progress, CommitProgress::Interrupted) {
            CommitProgress::Queued(store, writes) => store.write(&writes),
            CommitProgress::Done(result) => result,
            CommitProgress::Interrupted => return None,
        };
        *progress = CommitProgress::Done(result.clone());
        Some(result)
    }
}

/// The commit in flight.
pub struct GroupCommit {
    job: Arc<CommitJob>,
    /// The operation numbers to report to the replicas once it is durable.
    synced: Vec<(ShardId, u64)>,
    batching_delay: Duration,
}

impl ShardDriver {
    /// Prepares a commit of the queued log writes, if there are any.
    pub(super) fn start_commit(&mut self) {
        if self.writes.is_empty() {
            return;
        }
        assert!(self.commit.is_none(), "commits must not overlap");
        let writes = std::mem::take(&mut self.writes);
        let batching_delay = batching_delay(&writes);
        let queued = CommitProgress::Queued(self.store.clone(), writes);
        let job = Arc::new(CommitJob(Mutex::new(queued)));
        let synced = std::mem::take(&mut self.synced);
        self.commit = Some(GroupCommit { job, synced, batching_delay });
    }

    /// The commit that the next turn has to wait for.
    pub fn pending_commit(&self) -> Option<Arc<CommitJob>> {
        self.commit.as_ref().map(|commit| commit.job.clone())
    }

    /// Waits for the commit in flight, if there is one, and reports its result to the replicas.
    pub(super) fn complete_commit(&mut self, now: Instant) {
        let Some(GroupCommit { job, synced, batching_delay }) = self.commit.take() else { return };
        let mut error = match job.perform().expect("a group commit should not panic") {
            Ok(()) => {
                self.batch_until = clock::now() + batching_delay;
                for (shard, op) in synced {
                    self.notify(shard, ReplicaEvent::Synced { op }, now);
                }
                return;
            }
            Err(error) => error,
        };
        // Every replica in the batch fails, even if only one caused the error, because the log must
        // not have gaps.
        if matches!(error, StoreError::InvalidRequest(_)) {
            error = StoreError::Log(error.to_string());
        }
        let mut shards: Vec<ShardId> = synced.into_iter().map(|(shard, _)| shard).collect();
        shards.dedup();
        for shard in shards {
            self.fail_replica(shard, &error, now);
        }
    }
}

/// How long to delay the next batch so that it grows: about as long as the replicas need for the
/// records just logged. A single writer is not delayed.
fn batching_delay(writes: &[LogWrite]) -> Duration {
    let records = writes.iter().map(|write| match write {
        LogWrite::Append(_, records) => records.len(),
        LogWrite::Truncate(..) => 0,
    });
    let records = u32::try_from(records.sum::<usize>()).unwrap_or(u32::MAX);
    if records < MIN_RECORDS_TO_DELAY {
        Duration::ZERO
    } else {
        DELAY_PER_RECORD.saturating_mul(records).min(MAX_BATCHING_DELAY)
    }
}
