//! Stores file trees in the state. Each log is a value to which records are appended, each piece of
//! file data is a value, and the value `newest` points to the current log. Their keys start with a
//! character that user keys cannot contain.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use faasm_consensus::Consensus;
use faasm_files::FileError;
use faasm_files::change::PieceId;
use faasm_files::log::{LeasedLogLength, StorageFuture, TreeLog, TreePinChange};
use faasm_wire::consensus::SessionId;
use faasm_wire::state::{
    ByteExtent, MAX_FRAGMENT, OpRejection, ValueVersion, WriteCondition, WriteOp,
};
use parking_lot::Mutex;

use super::pins::StoredTreePins;
use super::values::{HOME, TreeValue, TreeValues};
use crate::global::{GlobalTier, StateError};
use crate::stream::{GlobalValue, ValueCommit, ValueWriter};

/// How long a compacted log is kept, so that other nodes can read its end and keep their caches.
const LOG_RETENTION: Duration = Duration::from_secs(10);
/// How long an unused piece is kept: longer than a read lease, so that a reader that misses the
/// piece finds the reason when it refreshes.
const PIECE_RETENTION: Duration = Duration::from_secs(1);
/// Values that remain after all attempts are left to the sweep.
const DELETE_RETRY_DELAY: Duration = Duration::from_secs(10);
const DELETE_ATTEMPTS: u32 = 30;
/// The number of logs whose generation is remembered: the current one and those before it.
const MAX_KNOWN_LOGS: usize = 4;

/// This node's view of the sessions in the cluster.
pub trait NodeSessions: Send + Sync + 'static {
    /// This node's session, whose lease may have lapsed.
    fn own(&self) -> Option<SessionId>;
    fn has_lease(&self) -> bool;
    fn is_expired(&self, session: SessionId) -> bool;
}

impl NodeSessions for Consensus {
    fn own(&self) -> Option<SessionId> {
        self.own_session()
    }

    fn has_lease(&self) -> bool {
        self.session_is_live()
    }

    fn is_expired(&self, session: SessionId) -> bool {
        self.has_session_ended(session.node, session.opened)
    }
}

/// The log of one file tree.
pub struct StoredTreeLog {
    values: TreeValues,
    sessions: Arc<dyn NodeSessions>,
    pins: Arc<StoredTreePins>,
    /// The generations of the logs that [`is_genuine`](Self::is_genuine) has accepted.
    genuine: Mutex<BTreeMap<u64, u64>>,
}

impl StoredTreeLog {
    /// The name of the tree must not contain a slash or a NUL.
    pub fn new(
        global: Arc<dyn GlobalTier>,
        sessions: Arc<dyn NodeSessions>,
        (user, tree): (String, String),
    ) -> Self {
        let log = Self::over(TreeValues::new(global, &user, &tree), sessions);
        // A node may have failed while it held a pin. The tree of a job is deleted as a whole.
        if tree == HOME {
            log.pins.request_collection();
        }
        log
    }

    pub(crate) fn over(values: TreeValues, sessions: Arc<dyn NodeSessions>) -> Self {
        let pins = Arc::new(StoredTreePins::new(values.clone()));
        Self { values, sessions, pins, genuine: Mutex::default() }
    }

    fn value(&self, value: TreeValue) -> GlobalValue {
        self.values.get(value)
    }

    fn log(&self, at: u64) -> GlobalValue {
        self.value(TreeValue::Log(at))
    }

    /// Whether this version of a log's value is the real log. A lagging node can recreate a log
    /// after it was deleted, but a log is deleted only once `newest` points past it.
    async fn is_genuine(&self, log: u64, version: ValueVersion) -> Result<bool, FileError> {
        {
            let mut genuine = self.genuine.lock();
            match genuine.get(&log) {
                Some(known) if *known == version.generation => return Ok(true),
                // This is not the log that was read so far, so the reader must start over.
                Some(_) => {
                    genuine.remove(&log);
                    return Ok(false);
                }
                None => {}
            }
        }
        if read_newest(&self.values).await?.0 > log {
            return Ok(false);
        }
        let mut genuine = self.genuine.lock();
        genuine.insert(log, version.generation);
        if genuine.len() > MAX_KNOWN_LOGS {
            let oldest = genuine.keys().copied().find(|other| *other != log);
            genuine.retain(|other, _| Some(*other) != oldest);
        }
        Ok(true)
    }

    /// Deletes values in the background, after a delay and once no pin keeps them.
    fn delete_later(&self, delay: Duration, mut values: Vec<TreeValue>) {
        if values.is_empty() {
            return;
        }
        let (pins, tree) = (self.pins.clone(), self.values.clone());
        self.values.global().runtime().spawn(async move {
            tokio::time::sleep(delay).await;
            for _ in 0..DELETE_ATTEMPTS {
                if spare_current_logs(&tree, &mut values).await.is_ok() {
                    values = pins.delete_or_defer(values).await;
                }
                if values.is_empty() {
                    return;
                }
                tokio::time::sleep(DELETE_RETRY_DELAY).await;
            }
            tracing::warn!(
                count = values.len(),
                "failed to delete unused file data; leaving it to the sweep"
            );
        });
    }

