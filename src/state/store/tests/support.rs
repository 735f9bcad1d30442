//! A single replica that commits everything that it logs.

use std::path::{Path, PathBuf};

use super::*;
use crate::id::{Incarnation, NodeId};
use crate::state::values::NextRecord;
use crate::wire::consensus::SessionId;
use crate::wire::locks::LockProof;
use crate::wire::shards::StateKey;
use crate::wire::state::{OwnerRequest, PulledBytes, ValueStat, WriteId, WriteOutcome};
use bytes::Bytes;

/// Prefers tmpfs, where `syncfs` does not wait for other processes' writes.
pub fn folder() -> tempfile::TempDir {
    tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap()
}

pub const SHARD: ShardId = ShardId(3);

/// A write with its payload.
pub struct BulkPush(pub WriteOp, pub Vec<u8>);

impl From<WriteOp> for BulkPush {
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
        only: WriteCondition::Any,
    }
}

pub fn push(parts: &[(u64, &[u8])]) -> BulkPush {
    with(plain(), parts)
}

pub fn with(push: PushOp, parts: &[(u64, &[u8])]) -> BulkPush {
    let (extents, bytes) = split(parts);
    BulkPush(WriteOp::Push(PushOp { extents, ..push }), bytes)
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
    pub settled: u64,
    pub now: u64,
    pub room: u64,
    pub term: u64,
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
        let (number, settled, now, room) = (0, 0, 0, u64::MAX);
        Self { store, dir: dir.into(), number, settled, now, room, term: 1 << 24, proof: None }
    }

    fn replay(&mut self) {
        let opened = self.store.opened(SHARD).unwrap();
        if opened.damage.is_none() && !opened.blank {
            self.store.apply(SHARD, opened.last, self.now).unwrap();
        }
    }

    /// Closes the store, opens it again, and replays the log.
    pub fn again(self) -> Self {
        let Self { store, dir, number, settled, now, room, term, proof } = self;
        drop(store);
        let store = ShardStore::open(Self::options(&dir), now).unwrap();
        let mut node = Self { store, dir, number, settled, now, room, term, proof };
        node.replay();
        node
    }

    pub fn id(&mut self) -> WriteId {
        self.number += 1;
        WriteId { session: session(1), number: self.number, settled: self.settled }
    }

    pub fn last(&self) -> u64 {
        self.store.opened(SHARD).unwrap().last
    }

    pub fn log(&mut self, body: Bytes) -> u64 {
        let record = ShardRecord { term: self.term, seq: self.last() + 1, body };
        self.store.note(SHARD, &record).unwrap();
        let seq = record.seq;
        self.store.write(&[LogWrite::Append(SHARD, vec![record])]).unwrap();
        seq
    }

    pub fn decide(&mut self, name: &str, op: ValueOp, body: &Bytes) -> OpDecision {
        let ask = OwnerRequest { key: key(name), proof: self.proof, op, wait_ms: 0 };
        let (room, seq) = (self.room, self.last() + 1);
        let next = NextRecord {
            epoch: self.term >> 24,
            seq,
            now: self.now,
            room: &|_| room,
            staging: room,
            space: &|bytes| self.store.has_space(bytes),
        };
        self.store.decide(SHARD, &ask, body, &next).unwrap()
    }

    pub fn ask(&mut self, name: &str, op: ValueOp, body: Vec<u8>) -> (OwnerAnswer, Bytes) {
        let body = Bytes::from(body);
        loop {
            match self.decide(name, op.clone(), &body) {
                OpDecision::Answer(answer) => return (answer, Bytes::new()),
                OpDecision::Append(record) => {
                    let seq = self.log(record);
                    let all = self.store.apply(SHARD, seq, self.now).unwrap();
                    let (_, written) = all.last().unwrap().1.written.clone().unwrap();
                    return (OwnerAnswer::Written(written), Bytes::new());
                }
                OpDecision::Fence(record) => {
                    let seq = self.log(record);
                    self.store.apply(SHARD, seq, self.now).unwrap();
                }
                OpDecision::After(seq) => {
                    self.store.apply(SHARD, seq, self.now).unwrap();
                }
                OpDecision::Read(plan) => return self.store.read(SHARD, &plan).unwrap(),
                OpDecision::Row(answer, places, skip) => {
                    let bytes = self.store.read_rows(SHARD, &places, skip).unwrap();
                    return (OwnerAnswer::Row(Box::new(answer)), bytes);
                }
            }
        }
    }

    pub fn write_as(
        &mut self,
        name: &str,
        id: WriteId,
        bulk: BulkPush,
    ) -> Result<WriteOutcome, OpRefusal> {
        match self.ask(name, ValueOp::Write { id, write: bulk.0 }, bulk.1).0 {
            OwnerAnswer::Written(written) => Ok(written),
            OwnerAnswer::Refused(refusal) => Err(refusal),
            other => panic!("{other:?}"),
        }
    }

    pub fn write(
        &mut self,
        name: &str,
        bulk: impl Into<BulkPush>,
    ) -> Result<WriteOutcome, OpRefusal> {
        let id = self.id();
        let result = self.write_as(name, id, bulk.into());
        self.settled = self.number;
        result
    }

    pub fn append(&mut self, name: &str, bytes: &[u8]) -> Result<WriteOutcome, OpRefusal> {
        self.write(name, BulkPush(WriteOp::Append, bytes.to_vec()))
    }

    pub fn pull(&mut self, name: &str, pull: PullOp) -> Result<(PulledBytes, Bytes), OpRefusal> {
        match self.ask(name, ValueOp::Pull(pull), vec![]) {
            (OwnerAnswer::Pulled(pulled), bytes) => Ok((pulled, bytes)),
            (OwnerAnswer::Refused(refusal), _) => Err(refusal),
            other => panic!("{other:?}"),
        }
    }

    pub fn read(
        &mut self,
        name: &str,
        off: u64,
        len: u64,
    ) -> Result<(PulledBytes, Bytes), OpRefusal> {
        self.pull(name, range(off, len))
    }

    /// All of a small value.
    pub fn bytes(&mut self, name: &str) -> Vec<u8> {
        let (pulled, bytes) = self.read(name, 0, 1 << 40).unwrap();
        assert!(pulled.done >= pulled.len, "it is not small");
        bytes.to_vec()
    }
}

pub fn range(off: u64, len: u64) -> PullOp {
    PullOp { range: ByteExtent { off, len }, since: None, also: vec![], at: None }
}

pub fn stat(node: &mut StoreFixture, name: &str) -> Option<ValueStat> {
    match node.ask(name, ValueOp::Stat, vec![]).0 {
        OwnerAnswer::Stat(stat) => Some(stat),
        _ => None,
    }
}
