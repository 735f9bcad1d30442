//! A single replica that commits everything that it logs.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use faasm_types::id::{Incarnation, NodeId};
use faasm_util::rlimits::FileSizeLimit;
use faasm_wire::consensus::SessionId;
use faasm_wire::consensus::locks::LockProof;
use faasm_wire::state::shards::StateKey;
use faasm_wire::state::{OwnerRequest, PulledBytes, ValueStat, WriteId, WriteOutcome};

use super::*;
use crate::values::DecisionContext;

/// Prefers tmpfs, where `syncfs` does not wait for other processes' writes.
pub fn temp_dir() -> tempfile::TempDir {
    tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap()
}

pub const SHARD: ShardId = ShardId(3);

/// A write with its payload.
pub struct WriteWithPayload(pub WriteOp, pub Vec<u8>);

impl From<WriteOp> for WriteWithPayload {
    fn from(write: WriteOp) -> Self {
        Self(write, Vec::new())
    }
}

pub fn plain() -> PushOp {
    PushOp {
        staged: None,
        extents: vec![],
        len: None,
        create: true,
        replace: false,
        condition: WriteCondition::Any,
    }
}

pub fn push(parts: &[(u64, &[u8])]) -> WriteWithPayload {
    with(plain(), parts)
}

pub fn with(push: PushOp, parts: &[(u64, &[u8])]) -> WriteWithPayload {
    let (extents, bytes) = split(parts);
    WriteWithPayload(WriteOp::Push(PushOp { extents, ..push }), bytes)
}

pub fn split(parts: &[(u64, &[u8])]) -> (Vec<ByteExtent>, Vec<u8>) {
    let extent = |(off, bytes): &(u64, &[u8])| ByteExtent { off: *off, len: bytes.len() as u64 };
    (parts.iter().map(extent).collect(), parts.iter().flat_map(|part| part.1.to_vec()).collect())
}

pub fn session(opened: u64) -> SessionId {
    SessionId { node: NodeId(1), incarnation: Incarnation(1), opened }
}

pub fn key(name: &str) -> StateKey {
    StateKey { user: "u".into(), key: name.into() }
}

pub struct StoreFixture {
    pub store: ShardStore,
    pub dir: PathBuf,
    pub number: u64,
    pub acknowledged_below: u64,
    pub now: u64,
    pub quota_left: u64,
    pub file_size_limit: Option<FileSizeLimit>,
    pub epoch: u64,
    pub proof: Option<LockProof>,
}

impl StoreFixture {
    pub fn options(dir: &Path) -> StoreOptions {
        StoreOptions { reserve: 0, ..StoreOptions::new(dir.to_owned()) }
    }

    pub fn open(dir: &Path) -> Self {
        let mut node = Self::of(ShardStore::open(Self::options(dir), 0).unwrap(), dir);
        node.replay();
        node
    }

    pub fn of(store: ShardStore, dir: &Path) -> Self {
        let (number, acknowledged_below, now, quota_left) = (0, 0, 0, u64::MAX);
        Self {
            store,
            dir: dir.into(),
            number,
            acknowledged_below,
            now,
            quota_left,
            file_size_limit: None,
            epoch: 1 << 24,
            proof: None,
        }
    }

    fn replay(&mut self) {
        let opened = self.store.shard_status(SHARD).unwrap();
        if opened.damage.is_none() && !opened.blank {
            self.store.apply(SHARD, opened.last, self.now).unwrap();
        }
    }

    /// Closes the store, opens it again, and replays the log.
    pub fn restart(self) -> Self {
        let Self {
            store,
            dir,
            number,
            acknowledged_below,
            now,
            quota_left,
            epoch,
            proof,
            file_size_limit,
        } = self;
        drop(store);
        let store = ShardStore::open(Self::options(&dir), now).unwrap();
        let mut node = Self {
            store,
            dir,
            number,
            acknowledged_below,
            now,
            quota_left,
            file_size_limit,
            epoch,
            proof,
        };
        node.replay();
        node
    }

    pub fn id(&mut self) -> WriteId {
        self.number += 1;
        WriteId {
            session: session(1),
            number: self.number,
            acknowledged_below: self.acknowledged_below,
        }
    }

    pub fn last(&self) -> u64 {
        self.store.shard_status(SHARD).unwrap().last
    }

    pub fn log(&mut self, body: Bytes) -> u64 {
        let record = ShardRecord { epoch: self.epoch, seq: self.last() + 1, body };
        self.store.track_logged(SHARD, &record).unwrap();
        let seq = record.seq;
        self.store.write(&[LogWrite::Append(SHARD, vec![record])]).unwrap();
        seq
    }

