//! Appends this node's changes to the log, with group commit and at-most-once application.
//!
//! A record is resent until it has been applied here, and the tree ignores duplicates of its id. If
//! the sender gives up, the outcome is indeterminate. It therefore sends an empty record with the
//! same id before its next one: whichever of the two comes first in the log is applied, and the
//! other never will be.

use std::sync::Weak;
use std::time::Duration;

use bytes::Bytes;
use faasm_util::clock::now_ns;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::TreeMount;
use super::applied::{ChangeResults, SentChanges, WriteReceipt};
use crate::change::{MAX_RECORD_SIZE, TreeChange, TreeRecord};
use crate::error::FileError;
use crate::tree::dedup::record_id;

/// The size limit of a group commit, which leaves a margin below the limit of a record.
const MAX_BATCH_SIZE: usize = MAX_RECORD_SIZE - (16 << 10);
/// The size that a caller without changes counts for, which bounds a batch of such callers.
const MIN_COST: usize = 96;
/// How long a record is retried while the log is unavailable.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(60);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(1);

/// The changes of one caller, which go into one record.
pub struct QueuedChanges {
    changes: Vec<TreeChange>,
    inline_data: Vec<Bytes>,
    sent: SentChanges,
}

impl QueuedChanges {
    fn bytes(&self) -> usize {
        let inline_data: usize = self.inline_data.iter().map(Bytes::len).sum();
        inline_data + self.changes.iter().map(TreeChange::cost).sum::<usize>().max(MIN_COST)
    }

    fn is_metered(&self) -> bool {
        self.changes.iter().any(TreeChange::is_metered)
    }
}

impl TreeMount {
    /// Commits changes in one record, and returns the result of each. After
    /// [`FileError::Unavailable`] the outcome is indeterminate; it is settled once any later commit
    /// has succeeded.
    pub async fn commit_changes(
        &self,
        changes: Vec<TreeChange>,
        inline_data: Vec<Bytes>,
        receipt: Option<WriteReceipt>,
    ) -> ChangeResults {
        let Some(queue) = &self.queue else {
            return Ok(self.state.lock().apply_privately(&changes));
        };
        self.first_change.notify().await?;
        let (reply, result_rx) = oneshot::channel();
        let (count, reply, queued_at) = (changes.len(), Some(reply), Instant::now());
        let sent = SentChanges { count, receipt, reply, queued_at };
        let queued = QueuedChanges { changes, inline_data, sent };
        queue.send(queued).await.map_err(|_| FileError::Unavailable)?;
        result_rx.await.unwrap_or(Err(FileError::Unavailable))
    }

    /// Commits a single change.
    pub async fn commit_change(&self, change: TreeChange) -> Result<u64, FileError> {
        let mut results = self.commit_changes(vec![change], Vec::new(), None).await?;
        results.pop().unwrap_or(Err(FileError::Unavailable))
    }

    /// Sends a record until it is applied. After any error but `Unavailable`, it never will be.
    async fn send_until_applied(
        &self,
        id: u64,
        record: Bytes,
        is_metered: bool,
    ) -> Result<(), FileError> {
        let deadline = Instant::now() + COMMIT_TIMEOUT;
        let (mut delay, mut in_doubt) = (Duration::from_millis(20), false);
        while self.state.lock().pending.contains_key(&id) {
            match self.append(&record, id, is_metered).await {
                Ok(()) if !self.state.lock().pending.contains_key(&id) => break,
                // The record landed after a seal, or in a log that has been deleted.
                Ok(()) => {}
                Err(FileError::Unavailable) => {
                    tokio::time::sleep(delay).await;
                    (delay, in_doubt) = ((2 * delay).min(MAX_RETRY_DELAY), true);
                }
                Err(_) if in_doubt => return Err(FileError::Unavailable),
                Err(error) => return Err(error),
            }
            let is_wanted =
                self.state.lock().pending.values().flatten().any(SentChanges::is_wanted);
            if Instant::now() >= deadline || self.is_broken() || (in_doubt && !is_wanted) {
                return Err(FileError::Unavailable);
            }
        }
        Ok(())
    }

