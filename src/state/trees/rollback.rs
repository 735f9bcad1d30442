//! Stores the file trees of a job with [checkpoints](faasm_files::TreeCheckpoints).
//!
//! The attempts share one pin, whose id is the number of the latest attempt. That number is a
//! fencing token: an attempt sets the pin before it stores a piece, so an attempt that can set the
//! pin knows that everything it has listed before belongs to itself or to earlier ones.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use faasm_files::FileError;
use faasm_files::change::PieceId;
use faasm_files::log::{RollbackStorage, StorageFuture};
use faasm_types::id::CallId;
use faasm_wire::state::WriteCondition;
use faasm_wire::state::shards::{FILE_KEY_PREFIX, StateKey};
use futures_util::future::BoxFuture;

use super::log::{StoredTreeLog, to_file_error};
use super::pins::StoredTreePins;
use super::values::{TreeValue, TreeValues, delete_all};
use crate::global::GlobalTier;
use crate::stream::GlobalValue;

/// Lists the user's keys with a prefix. Those that it misses are deleted with the job.
pub type KeyLister = Box<dyn Fn(String) -> BoxFuture<'static, Vec<StateKey>> + Send + Sync>;

/// The storage of one attempt.
pub struct StoredRollback {
    values: TreeValues,
    pins: StoredTreePins,
    /// The prefix of the keys of all attempts.
    prefix: String,
    attempt: u32,
    list: KeyLister,
}

/// The name of the tree that has an attempt's logs.
pub fn attempt_tree_name(job: CallId, attempt: u32) -> String {
    format!("{}-{attempt}", shared_tree_name(job))
}

fn shared_tree_name(job: CallId) -> String {
    format!("job-{job}-files")
}

impl StoredRollback {
    pub fn new(
        global: Arc<dyn GlobalTier>,
        user: &str,
        (job, attempt): (CallId, u32),
        list: KeyLister,
    ) -> Self {
        let shared = shared_tree_name(job);
        let values =
            TreeValues::new(global, user, &shared).with_logs_in(&attempt_tree_name(job, attempt));
        let pins = StoredTreePins::new(values.clone());
        Self { values, pins, prefix: format!("{FILE_KEY_PREFIX}{shared}"), attempt, list }
    }

    pub fn values(&self) -> TreeValues {
        self.values.clone()
    }

    /// Whether an attempt that starts with `pieces` has no use for this value of the job.
    fn is_obsolete(&self, key: &StateKey, pieces: &BTreeSet<PieceId>) -> bool {
        match key.key.strip_prefix(&self.prefix).and_then(|rest| rest.split_once('/')) {
            Some(("", name)) => (TreeValue::parse(name).and_then(TreeValue::piece))
                .is_some_and(|piece| !piece.is_lazy() && !pieces.contains(&piece)),
            Some((attempt, _)) => {
                attempt.trim_start_matches('-').parse().is_ok_and(|it: u32| it < self.attempt)
            }
            None => false,
        }
    }

    async fn create(&self, value: TreeValue, bytes: Bytes) -> Result<(), FileError> {
        let value = self.values.get(value);
        let written = StoredTreeLog::write_value(value, vec![bytes], WriteCondition::Missing).await;
        match written.map_err(|error| to_file_error(&error)) {
            Err(FileError::Exists) => Ok(()),
            written => written,
        }
    }
}

impl RollbackStorage for StoredRollback {
    fn create_log(&self, log: u64, records: Bytes) -> StorageFuture<'_, ()> {
        Box::pin(async move {
            if records.is_empty() {
                return Ok(());
            }
            self.create(TreeValue::Log(log), records).await?;
            self.create(TreeValue::Pointer, Bytes::copy_from_slice(&log.to_le_bytes())).await
        })
    }

    fn take_over<'a>(&'a self, pieces: &'a BTreeSet<PieceId>) -> StorageFuture<'a, ()> {
        Box::pin(async move {
            let keys = (self.list)(self.prefix.clone()).await;
            self.pin(PieceId::newest_ms(pieces)).await?;
            let global = self.values.global();
            let obsolete = keys.into_iter().filter(|key| self.is_obsolete(key, pieces));
            let obsolete = obsolete.map(|key| GlobalValue::new(global.clone(), key)).collect();
            global.runtime().spawn(delete_all(obsolete));
            Ok(())
        })
    }

    fn pin(&self, pieces_until_ms: u64) -> StorageFuture<'_, ()> {
        Box::pin(async move {
            let pinned = self.pins.supersede(self.attempt.into(), pieces_until_ms).await;
            pinned.map_err(|error| to_file_error(&error))
        })
    }

    fn deferred_pieces(&self) -> StorageFuture<'_, Vec<PieceId>> {
        Box::pin(async move {
            let (values, _) = self.pins.deferred().await.map_err(|error| to_file_error(&error))?;
            Ok(values.into_iter().filter_map(TreeValue::piece).collect())
        })
    }

    fn delete_deferred(&self, pieces: Vec<PieceId>) -> StorageFuture<'_, ()> {
        Box::pin(async move {
            let pieces = BTreeSet::from_iter(pieces);
            let keeps = |value: TreeValue| value.piece().is_none_or(|it| !pieces.contains(&it));
            let list = self.pins.deferred().await.map_err(|error| to_file_error(&error))?;
            self.pins.prune(list, keeps).await.map(drop).map_err(|error| to_file_error(&error))
        })
    }
}

#[cfg(test)]
#[path = "rollback_tests.rs"]
mod tests;
