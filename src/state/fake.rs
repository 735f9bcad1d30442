//! An in-memory primary for all values, for tests. It serves whole chunks, keeps old versions and
//! stages pushes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use bytes::Bytes;
use faasm_files::log::TreeLog;
use faasm_types::id::{Incarnation, Name, NodeId};
use faasm_wire::consensus::SessionId;
use faasm_wire::state::shards::StateKey;
use faasm_wire::state::{
    ByteExtent, CHUNK, MAX_FRAGMENT, OpRejection, OwnerResponse, PullOp, PulledBytes, PushOp,
    ValueOp, ValueStat, ValueVersion, WriteCondition, WriteOp, WriteOutcome,
};
use parking_lot::Mutex;

use super::global::{Destination, GlobalTier, StateError, StateFuture};
use super::trees::log::{NodeSessions, StoredTreeLog};

pub struct MemoryPrimary {
    values: Mutex<BTreeMap<StateKey, (ValueVersion, Vec<u8>)>>,
    old: Mutex<Vec<(StateKey, ValueVersion, Vec<u8>)>>,
    staged: Mutex<BTreeMap<u64, Vec<(u64, Bytes)>>>,
    count: AtomicU64,
    max_chunks: AtomicU64,
    in_flight: AtomicUsize,
    max_in_flight: AtomicUsize,
    failure: Mutex<Option<StateError>>,
}

impl MemoryPrimary {
    pub fn new() -> Arc<Self> {
        Arc::new(Self {
            values: Mutex::default(),
            old: Mutex::default(),
            staged: Mutex::default(),
            count: AtomicU64::new(0),
            max_chunks: AtomicU64::new(MAX_FRAGMENT as u64 / CHUNK),
            in_flight: AtomicUsize::new(0),
            max_in_flight: AtomicUsize::new(0),
            failure: Mutex::default(),
        })
    }

    /// Limits the number of chunks in each reply.
    pub fn set_max_chunks(&self, max: u64) {
        self.max_chunks.store(max, Ordering::Relaxed);
    }

    /// The highest number of concurrent reads and writes so far.
    pub fn max_in_flight(&self) -> usize {
        self.max_in_flight.load(Ordering::Relaxed)
    }

    /// Drops all versions but the latest.
    pub fn drop_old_versions(&self) {
        self.old.lock().clear();
    }

    /// Fails every subsequent operation with this error, until it is reset to `None`.
    pub fn fail_with(&self, with: Option<StateError>) {
        *self.failure.lock() = with;
    }

    pub fn value(&self, user: &str, key: &str) -> Option<Vec<u8>> {
        let key = StateKey { user: user.into(), key: key.into() };
        self.values.lock().get(&key).map(|(_, bytes)| bytes.clone())
    }

    /// All keys.
    pub fn keys(&self) -> Vec<(StateKey, ValueStat)> {
        let values = self.values.lock();
        values.iter().map(|(key, (v, bytes))| (key.clone(), stat(*v, bytes))).collect()
    }

    async fn enter(&self) -> Result<(), StateError> {
        let now = self.in_flight.fetch_add(1, Ordering::Relaxed) + 1;
        self.max_in_flight.fetch_max(now, Ordering::Relaxed);
        tokio::task::yield_now().await;
        self.in_flight.fetch_sub(1, Ordering::Relaxed);
        self.failure.lock().clone().map_or(Ok(()), Err)
    }

