//! An in-memory global tier for tests of the local tier. It has one replica of each value and
//! serves one request at a time. The unit tests of `faasm-state` include this file too.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;

use bytes::Bytes;
use faasm_types::id::CallId;
use faasm_wire::consensus::locks::{LockMode, LockProof};
use faasm_wire::state::shards::StateKey;
use faasm_wire::state::{
    ByteExtent, CHUNK, MAX_FRAGMENT, OpRejection, OwnerResponse, PullOp, PulledBytes, PushOp,
    ValueOp, ValueStat, ValueVersion, WriteCondition, WriteOp, WriteOutcome, chunk_hash,
};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::global::{Destination, GlobalLocks, GlobalTier, LockError, StateError};

struct FakeValue {
    generation: u64,
    seq: u64,
    bytes: Vec<u8>,
    /// The sequence number of the last change to each chunk.
    changed: Vec<u64>,
    /// The end offset of each appended element.
    elements: Vec<usize>,
}

impl FakeValue {
    fn version(&self) -> ValueVersion {
        ValueVersion { generation: self.generation, seq: self.seq }
    }

    fn resize(&mut self, len: u64) {
        let old = self.bytes.len() as u64;
        if self.bytes.is_empty() {
            // Untouched zero pages use no memory.
            self.bytes = vec![0; len as usize];
        }
        self.bytes.resize(len as usize, 0);
        self.changed.resize(len.div_ceil(CHUNK) as usize, self.seq);
        if len < old
            && !len.is_multiple_of(CHUNK)
            && let Some(last) = self.changed.last_mut()
        {
            *last = self.seq;
        }
    }

    fn write(&mut self, extent: ByteExtent, bytes: &[u8]) {
        let (start, end) = (extent.off as usize, (extent.off + extent.len) as usize);
        self.bytes[start..end].copy_from_slice(bytes);
        for chunk in extent.off / CHUNK..(extent.off + extent.len).div_ceil(CHUNK) {
            self.changed[chunk as usize] = self.seq;
        }
    }
}

#[derive(Default)]
struct Values {
    stored: HashMap<StateKey, FakeValue>,
    staged: HashMap<u64, Vec<(ByteExtent, Bytes)>>,
    /// The highest fencing token seen for each key.
    fences: HashMap<StateKey, u64>,
    seq: u64,
    number: u64,
}

/// The global tier.
#[derive(Default)]
pub struct Memory {
    values: Mutex<Values>,
    /// The bytes pulled and pushed so far.
    pub pulled: AtomicU64,
    pub pushed: AtomicU64,
    /// The number of requests.
    pub requests: AtomicU64,
    /// The number of pulls that will be rejected as outdated.
    pub retries: AtomicU64,
    /// While set, every value appears to be missing.
    pub hidden: AtomicBool,
    /// While set, requests wait.
    pub stopped: AtomicBool,
    pub resumed: Notify,
}

impl Memory {
    pub fn new() -> Arc<Self> {
        Arc::default()
    }

    /// The current content of a value.
    pub fn bytes(&self, key: &StateKey) -> Option<Vec<u8>> {
        self.values.lock().stored.get(key).map(|stored| stored.bytes.clone())
    }

    /// Creates or replaces a value, as another node would.
    pub fn put(&self, key: &StateKey, bytes: &[u8]) {
        let mut values = self.values.lock();
        values.seq += 1;
        let seq = values.seq;
        let chunks = (bytes.len() as u64).div_ceil(CHUNK) as usize;
        let stored = values.stored.entry(key.clone()).or_insert(FakeValue {
            generation: seq,
            seq,
            bytes: Vec::new(),
            changed: Vec::new(),
            elements: Vec::new(),
        });
        stored.seq = seq;
        stored.bytes = bytes.to_vec();
        stored.changed = vec![seq; chunks];
    }

    /// Extends a value without touching its bytes.
    pub fn grow(&self, key: &StateKey, len: u64) {
        let mut values = self.values.lock();
        values.seq += 1;
        let seq = values.seq;
        if let Some(stored) = values.stored.get_mut(key) {
            stored.seq = seq;
            stored.resize(len);
        }
    }

    pub fn delete(&self, key: &StateKey) {
        self.values.lock().stored.remove(key);
    }