    /// Appends a record once, and reads the log at least that far.
    async fn append(&self, record: &Bytes, id: u64, is_metered: bool) -> Result<(), FileError> {
        self.ensure_open_log().await?;
        let (sealed, (log, _)) = {
            let state = self.state.lock();
            (state.replay.sealed(), state.replay.next_read())
        };
        // A seal may have been read since; only compaction creates the log that follows it.
        if sealed.is_some() {
            return Ok(());
        }
        let offset = self.shared_log()?.append(log, record.clone(), is_metered).await?;
        let _guard = self.refreshes.replay_lock.lock().await;
        let (is_next, is_pending) = {
            let state = self.state.lock();
            let is_open = state.replay.sealed().is_none();
            let is_next =
                is_open && offset.is_some_and(|off| state.replay.next_read() == (log, off));
            (is_next, state.pending.contains_key(&id))
        };
        if is_next {
            self.apply_log_bytes(record.clone())?;
            if self.state.lock().replay.take_changed() {
                self.refreshes.lease.lock().record_change(faasm_util::clock::now());
            }
        } else if is_pending {
            // The record may be in the log, whatever went wrong here.
            self.catch_up(u64::MAX).await.map_err(|_| FileError::Unavailable)?;
        }
        Ok(())
    }

    /// Commits one batch. `in_doubt` is the id of the record whose outcome is indeterminate.
    async fn commit_batch(&self, id: u64, batch: Vec<QueuedChanges>, in_doubt: &mut Option<u64>) {
        debug_assert!(
            self.state.lock().pending.keys().all(|pending| Some(*pending) == *in_doubt),
            "only the record that is in doubt stays pending between batches"
        );
        let is_metered = batch.iter().any(QueuedChanges::is_metered);
        let (mut changes, mut inline_data, mut sent) = (Vec::new(), Vec::new(), Vec::new());
        for mut queued in batch {
            if queued.sent.receipt.as_ref().is_none_or(|receipt| receipt.file().is_some()) {
                changes.append(&mut queued.changes);
                inline_data.append(&mut queued.inline_data);
                sent.push(queued.sent);
            }
        }
        self.state.lock().pending.insert(id, sent);
        let record = |id, changes| TreeRecord::Changes { id, now: now_ns(), changes };
        let mut result = match *in_doubt {
            Some(earlier) => {
                self.send_until_applied(earlier, record(earlier, vec![]).encode(&[]), false).await
            }
            None => Ok(()),
        };
        if result.is_ok() {
            let encoded = record(id, changes).encode(&inline_data);
            result = self.send_until_applied(id, encoded, is_metered).await;
            *in_doubt = (result == Err(FileError::Unavailable)).then_some(id);
        }
        if let Err(error) = result {
            let pending = &mut self.state.lock().pending;
            pending.get_mut(&id).into_iter().flatten().for_each(|part| part.complete(Err(error)));
            pending.retain(|id, _| Some(*id) == *in_doubt);
        }
    }
}

/// The commit task. Changes that are queued while a record is in flight share the next record.
pub(crate) async fn run_committer(
    mount: Weak<TreeMount>,
    mut queue: mpsc::Receiver<QueuedChanges>,
) {
    let (sender, mut sequence) = (rand::random(), 0_u32);
    let (mut carried_over, mut in_doubt) = (None, None);
    while let Some(first) = match carried_over.take() {
        Some(carried_over) => Some(carried_over),
        None => queue.recv().await,
    } {
        let Some(mount) = mount.upgrade() else { return };
        let (mut size, mut batch) = (first.bytes(), vec![first]);
        while let Ok(next) = queue.try_recv() {
            size += next.bytes();
            if size > MAX_BATCH_SIZE {
                carried_over = Some(next);
                break;
            }
            batch.push(next);
        }
        // A removal must not share a record with a write that the quota rejects. Reordering is
        // safe, because each caller waits for its result before it makes a dependent change.
        let (metered, unmetered): (Vec<_>, Vec<_>) =
            batch.into_iter().partition(QueuedChanges::is_metered);
        for batch in [metered, unmetered].into_iter().filter(|batch| !batch.is_empty()) {
            sequence += 1;
            mount.commit_batch(record_id(sender, sequence), batch, &mut in_doubt).await;
        }
        mount.compact_if_large().await;
    }
}