    fn pull(&self, key: &StateKey, pull: &PullOp) -> Result<(OwnerResponse, Bytes), OpRejection> {
        let values = self.values.lock();
        let now = values.get(key);
        let (version, bytes) = match (pull.at, now) {
            (Some(at), now) if now.is_none_or(|(version, _)| *version != at) => {
                let old = self.old.lock();
                let found = old.iter().find(|(of, version, _)| of == key && *version == at);
                found
                    .map(|(_, version, bytes)| (*version, bytes.clone()))
                    .ok_or(OpRejection::Retry)?
            }
            (_, Some((version, bytes))) => (*version, bytes.clone()),
            (_, None) => return Err(OpRejection::Missing),
        };
        let len = bytes.len() as u64;
        let end = pull.range.end().ok_or_else(|| OpRejection::Invalid("range".into()))?;
        let (from, stop) = (pull.range.off / CHUNK, end.min(len).div_ceil(CHUNK));
        let max = stop.min(from + self.max_chunks.load(Ordering::Relaxed));
        let done = if max >= stop { end } else { max * CHUNK };
        let (off, to) = (from * CHUNK, (max * CHUNK).min(len));
        let extents = match to > off {
            true => vec![ByteExtent { off, len: to - off }],
            false => Vec::new(),
        };
        let body = Bytes::copy_from_slice(bytes.get(off as usize..to as usize).unwrap_or(&[]));
        Ok((OwnerResponse::Pulled(PulledBytes { version, len, extents, next_offset: done }), body))
    }

    fn push(
        &self,
        key: &StateKey,
        push: PushOp,
        body: &Bytes,
        seq: u64,
    ) -> Result<WriteOutcome, OpRejection> {
        let mut values = self.values.lock();
        let was = values.get(key).cloned();
        check_condition(push.condition, was.as_ref().map(|(version, _)| *version))?;
        if was.is_none() && !push.create {
            return Err(OpRejection::Missing);
        }
        let generation = was.as_ref().map_or(seq, |(version, _)| version.generation);
        let version = ValueVersion { generation, seq };
        let mut bytes = match (&was, push.replace) {
            (Some((_, bytes)), false) => bytes.clone(),
            _ => Vec::new(),
        };
        let mut parts = match push.staged {
            None => Vec::new(),
            Some(number) => self.staged.lock().remove(&number).ok_or(OpRejection::Retry)?,
        };
        let mut at = 0;
        for extent in &push.extents {
            let end = at + extent.len as usize;
            parts.push((extent.off, body.slice(at..end)));
            at = end;
        }
        for (off, part) in parts {
            let off = off as usize;
            bytes.resize(bytes.len().max(off + part.len()), 0);
            bytes[off..off + part.len()].copy_from_slice(&part);
        }
        bytes.resize(push.len.map_or(bytes.len(), |len| len as usize), 0);
        if let Some((version, bytes)) = was {
            self.old.lock().push((key.clone(), version, bytes));
        }
        let len = bytes.len() as u64;
        values.insert(key.clone(), (version, bytes));
        Ok(WriteOutcome { version, len, offset: 0, partial_chunks: Vec::new() })
    }

    fn append(&self, key: &StateKey, body: &Bytes, seq: u64) -> WriteOutcome {
        let mut values = self.values.lock();
        let first = ValueVersion { generation: seq, seq };
        let (version, bytes) = values.entry(key.clone()).or_insert((first, Vec::new()));
        version.seq = seq;
        let at = bytes.len() as u64;
        bytes.extend_from_slice(body);
        WriteOutcome {
            version: *version,
            len: bytes.len() as u64,
            offset: at,
            partial_chunks: Vec::new(),
        }
    }

    fn delete(&self, key: &StateKey, only: WriteCondition) -> Result<WriteOutcome, OpRejection> {
        let mut values = self.values.lock();
        check_condition(only, values.get(key).map(|(version, _)| *version))?;
        let (version, bytes) = values.remove(key).ok_or(OpRejection::Missing)?;
        Ok(WriteOutcome { version, len: bytes.len() as u64, offset: 0, partial_chunks: Vec::new() })
    }
}

fn stat(version: ValueVersion, bytes: &[u8]) -> ValueStat {
    ValueStat { version, len: bytes.len() as u64, appended: 0, token: 0 }
}