    pub(super) async fn write_value(
        value: GlobalValue,
        bytes: Vec<Bytes>,
        condition: WriteCondition,
    ) -> Result<(), StateError> {
        let mut writer: ValueWriter<()> = ValueWriter::new(value, 0);
        for mut part in bytes {
            while !part.is_empty() {
                let piece = part.split_to(part.len().min(MAX_FRAGMENT));
                writer.write_fragment(piece, ()).await?;
            }
        }
        writer.commit(ValueCommit { replace: true, condition }).await.map(drop)
    }
}

/// Reads the pointer to the newest log. Also returns the condition for updating it atomically.
async fn read_newest(values: &TreeValues) -> Result<(u64, WriteCondition), FileError> {
    let pointer = values.get(TreeValue::Pointer);
    match pointer.read_first(ByteExtent { off: 0, len: 8 }).await {
        Ok(found) => {
            let number = found.bytes.first_chunk::<8>().map(|bytes| u64::from_le_bytes(*bytes));
            let number = number.ok_or(FileError::Unavailable)?;
            Ok((number, WriteCondition::Version(found.version)))
        }
        Err(StateError::Rejected(OpRejection::Missing)) => Ok((0, WriteCondition::Missing)),
        Err(error) => Err(to_file_error(&error)),
    }
}

/// Drops the logs that the pointer has not passed from `unused`. If the tree was deleted with its
/// user, a new tree may be using their names.
async fn spare_current_logs(
    tree: &TreeValues,
    unused: &mut Vec<TreeValue>,
) -> Result<(), FileError> {
    if unused.iter().any(|value| matches!(value, TreeValue::Log(_))) {
        let (newest, _) = read_newest(tree).await?;
        unused.retain(|value| !matches!(value, TreeValue::Log(at) if *at >= newest));
    }
    Ok(())
}

pub(super) fn to_file_error(error: &StateError) -> FileError {
    match error {
        StateError::Rejected(OpRejection::Mismatch(_) | OpRejection::Exists) => FileError::Exists,
        StateError::Rejected(OpRejection::Missing) => FileError::NotFound,
        StateError::Rejected(OpRejection::TooBig(_)) => FileError::Quota,
        StateError::Rejected(OpRejection::NoSpace) => FileError::NoSpace,
        StateError::Rejected(OpRejection::Damaged { is_final: true, .. }) => FileError::Irreparable,
        StateError::Rejected(OpRejection::Damaged { .. }) => FileError::Damaged,
        error => {
            tracing::debug!(%error, "the storage of a file tree is unavailable");
            FileError::Unavailable
        }
    }
}

/// Joins the parts, because each one would otherwise need its own request.
fn concatenate(parts: Vec<Bytes>) -> Vec<Bytes> {
    match parts.len() {
        0 | 1 => parts,
        _ => vec![parts.concat().into()],
    }
}

impl TreeLog for StoredTreeLog {
    fn min_compaction_size(&self) -> u64 {
        // The simulation writes little, and must compact often.
        if cfg!(test) { 16 << 10 } else { 4 << 20 }
    }