    /// Simulates another node acquiring the lock with this token.
    pub fn fence(&self, key: &StateKey, token: u64) {
        self.values.lock().fences.insert(key.clone(), token);
    }

    /// The bytes pulled and pushed since the previous call.
    pub fn moved(&self) -> (u64, u64) {
        (self.pulled.swap(0, Ordering::SeqCst), self.pushed.swap(0, Ordering::SeqCst))
    }

    async fn enter(&self) {
        self.requests.fetch_add(1, Ordering::SeqCst);
        loop {
            let resumed = self.resumed.notified();
            if !self.stopped.load(Ordering::SeqCst) {
                return;
            }
            resumed.await;
        }
    }

    pub fn resume(&self) {
        self.stopped.store(false, Ordering::SeqCst);
        self.resumed.notify_waiters();
    }

    fn fenced(values: &mut Values, to: &Destination) -> Result<(), OpRejection> {
        let Some(proof) = to.proof else { return Ok(()) };
        let seen = values.fences.entry((*to.key).clone()).or_default();
        if proof.token < *seen {
            return Err(OpRejection::LockLost);
        }
        *seen = proof.token;
        Ok(())
    }

    fn do_read(
        &self,
        to: &Destination,
        op: ValueOp,
    ) -> Result<(OwnerResponse, Bytes), OpRejection> {
        let mut values = self.values.lock();
        Self::fenced(&mut values, to)?;
        let hidden = self.hidden.load(Ordering::SeqCst);
        let stored = values.stored.get(&*to.key).filter(|_| !hidden).ok_or(OpRejection::Missing)?;
        match op {
            ValueOp::Stat | ValueOp::LeasedStat { .. } => Ok((
                OwnerResponse::Stat(ValueStat {
                    version: stored.version(),
                    len: stored.bytes.len() as u64,
                    appended: stored.elements.len() as u64,
                    token: 0,
                }),
                Bytes::new(),
            )),
            ValueOp::Pull(pull) => self.do_pull(stored, pull),
            ValueOp::Appended { limit: max_elements, off, .. } => {
                let count = stored.elements.len().min(max_elements as usize);
                let end = count.checked_sub(1).map_or(0, |last| stored.elements[last]);
                let start = end.min(off as usize);
                let end = end.min(start + MAX_FRAGMENT);
                let body = Bytes::copy_from_slice(&stored.bytes[start..end]);
                let extents = vec![ByteExtent { off, len: body.len() as u64 }];
                let (version, len) = (stored.version(), stored.bytes.len() as u64);
                Ok((
                    OwnerResponse::Pulled(PulledBytes {
                        version,
                        len,
                        extents,
                        next_offset: end as u64,
                    }),
                    body,
                ))
            }
            ValueOp::Write { .. } | ValueOp::Row(_) | ValueOp::ElementBounds { .. } => {
                Err(OpRejection::Invalid("no read".into()))
            }
        }
    }

    fn do_pull(
        &self,
        stored: &FakeValue,
        pull: PullOp,
    ) -> Result<(OwnerResponse, Bytes), OpRejection> {
        let too_old = pull.at.is_some_and(|at| at != stored.version());
        let retries = self.retries.load(Ordering::SeqCst);
        if too_old || (pull.at.is_some() && retries > 0) {
            self.retries.store(retries.saturating_sub(1), Ordering::SeqCst);
            return Err(OpRejection::Retry);
        }
        let len = stored.bytes.len() as u64;
        let end = pull.range.end().unwrap_or(u64::MAX).min(len);
        let (mut extents, mut body) = (Vec::<ByteExtent>::new(), Vec::new());
        let mut done = pull.range.off / CHUNK * CHUNK;
        while done < end {
            let chunk = done / CHUNK;
            let newer = pull.since.is_none_or(|since| {
                since.generation != stored.generation || stored.changed[chunk as usize] > since.seq
            });
            let named =
                pull.extra_chunks.iter().any(|(first, n)| (*first..first + n).contains(&chunk));
            let to = (done + CHUNK).min(len);
            if newer || named {
                if body.len() as u64 + (to - done) > MAX_FRAGMENT as u64 {
                    break;
                }
                body.extend_from_slice(&stored.bytes[done as usize..to as usize]);
                match extents.last_mut() {
                    Some(last) if last.off + last.len == done => last.len += to - done,
                    _ => extents.push(ByteExtent { off: done, len: to - done }),
                }
            }
            done = to;
        }
        self.pulled.fetch_add(body.len() as u64, Ordering::SeqCst);
        let done = if done >= end { done.max(pull.range.end().unwrap_or(u64::MAX)) } else { done };
        let pulled = PulledBytes { version: stored.version(), len, extents, next_offset: done };
        Ok((OwnerResponse::Pulled(pulled), body.into()))
    }