fn check_condition(only: WriteCondition, now: Option<ValueVersion>) -> Result<(), OpRejection> {
    let holds = match only {
        WriteCondition::Any => true,
        WriteCondition::Generation(expected) => now.is_some_and(|now| now.generation == expected),
        WriteCondition::Version(expected) => now == Some(expected),
        WriteCondition::Exists => now.is_some(),
        WriteCondition::Missing => now.is_none(),
    };
    if holds { Ok(()) } else { Err(OpRejection::Mismatch(now)) }
}

impl MemoryPrimary {
    /// The number of pushes that have staged bytes.
    pub fn staged_pushes(&self) -> usize {
        self.staged.lock().len()
    }
}

impl GlobalTier for MemoryPrimary {
    fn runtime(&self) -> tokio::runtime::Handle {
        tokio::runtime::Handle::current()
    }

    fn read(&self, to: Destination, op: ValueOp) -> StateFuture<'_, (OwnerResponse, Bytes)> {
        Box::pin(async move {
            self.enter().await?;
            match op {
                ValueOp::Stat | ValueOp::LeasedStat { .. } => {
                    match self.values.lock().get(&*to.key) {
                        Some((v, bytes)) => {
                            Ok((OwnerResponse::Stat(stat(*v, bytes)), Bytes::new()))
                        }
                        None => Err(StateError::Rejected(OpRejection::Missing)),
                    }
                }
                ValueOp::Pull(pull) => self.pull(&to.key, &pull).map_err(StateError::Rejected),
                _ => {
                    Err(StateError::Rejected(OpRejection::Invalid("unsupported operation".into())))
                }
            }
        })
    }

    fn write(
        &self,
        to: Destination,
        write: WriteOp,
        body: Bytes,
    ) -> StateFuture<'_, (u64, WriteOutcome)> {
        Box::pin(async move {
            self.enter().await?;
            assert!(body.len() <= MAX_FRAGMENT, "{} bytes in one message", body.len());
            let number = self.count.fetch_add(1, Ordering::Relaxed) + 1;
            let version = ValueVersion { generation: 0, seq: number };
            let written = match write {
                WriteOp::Stage { push, extents } => {
                    let under = if push == 0 { number } else { push };
                    let mut staged = self.staged.lock();
                    let parts = staged.entry(under).or_default();
                    parts.extend(extents.first().map(|extent| (extent.off, body)));
                    Ok(WriteOutcome { version, len: 0, offset: 0, partial_chunks: Vec::new() })
                }
                WriteOp::Unstage { push } => match self.staged.lock().remove(&push) {
                    Some(_) => {
                        Ok(WriteOutcome { version, len: 0, offset: 0, partial_chunks: Vec::new() })
                    }
                    None => Err(OpRejection::Missing),
                },
                WriteOp::Push(push) => self.push(&to.key, push, &body, number),
                WriteOp::Delete { condition: only } => self.delete(&to.key, only),
                WriteOp::Append | WriteOp::AppendUnmetered => {
                    Ok(self.append(&to.key, &body, number))
                }
                _ => Err(OpRejection::Invalid("unsupported operation".into())),
            };
            written.map(|written| (number, written)).map_err(StateError::Rejected)
        })
    }
}

/// The sessions as seen by the given node. Only the session of node 1 has expired.
pub struct FakeSessions(pub u64);

impl NodeSessions for FakeSessions {
    fn own(&self) -> Option<SessionId> {
        Some(SessionId { node: NodeId(self.0), incarnation: Incarnation(1), opened: 1 })
    }

    fn has_lease(&self) -> bool {
        true
    }

    fn is_expired(&self, session: SessionId) -> bool {
        session.node == NodeId(1)
    }
}

/// Returns the log of a user's home tree, stored in `global`.
pub fn tree_log(global: Arc<dyn GlobalTier>, user: &Name, node: u64) -> Arc<dyn TreeLog> {
    let of = (user.to_string(), "home".into());
    Arc::new(StoredTreeLog::new(global, Arc::new(FakeSessions(node)), of))
}
