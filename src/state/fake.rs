//! An in-memory primary for all values, for tests. It serves whole chunks, keeps old versions and
//! stages pushes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;

use super::global::{Destination, GlobalTier, StateError};
use super::tree_log::{NodeSessions, StoredTreeLog};
use crate::files::log::TreeLog;
use crate::id::{Incarnation, Name, NodeId};
use crate::wire::consensus::SessionId;
use crate::wire::shards::StateKey;
use crate::wire::state::{
    ByteExtent, CHUNK, MAX_PIECE, OpRefusal, OwnerAnswer, PullOp, PulledBytes, PushOp, ValueOp,
    ValueStat, ValueVersion, WriteCondition, WriteOp, WriteOutcome,
};

pub struct MemoryOwner {
    values: Mutex<BTreeMap<StateKey, (ValueVersion, Vec<u8>)>>,
    old: Mutex<Vec<(StateKey, ValueVersion, Vec<u8>)>>,
    staged: Mutex<BTreeMap<u64, Vec<(u64, Bytes)>>>,
    count: AtomicU64,
    most_chunks: AtomicU64,
    under_way: AtomicUsize,
    most_under_way: AtomicUsize,
    refuse: Mutex<Option<StateError>>,
}

impl MemoryOwner {
    pub fn new() -> Arc<Self> {
        Arc::new(Self {
            values: Mutex::default(),
            old: Mutex::default(),
            staged: Mutex::default(),
            count: AtomicU64::new(0),
            most_chunks: AtomicU64::new(MAX_PIECE as u64 / CHUNK),
            under_way: AtomicUsize::new(0),
            most_under_way: AtomicUsize::new(0),
            refuse: Mutex::default(),
        })
    }

    /// Limits the number of chunks in each reply.
    pub fn most_chunks(&self, most: u64) {
        self.most_chunks.store(most, Ordering::Relaxed);
    }

    /// The highest number of concurrent reads and writes so far.
    pub fn most_under_way(&self) -> usize {
        self.most_under_way.load(Ordering::Relaxed)
    }

    /// Drops all versions but the latest.
    pub fn forget_old(&self) {
        self.old.lock().clear();
    }

    /// Fails every subsequent operation with this error, until it is reset to `None`.
    pub fn refuse(&self, with: Option<StateError>) {
        *self.refuse.lock() = with;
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
        let now = self.under_way.fetch_add(1, Ordering::Relaxed) + 1;
        self.most_under_way.fetch_max(now, Ordering::Relaxed);
        tokio::task::yield_now().await;
        self.under_way.fetch_sub(1, Ordering::Relaxed);
        self.refuse.lock().clone().map_or(Ok(()), Err)
    }

    fn pull(&self, key: &StateKey, pull: &PullOp) -> Result<(OwnerAnswer, Bytes), OpRefusal> {
        let values = self.values.lock();
        let now = values.get(key);
        let (version, bytes) = match (pull.at, now) {
            (Some(at), now) if now.is_none_or(|(version, _)| *version != at) => {
                let old = self.old.lock();
                let found = old.iter().find(|(of, version, _)| of == key && *version == at);
                found
                    .map(|(_, version, bytes)| (*version, bytes.clone()))
                    .ok_or(OpRefusal::Again)?
            }
            (_, Some((version, bytes))) => (*version, bytes.clone()),
            (_, None) => return Err(OpRefusal::Missing),
        };
        let len = bytes.len() as u64;
        let end = pull.range.end().ok_or_else(|| OpRefusal::Invalid("range".into()))?;
        let (from, stop) = (pull.range.off / CHUNK, end.min(len).div_ceil(CHUNK));
        let most = stop.min(from + self.most_chunks.load(Ordering::Relaxed));
        let done = if most >= stop { end } else { most * CHUNK };
        let (off, to) = (from * CHUNK, (most * CHUNK).min(len));
        let extents = match to > off {
            true => vec![ByteExtent { off, len: to - off }],
            false => Vec::new(),
        };
        let body = Bytes::copy_from_slice(bytes.get(off as usize..to as usize).unwrap_or(&[]));
        Ok((OwnerAnswer::Pulled(PulledBytes { version, len, extents, done }), body))
    }