    fn do_write(
        &self,
        to: &Destination,
        write: WriteOp,
        body: Bytes,
    ) -> Result<(u64, WriteOutcome), OpRejection> {
        let mut values = self.values.lock();
        let values = &mut *values;
        Self::fenced(values, to)?;
        self.pushed.fetch_add(body.len() as u64, Ordering::SeqCst);
        values.number += 1;
        let number = values.number;
        if let WriteOp::Unstage { push } = write {
            values.staged.remove(&push).ok_or(OpRejection::Missing)?;
            return Ok((
                number,
                WriteOutcome {
                    version: ValueVersion { generation: 0, seq: 0 },
                    len: 0,
                    offset: 0,
                    partial_chunks: Vec::new(),
                },
            ));
        }
        if let WriteOp::Stage { push, extents } = write {
            let push = if push == 0 { number } else { push };
            values.staged.entry(push).or_default().extend(split_body(&extents, &body));
            let version = ValueVersion { generation: 0, seq: 0 };
            return Ok((
                number,
                WriteOutcome { version, len: 0, offset: 0, partial_chunks: Vec::new() },
            ));
        }
        values.seq += 1;
        let seq = values.seq;
        let exists = values.stored.contains_key(&*to.key);
        let fresh = || FakeValue {
            generation: seq,
            seq,
            bytes: Vec::new(),
            changed: Vec::new(),
            elements: Vec::new(),
        };
        match &write {
            WriteOp::Create { .. } if exists => return Err(OpRejection::Exists),
            WriteOp::Push(push) if !exists && !push.create => return Err(OpRejection::Missing),
            WriteOp::Delete { .. } if !exists => return Err(OpRejection::Missing),
            _ => {}
        }
        let stored = values.stored.entry((*to.key).clone()).or_insert_with(fresh);
        if let WriteOp::Push(PushOp { condition: WriteCondition::Generation(generation), .. }) =
            write
            && generation != stored.generation
        {
            return Err(OpRejection::Stale);
        }
        stored.seq = seq;
        let (mut at, mut parts) = (0, Vec::new());
        match write {
            WriteOp::Create { len } => stored.resize(len),
            WriteOp::Push(push) => {
                let mut all =
                    push.staged.and_then(|n| values.staged.remove(&n)).unwrap_or_default();
                all.extend(split_body(&push.extents, &body));
                parts = apply(stored, &push, all);
            }
            WriteOp::Append | WriteOp::AppendUnmetered => {
                at = stored.bytes.len() as u64;
                let len = at + body.len() as u64;
                stored.resize(len);
                stored.write(ByteExtent { off: at, len: body.len() as u64 }, &body);
                stored.elements.push(len as usize);
            }
            WriteOp::AppendBatch { .. } => unreachable!("only a restore appends in batches"),
            WriteOp::ClearAppended => {
                stored.resize(0);
                stored.elements.clear();
            }
            WriteOp::Delete { .. } | WriteOp::Stage { .. } | WriteOp::Unstage { .. } => {}
        }
        let written = WriteOutcome {
            version: stored.version(),
            len: stored.bytes.len() as u64,
            offset: at,
            partial_chunks: parts,
        };
        Ok((number, written))
    }
}

