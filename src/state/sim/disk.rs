//! The simulated store of one replica: a log, and a list of appended elements as its values. A
//! crash may lose unsynced writes, and rolls the values back to their checkpoint.

use std::collections::BTreeMap;

use bytes::Bytes;
use faasm_harness::{Violation, violation};
use faasm_wire::state::replicas::{LogPoint, ReplicaEpoch};
use rand::Rng;
use rand::rngs::StdRng;

use crate::replica::{OpenedLog, ReplicaDoubt, ReplicaRecord, ReplicaTrust};

/// An append, identified by its client and request number.
pub type SimAppend = (u32, u32);

/// The number of elements in one part of a diff.
const ELEMENTS_PER_PART: usize = 7;

/// The appended elements, by the record that appended them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SimValues {
    pub appended: BTreeMap<u64, SimAppend>,
}

impl SimValues {
    /// Applies a record. With `dedup`, a retried append has no effect.
    pub fn apply(&mut self, seq: u64, body: &[u8], dedup: bool) {
        let Some(op) = op(body) else { return };
        if !dedup || !self.appended.values().any(|known| *known == op) {
            self.appended.insert(seq, op);
        }
    }

    pub fn list(&self) -> Vec<SimAppend> {
        self.appended.values().copied().collect()
    }
}

/// Decodes the append in a record.
pub fn op(body: &[u8]) -> Option<SimAppend> {
    let (client, rest) = body.split_first_chunk()?;
    let (number, _) = rest.split_first_chunk()?;
    Some((u32::from_le_bytes(*client), u32::from_le_bytes(*number)))
}

/// Encodes an append, with `filler` bytes of padding.
pub fn body((client, number): SimAppend, filler: usize) -> Bytes {
    [&client.to_le_bytes()[..], &number.to_le_bytes()[..], &vec![7; filler][..]].concat().into()
}

#[derive(Debug, Clone)]
enum SimWrite {
    Append(Vec<ReplicaRecord>),
    Truncate(u64),
}

#[derive(Debug, Clone, Default)]
pub struct SimStoreState {
    pub base: LogPoint,
    pub records: Vec<ReplicaRecord>,
    pub values: SimValues,
    pub applied: LogPoint,
    pub blank: bool,
}

impl SimStoreState {
    fn write(&mut self, write: &SimWrite) {
        match write {
            SimWrite::Append(records) => self.records.extend(records.iter().cloned()),
            SimWrite::Truncate(after) => self.records.retain(|record| record.seq <= *after),
        }
    }

    pub fn last(&self) -> u64 {
        self.records.last().map_or(self.base.seq, |record| record.seq)
    }

    pub fn record(&self, seq: u64) -> Option<&ReplicaRecord> {
        let at = seq.checked_sub(self.base.seq + 1)?;
        self.records.get(at as usize).filter(|record| record.seq == seq)
    }

    fn opened(&self) -> OpenedLog {
        let mut starts: Vec<(ReplicaEpoch, u64)> = Vec::new();
        for record in &self.records {
            if starts.last().is_none_or(|(epoch, _)| *epoch != record.epoch) {
                starts.push((record.epoch, record.seq));
            }
        }
        OpenedLog {
            base: self.base,
            epoch_starts: starts,
            last: self.last(),
            applied: self.applied.seq,
            blank: self.blank,
            doubt: ReplicaDoubt::default(),
        }
    }
}

#[derive(Debug, Clone, Default)]
pub struct SimStore {
    /// The state that the process sees.
    pub live: SimStoreState,
    /// The state that survives a crash.
    pub durable: SimStoreState,
    /// Always durable.
    pub doubt: ReplicaDoubt,
    writes: Vec<(u64, SimWrite)>,
    import: Option<(u64, LogPoint)>,
    /// The last record that was applied before a crash.
    replay_through: u64,
}

impl SimStore {
    pub fn opened(&self) -> OpenedLog {
        OpenedLog { doubt: self.doubt.clone(), ..self.live.opened() }
    }

    fn write(&mut self, op: u64, write: SimWrite) {
        self.live.write(&write);
        self.writes.push((op, write));
    }

    pub fn append(&mut self, op: u64, records: Vec<ReplicaRecord>) -> Result<(), Violation> {
        let point = |record: &ReplicaRecord| LogPoint { epoch: record.epoch, seq: record.seq };
        let mut last = self.live.records.last().map_or(self.live.base, point);
        for next in records.iter().map(point) {
            if next.seq != last.seq + 1 || next.epoch < last.epoch {
                return Err(violation!("{next:?} was appended after {last:?}"));
            }
            last = next;
        }
        self.write(op, SimWrite::Append(records));
        Ok(())
    }

    pub fn truncate(&mut self, op: u64, after: u64) {
        self.write(op, SimWrite::Truncate(after));
    }

    /// Makes all writes up to operation `op` durable.
    pub fn sync(&mut self, op: u64) {
        let done = self.writes.iter().take_while(|(number, _)| *number <= op).count();
        for (_, write) in self.writes.drain(..done) {
            self.durable.write(&write);
        }
    }