    fn push(
        &self,
        key: &StateKey,
        push: PushOp,
        body: &Bytes,
        seq: u64,
    ) -> Result<WriteOutcome, OpRefusal> {
        let mut values = self.values.lock();
        let was = values.get(key).cloned();
        allowed(push.only, was.as_ref().map(|(version, _)| *version))?;
        if was.is_none() && !push.create {
            return Err(OpRefusal::Missing);
        }
        let generation = was.as_ref().map_or(seq, |(version, _)| version.generation);
        let version = ValueVersion { generation, seq };
        let mut bytes = match (&was, push.replace) {
            (Some((_, bytes)), false) => bytes.clone(),
            _ => Vec::new(),
        };
        let mut parts = match push.staged {
            None => Vec::new(),
            Some(number) => self.staged.lock().remove(&number).ok_or(OpRefusal::Again)?,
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
        Ok(WriteOutcome { version, len, at: 0, parts: Vec::new() })
    }

    fn append(&self, key: &StateKey, body: &Bytes, seq: u64) -> WriteOutcome {
        let mut values = self.values.lock();
        let first = ValueVersion { generation: seq, seq };
        let (version, bytes) = values.entry(key.clone()).or_insert((first, Vec::new()));
        version.seq = seq;
        let at = bytes.len() as u64;
        bytes.extend_from_slice(body);
        WriteOutcome { version: *version, len: bytes.len() as u64, at, parts: Vec::new() }
    }

    fn delete(&self, key: &StateKey, only: WriteCondition) -> Result<WriteOutcome, OpRefusal> {
        let mut values = self.values.lock();
        allowed(only, values.get(key).map(|(version, _)| *version))?;
        let (version, bytes) = values.remove(key).ok_or(OpRefusal::Missing)?;
        Ok(WriteOutcome { version, len: bytes.len() as u64, at: 0, parts: Vec::new() })
    }
}

fn stat(version: ValueVersion, bytes: &[u8]) -> ValueStat {
    ValueStat { version, len: bytes.len() as u64, appended: 0, token: 0 }
}

fn allowed(only: WriteCondition, now: Option<ValueVersion>) -> Result<(), OpRefusal> {
    let holds = match only {
        WriteCondition::Any => true,
        WriteCondition::Generation(wanted) => now.is_some_and(|now| now.generation == wanted),
        WriteCondition::Version(wanted) => now == Some(wanted),
        WriteCondition::Exists => now.is_some(),
        WriteCondition::Missing => now.is_none(),
    };
    if holds { Ok(()) } else { Err(OpRefusal::Mismatch(now)) }
}

impl MemoryOwner {
    /// The number of pushes that have staged bytes.
    pub fn pushes(&self) -> usize {
        self.staged.lock().len()
    }
}

impl GlobalTier for MemoryOwner {
    fn runtime(&self) -> tokio::runtime::Handle {
        tokio::runtime::Handle::current()
    }

    fn read(
        &self,
        to: Destination,
        op: ValueOp,
    ) -> BoxFuture<'_, Result<(OwnerAnswer, Bytes), StateError>> {
        Box::pin(async move {
            self.enter().await?;
            match op {
                ValueOp::Stat | ValueOp::Watch { .. } => match self.values.lock().get(&*to.key) {
                    Some((v, bytes)) => Ok((OwnerAnswer::Stat(stat(*v, bytes)), Bytes::new())),
                    None => Err(StateError::Refused(OpRefusal::Missing)),
                },
                ValueOp::Pull(pull) => self.pull(&to.key, &pull).map_err(StateError::Refused),
                _ => Err(StateError::Refused(OpRefusal::Invalid("unsupported operation".into()))),
            }
        })
    }

    fn write(
        &self,
        to: Destination,
        write: WriteOp,
        body: Bytes,
    ) -> BoxFuture<'_, Result<(u64, WriteOutcome), StateError>> {
        Box::pin(async move {
            self.enter().await?;
            assert!(body.len() <= MAX_PIECE, "{} bytes in one message", body.len());
            let number = self.count.fetch_add(1, Ordering::Relaxed) + 1;
            let version = ValueVersion { generation: 0, seq: number };
            let written = match write {
                WriteOp::Stage { push, extents } => {
                    let under = if push == 0 { number } else { push };
                    let mut staged = self.staged.lock();
                    let parts = staged.entry(under).or_default();
                    parts.extend(extents.first().map(|extent| (extent.off, body)));
                    Ok(WriteOutcome { version, len: 0, at: 0, parts: Vec::new() })
                }
                WriteOp::Unstage { push } => match self.staged.lock().remove(&push) {
                    Some(_) => Ok(WriteOutcome { version, len: 0, at: 0, parts: Vec::new() }),
                    None => Err(OpRefusal::Missing),
                },
                WriteOp::Push(push) => self.push(&to.key, push, &body, number),
                WriteOp::Delete { only } => self.delete(&to.key, only),
                WriteOp::Append | WriteOp::AppendUnmetered => {
                    Ok(self.append(&to.key, &body, number))
                }
                _ => Err(OpRefusal::Invalid("unsupported operation".into())),
            };
            written.map(|written| (number, written)).map_err(StateError::Refused)
        })
    }
}

/// The sessions as seen by the given node. Only the session of node 1 has expired.
pub struct FakeSessions(pub u64);

impl NodeSessions for FakeSessions {
    fn own(&self) -> Option<SessionId> {
        Some(SessionId { node: NodeId(self.0), incarnation: Incarnation(1), opened: 1 })
    }

    fn is_over(&self, session: SessionId) -> bool {
        session.node == NodeId(1)
    }
}

/// Returns the log of a user's home tree, stored in `global`.
pub fn tree_log(owner: Arc<dyn GlobalTier>, user: &Name, node: u64) -> Arc<dyn TreeLog> {
    let of = (user.to_string(), "home".into());
    Arc::new(StoredTreeLog::new(owner, Arc::new(FakeSessions(node)), of))
}