fn apply(stored: &mut FakeValue, push: &PushOp, all: Vec<(ByteExtent, Bytes)>) -> Vec<(u64, u128)> {
    let needs = all.iter().map(|(extent, _)| extent.off + extent.len).max().unwrap_or(0);
    if push.replace {
        stored.resize(0);
    }
    let was = stored.bytes.len() as u64;
    let min_len = if push.create { was } else { 0 };
    stored.resize(push.len.map_or(was.max(needs), |len| len.max(min_len)));
    let mut parts = Vec::new();
    for (extent, bytes) in &all {
        stored.write(*extent, bytes);
        let end = extent.off + extent.len;
        for (edge, chunk) in
            [(extent.off, extent.off / CHUNK), (end, end.saturating_sub(1) / CHUNK)]
        {
            if !edge.is_multiple_of(CHUNK) {
                parts.push(chunk);
            }
        }
    }
    parts.sort_unstable();
    parts.dedup();
    let hash = |chunk: u64| {
        let start = (chunk * CHUNK) as usize;
        let end = stored.bytes.len().min(start + CHUNK as usize);
        (chunk, chunk_hash(&stored.bytes[start..end]))
    };
    parts.into_iter().map(hash).collect()
}

fn split_body(extents: &[ByteExtent], body: &Bytes) -> Vec<(ByteExtent, Bytes)> {
    let mut at = 0;
    let piece = |extent: &ByteExtent| {
        let end = at + extent.len as usize;
        let bytes = body.slice(at..end);
        at = end;
        (*extent, bytes)
    };
    extents.iter().map(piece).collect()
}

impl GlobalTier for Memory {
    fn runtime(&self) -> tokio::runtime::Handle {
        tokio::runtime::Handle::current()
    }

    fn read(
        &self,
        to: Destination,
        op: ValueOp,
    ) -> BoxFuture<'_, Result<(OwnerResponse, Bytes), StateError>> {
        async move {
            self.enter().await;
            self.do_read(&to, op).map_err(StateError::Rejected)
        }
        .boxed()
    }

    fn write(
        &self,
        to: Destination,
        write: WriteOp,
        body: Bytes,
    ) -> BoxFuture<'_, Result<(u64, WriteOutcome), StateError>> {
        async move {
            self.enter().await;
            let deletes = matches!(write, WriteOp::Delete { .. });
            let written = self.do_write(&to, write, body).map_err(StateError::Rejected)?;
            if deletes {
                self.delete(&to.key);
            }
            Ok(written)
        }
        .boxed()
    }
}

/// Global locks that never wait: a request for a held lock fails immediately.
#[derive(Default)]
pub struct Locks {
    held: Mutex<HashMap<StateKey, (CallId, LockProof)>>,
    token: AtomicU64,
}

impl Locks {
    /// Simulates the expiry of the holder's session.
    pub fn lose(&self, key: &StateKey) {
        self.held.lock().remove(key);
    }
}

impl GlobalLocks for Locks {
    fn lock(
        &self,
        key: Arc<StateKey>,
        mode: LockMode,
        call: CallId,
        _deadline: Instant,
    ) -> BoxFuture<'_, Result<LockProof, LockError>> {
        let mut held = self.held.lock();
        let result = match held.get(&*key) {
            Some((holder, _)) if *holder == call => Err(LockError::Deadlock),
            Some(_) => Err(LockError::TimedOut),
            None => {
                let token = self.token.fetch_add(1, Ordering::SeqCst) + 1;
                let proof = LockProof { token, mode, epoch: 1 };
                held.insert((*key).clone(), (call, proof));
                Ok(proof)
            }
        };
        async move { result }.boxed()
    }

    fn unlock(
        &self,
        key: Arc<StateKey>,
        _mode: LockMode,
        call: CallId,
        _deadline: Instant,
    ) -> BoxFuture<'_, Result<(), LockError>> {
        let mut held = self.held.lock();
        let mine = held.get(&*key).is_some_and(|(holder, _)| *holder == call);
        let result = if mine { Ok(()) } else { Err(LockError::NotHeld) };
        if mine {
            held.remove(&*key);
        }
        async move { result }.boxed()
    }

    fn find_cycle(&self, _waits: BTreeMap<CallId, Vec<CallId>>) -> BoxFuture<'_, Vec<CallId>> {
        async { Vec::new() }.boxed()
    }

    fn is_held(&self, key: &StateKey, call: CallId, proof: LockProof) -> bool {
        self.held.lock().get(key).is_some_and(|held| *held == (call, proof))
    }
}