    fn newest(&self) -> StorageFuture<'_, u64> {
        Box::pin(async move { read_newest(&self.values).await.map(|(log, _)| log) })
    }

    fn len(&self, log: u64) -> StorageFuture<'_, Option<u64>> {
        Box::pin(async move {
            let found = self.log(log).stat().await.map_err(|error| to_file_error(&error))?;
            let Some(stat) = found else { return Ok(None) };
            Ok(self.is_genuine(log, stat.version).await?.then_some(stat.len))
        })
    }

    fn len_with_lease(&self, log: u64) -> StorageFuture<'_, Option<LeasedLogLength>> {
        Box::pin(async move {
            let Some(session) = self.session() else {
                return Ok(self.len(log).await?.map(|len| (len, None)));
            };
            let found =
                self.log(log).watch(session.node).await.map_err(|error| to_file_error(&error))?;
            let Some((stat, until)) = found else { return Ok(None) };
            Ok(self.is_genuine(log, stat.version).await?.then_some((stat.len, until)))
        })
    }

    fn read(&self, log: u64, off: u64, max: u64) -> StorageFuture<'_, Bytes> {
        Box::pin(async move {
            let read = self.log(log).read_first(ByteExtent { off, len: max }).await;
            let piece = read.map_err(|error| to_file_error(&error))?;
            // Only the `len` methods update the known generation, as their callers can restart.
            let is_known = self.genuine.lock().get(&log) == Some(&piece.version.generation);
            if is_known { Ok(piece.bytes) } else { Err(FileError::NotFound) }
        })
    }

    fn append(&self, log: u64, record: Bytes, is_metered: bool) -> StorageFuture<'_, Option<u64>> {
        Box::pin(async move {
            let value = self.log(log);
            let append = if is_metered { WriteOp::Append } else { WriteOp::AppendUnmetered };
            let written =
                value.write(append, record).await.map_err(|error| to_file_error(&error))?;
            // The append created the value, so the log had been deleted, unless the tree is new.
            if written.version.is_first() && (log > 0 || read_newest(&self.values).await?.0 > 0) {
                let created = WriteCondition::Generation(written.version.generation);
                if let Err(error) = value.delete(created).await {
                    tracing::debug!(%error, "failed to delete a recreated log; leaving it to the sweep");
                }
                return Ok(None);
            }
            let known = self.genuine.lock().get(&log).copied();
            Ok((known == Some(written.version.generation)).then_some(written.offset))
        })
    }

    fn create_next(&self, old: u64, new: u64, snapshot: Vec<Bytes>) -> StorageFuture<'_, bool> {
        Box::pin(async move {
            let created =
                Self::write_value(self.log(new), concatenate(snapshot), WriteCondition::Missing);
            let is_first = match created.await {
                Ok(()) => true,
                Err(StateError::Rejected(OpRejection::Mismatch(_) | OpRejection::Exists)) => false,
                Err(error) => return Err(to_file_error(&error)),
            };
            // Update the pointer before deleting the old log, or new readers could not find the
            // tree.
            loop {
                let (newest, condition) = read_newest(&self.values).await?;
                if newest > new {
                    // This node lags. It may have recreated the log or really have been the first,
                    // so the sweep decides about both its packs and the old ones.
                    self.delete_later(
                        LOG_RETENTION,
                        vec![TreeValue::Log(old), TreeValue::Log(new)],
                    );
                    return if is_first { Err(FileError::Unavailable) } else { Ok(false) };
                }
                if newest == new {
                    break;
                }
                let pointer = vec![Bytes::copy_from_slice(&new.to_le_bytes())];
                match Self::write_value(self.value(TreeValue::Pointer), pointer, condition).await {
                    Ok(()) => break,
                    // Another node has updated the pointer in the meantime.
                    Err(StateError::Rejected(OpRejection::Mismatch(_) | OpRejection::Exists)) => {}
                    Err(error) => return Err(to_file_error(&error)),
                }
            }
            self.delete_later(LOG_RETENTION, vec![TreeValue::Log(old)]);
            Ok(is_first)
        })
    }

    fn put_piece(&self, piece: PieceId, bytes: Vec<Bytes>) -> StorageFuture<'_, ()> {
        Box::pin(async move {
            let value = self.value(TreeValue::Piece(piece));
            let put = Self::write_value(value, concatenate(bytes), WriteCondition::Missing).await;
            put.map_err(|error| to_file_error(&error))
        })
    }

    fn read_piece(&self, piece: PieceId, off: u64, max: u64) -> StorageFuture<'_, Bytes> {
        Box::pin(async move {
            let read =
                self.value(TreeValue::Piece(piece)).read_first(ByteExtent { off, len: max }).await;
            read.map(|piece| piece.bytes).map_err(|error| to_file_error(&error))
        })
    }

    fn session(&self) -> Option<SessionId> {
        self.sessions.own().filter(|_| self.sessions.has_lease())
    }

    fn latest_session(&self) -> Option<SessionId> {
        self.sessions.own()
    }

    fn is_session_expired(&self, session: SessionId) -> bool {
        self.sessions.is_expired(session)
    }

    fn delete_pieces(&self, pieces: Vec<PieceId>) {
        let values = pieces.into_iter().map(TreeValue::Piece).collect();
        self.delete_later(PIECE_RETENTION, values);
    }

    fn change_pin(&self, id: u64, change: TreePinChange) -> StorageFuture<'_, ()> {
        Box::pin(async move { self.pins.change(id, change).await.map_err(|it| to_file_error(&it)) })
    }

    fn collect_unpinned(&self, elapsed: Duration) -> StorageFuture<'_, ()> {
        Box::pin(async move { self.pins.collect(elapsed).await.map_err(|it| to_file_error(&it)) })
    }

    fn may_have_pins(&self) -> bool {
        // The pin of a job never expires, and its launcher frees what it has kept.
        self.pins.needs_collection() && !self.values.shares_pieces()
    }

    fn fork_reader(&self) -> Arc<dyn TreeLog> {
        let (values, sessions) = (self.values.clone(), self.sessions.clone());
        let genuine = Mutex::new(self.genuine.lock().clone());
        Arc::new(Self { values, sessions, pins: self.pins.clone(), genuine })
    }
}

#[cfg(test)]
#[path = "fault_tests.rs"]
mod fault_tests;

#[cfg(test)]
#[path = "log_tests.rs"]
mod tests;