    /// Applies records to the values, and returns them.
    pub fn apply(&mut self, through: u64, dedup: bool) -> Result<Vec<ReplicaRecord>, Violation> {
        let mut records = Vec::new();
        for seq in self.live.applied.seq + 1..=through {
            let record = self.live.record(seq).cloned();
            let record = record.ok_or_else(|| violation!("cannot apply missing record {seq}"))?;
            self.live.values.apply(seq, &record.body, dedup);
            self.live.applied = LogPoint { epoch: record.epoch, seq };
            records.push(record);
        }
        Ok(records)
    }

    /// Makes the current values durable.
    pub fn checkpoint(&mut self) {
        if !self.live.blank {
            self.durable.values = self.live.values.clone();
            self.durable.applied = self.live.applied;
        }
    }

    /// Removes the log up to `through`, as far as the checkpoint allows. Returns the new base.
    pub fn compact(&mut self, through: u64) -> u64 {
        let through = through.min(self.durable.applied.seq);
        for state in [&mut self.live, &mut self.durable] {
            if let Some(record) = state.record(through) {
                state.base = LogPoint { epoch: record.epoch, seq: through };
                state.records.retain(|record| record.seq > through);
            }
        }
        self.live.base.seq.min(self.durable.base.seq)
    }

    pub fn read(&self, from: u64, bytes: usize) -> Vec<ReplicaRecord> {
        let mut left = bytes;
        let mut records = Vec::new();
        while let Some(record) = self.live.record(from + records.len() as u64) {
            if !records.is_empty() && record.body.len() > left {
                break;
            }
            left = left.saturating_sub(record.body.len());
            records.push(record.clone());
        }
        records
    }

    /// Whether records that were applied before a crash have yet to be applied again.
    pub fn awaits_replay(&self) -> bool {
        self.live.applied.seq < self.replay_through.min(self.live.last())
    }

    /// Builds one part of a diff: the elements after the requested one.
    pub fn export(&self, request: &[u8]) -> Bytes {
        let after = request.first_chunk().map_or(0, |bytes| u64::from_le_bytes(*bytes));
        let mut part = Vec::new();
        for (seq, op) in self.live.values.appended.range(after + 1..).take(ELEMENTS_PER_PART) {
            part.extend_from_slice(&seq.to_le_bytes());
            part.extend_from_slice(&body(*op, 0));
        }
        part.into()
    }

    pub fn import_begin(&mut self, id: u64, base: LogPoint) -> Bytes {
        self.live.blank = true;
        self.durable.blank = true;
        self.live.values = SimValues::default();
        self.import = Some((id, base));
        Bytes::copy_from_slice(&0u64.to_le_bytes())
    }

    /// Imports a part. Returns the next request, or `None` when the import is complete.
    pub fn import(&mut self, id: u64, part: &[u8]) -> Option<Bytes> {
        let (_, base) = self.import.filter(|(of, _)| *of == id)?;
        let mut last = 0;
        for element in part.chunks(16) {
            let (seq, op_) = element.split_first_chunk()?;
            last = u64::from_le_bytes(*seq);
            self.live.values.appended.insert(last, op(op_)?);
        }
        if !part.is_empty() {
            return Some(Bytes::copy_from_slice(&last.to_le_bytes()));
        }
        self.import = None;
        let values = std::mem::take(&mut self.live.values);
        self.live =
            SimStoreState { base, records: Vec::new(), values, applied: base, blank: false };
        self.durable = self.live.clone();
        self.doubt.trust = ReplicaTrust::Suspect;
        self.writes.clear();
        None
    }

    pub fn is_importing(&self, id: u64) -> bool {
        self.import.is_some_and(|(of, _)| of == id)
    }

    /// Simulates a crash, which keeps a random prefix of the unsynced writes.
    pub fn crash(&mut self, rng: &mut StdRng) {
        let kept = rng.random_range(0..=self.writes.len());
        let lost = self.writes.split_off(kept);
        for (_, write) in self.writes.drain(..) {
            self.durable.write(&write);
        }
        if let Some((_, SimWrite::Append(records))) = lost.into_iter().next() {
            let torn = rng.random_range(0..=records.len());
            self.durable.write(&SimWrite::Append(records.into_iter().take(torn).collect()));
        }
        self.import = None;
        self.replay_through = self.replay_through.max(self.live.applied.seq);
        self.repair();
        self.live = self.durable.clone();
    }

    /// Restarts the log after the checkpoint if it now ends before it.
    fn repair(&mut self) {
        let state = &mut self.durable;
        if state.last() < state.applied.seq {
            state.records.clear();
            state.base = state.applied;
        }
    }

    /// Drops records from the end of the log. After a power failure, the store may not detect that.
    pub fn lose_tail(&mut self, records: usize, is_detected: bool) {
        if is_detected {
            self.doubt.trust = ReplicaTrust::Suspect;
        }
        let left = self.durable.records.len().saturating_sub(records);
        self.durable.records.truncate(left);
        self.repair();
        self.live = self.durable.clone();
    }
}