    pub fn decide(&mut self, name: &str, op: ValueOp, body: &Bytes) -> OpDecision {
        let request = OwnerRequest { key: key(name), proof: self.proof, op, wait_ms: 0 };
        let (quota_left, seq) = (self.quota_left, self.last() + 1);
        let context = DecisionContext {
            epoch: self.epoch >> 24,
            seq,
            now: self.now,
            quota_left: &|_| quota_left,
            staging_left: quota_left,
            has_space: &|bytes| self.store.has_space(bytes),
            file_size_limit: self.file_size_limit,
        };
        self.store.decide(SHARD, &request, body, &context).unwrap()
    }

    pub fn execute(&mut self, name: &str, op: ValueOp, body: Vec<u8>) -> (OwnerResponse, Bytes) {
        let body = Bytes::from(body);
        loop {
            match self.decide(name, op.clone(), &body) {
                OpDecision::Respond(answer) => return (answer, Bytes::new()),
                OpDecision::Append(record) => {
                    let seq = self.log(record);
                    let all = self.store.apply(SHARD, seq, self.now).unwrap();
                    let (_, written) = all.last().unwrap().1.outcome.clone().unwrap();
                    return (OwnerResponse::Written(written), Bytes::new());
                }
                OpDecision::AppendAndRetry(record) => {
                    let seq = self.log(record);
                    self.store.apply(SHARD, seq, self.now).unwrap();
                }
                OpDecision::WaitFor(seq) => {
                    self.store.apply(SHARD, seq, self.now).unwrap();
                }
                OpDecision::Read(plan) => return self.store.read(SHARD, &plan).unwrap(),
                OpDecision::Row(answer, fragments, skip) => {
                    let bytes = self.store.read_rows(SHARD, &fragments, skip).unwrap();
                    return (OwnerResponse::Row(Box::new(answer)), bytes);
                }
            }
        }
    }

    pub fn write_as(
        &mut self,
        name: &str,
        id: WriteId,
        bulk: WriteWithPayload,
    ) -> Result<WriteOutcome, OpRejection> {
        match self.execute(name, ValueOp::Write { id, write: bulk.0 }, bulk.1).0 {
            OwnerResponse::Written(written) => Ok(written),
            OwnerResponse::Rejected(rejection) => Err(rejection),
            other => panic!("{other:?}"),
        }
    }

    pub fn write(
        &mut self,
        name: &str,
        bulk: impl Into<WriteWithPayload>,
    ) -> Result<WriteOutcome, OpRejection> {
        let id = self.id();
        let result = self.write_as(name, id, bulk.into());
        self.acknowledged_below = self.number;
        result
    }

    pub fn append(&mut self, name: &str, bytes: &[u8]) -> Result<WriteOutcome, OpRejection> {
        self.write(name, WriteWithPayload(WriteOp::Append, bytes.to_vec()))
    }

    pub fn pull(&mut self, name: &str, pull: PullOp) -> Result<(PulledBytes, Bytes), OpRejection> {
        match self.execute(name, ValueOp::Pull(pull), vec![]) {
            (OwnerResponse::Pulled(pulled), bytes) => Ok((pulled, bytes)),
            (OwnerResponse::Rejected(rejection), _) => Err(rejection),
            other => panic!("{other:?}"),
        }
    }

    pub fn read(
        &mut self,
        name: &str,
        off: u64,
        len: u64,
    ) -> Result<(PulledBytes, Bytes), OpRejection> {
        self.pull(name, range(off, len))
    }

    /// All of a small value.
    pub fn bytes(&mut self, name: &str) -> Vec<u8> {
        let (pulled, bytes) = self.read(name, 0, 1 << 40).unwrap();
        assert!(pulled.next_offset >= pulled.len, "it is not small");
        bytes.to_vec()
    }
}

pub fn range(off: u64, len: u64) -> PullOp {
    PullOp { range: ByteExtent { off, len }, since: None, extra_chunks: vec![], at: None }
}

pub fn stat(node: &mut StoreFixture, name: &str) -> Option<ValueStat> {
    match node.execute(name, ValueOp::Stat, vec![]).0 {
        OwnerResponse::Stat(stat) => Some(stat),
        _ => None,
    }
}

/// All files under a directory, sorted.
pub fn files(dir: &Path) -> Vec<PathBuf> {
    let mut all = Vec::new();
    for entry in std::fs::read_dir(dir).unwrap().flatten() {
        if entry.path().is_dir() {
            all.extend(files(&entry.path()));
        } else {
            all.push(entry.path());
        }
    }
    all.sort();
    all
}

pub fn contents(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    files(dir).into_iter().map(|path| (path.clone(), std::fs::read(path).unwrap())).collect()
}

/// Flips a bit in the index of the log's batch that has this payload.
pub fn damage_log_after(dir: &Path, payload: &[u8]) {
    let path = dir.join("log/0000000000000001.raftlog");
    let mut log = std::fs::read(&path).unwrap();
    let at = log.windows(payload.len()).position(|bytes| bytes == payload).unwrap();
    let key = b"commits";
    let distance = log[at..].windows(key.len()).position(|bytes| bytes == key).unwrap();
    log[at + distance] ^= 1;
    std::fs::write(path, log).unwrap();
}
