//! A simulated disk that loses some of its unsynced writes in a crash.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;
use faasm_types::id::NodeId;
use raft::eraftpb::{Entry, EntryType, HardState};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::setup::ConsensusSimSetup;
use crate::raft::log::{DiskError, DiskWrite, LoadedLog, LogPosition, RaftDisk};

#[derive(Default)]
struct SimRaftDiskState {
    durable: SimDurableLog,
    /// The unsynced writes, with their marks.
    unsynced: Vec<(u64, DiskWrite)>,
    /// The marks up to which writes have been submitted and synced.
    submitted: u64,
    synced: u64,
    /// Whether writes are synced only by an explicit call to `sync`.
    slow: bool,
    /// If set, decides at each poll whether one more write has completed.
    eager: Option<StdRng>,
    /// The log as the process sees it, including compacted entries.
    history: BTreeMap<u64, (u64, Bytes)>,
    lies: bool,
    log_id: u64,
    dying: bool,
}

#[derive(Default, Clone)]
struct SimDurableLog {
    hard_state: HardState,
    base: LogPosition,
    entries: Vec<Entry>,
    snapshot: Option<LogPosition>,
    snapshot_data: Vec<u8>,
    witnessed: BTreeMap<NodeId, u64>,
}

/// A node's disk; it outlives the node's process.
#[derive(Clone, Default)]
pub struct SimRaftDisk(Rc<RefCell<SimRaftDiskState>>);

impl SimRaftDisk {
    /// An empty disk. One that lies reports syncs that did not happen. A slow one syncs only when
    /// [`SimRaftDisk::sync`] is called, unless it is also eager.
    pub fn new(setup: &ConsensusSimSetup, log_id: u64) -> Self {
        let slow = setup.sync.1 > 0 || setup.eager;
        let lies = setup.disks_lie;
        let eager = setup.eager.then(|| StdRng::seed_from_u64(log_id));
        let state = SimRaftDiskState { lies, slow, eager, log_id, ..SimRaftDiskState::default() };
        Self(Rc::new(RefCell::new(state)))
    }

    /// Makes the process crash during the next write.
    pub fn die_in_next_write(&self) {
        self.0.borrow_mut().dying = true;
    }

    /// Returns and clears the flag that [`SimRaftDisk::die_in_next_write`] set.
    pub fn take_dying(&self) -> bool {
        std::mem::take(&mut self.0.borrow_mut().dying)
    }

    /// The mark that the next sync must reach, if any writes are unsynced.
    pub fn pending_sync(&self) -> Option<u64> {
        let state = self.0.borrow();
        (state.synced < state.submitted).then_some(state.submitted)
    }

    /// Completes a sync up to this mark.
    pub fn sync(&self, mark: u64) {
        self.0.borrow_mut().sync(mark);
    }

    /// Simulates a crash, which loses a random suffix of the unsynced writes.
    pub fn crash(&self, rng: &mut StdRng) {
        let mut state = self.0.borrow_mut();
        state.dying = false;
        let kept = rng.random_range(0..=state.unsynced.len());
        state.unsynced.truncate(kept);
        state.flush();
        let entries = state.durable.entries.clone();
        state.history = entries.iter().map(history_entry).collect();
    }

    /// The terms and data of the entries in this range, including compacted ones.
    pub fn history(&self, low: u64, high: u64) -> Vec<(u64, (u64, Bytes))> {
        let state = self.0.borrow();
        state.history.range(low..=high).map(|(index, entry)| (*index, entry.clone())).collect()
    }

    /// Loads the log, as a process does when it starts.
    pub fn load(&self) -> LoadedLog {
        let mut state = self.0.borrow_mut();
        state.flush();
        (state.submitted, state.synced) = (0, 0);
        let durable = &state.durable;
        let snapshot = durable.snapshot.map(|at| (at, durable.snapshot_data.clone()));
        LoadedLog {
            hard_state: durable.hard_state.clone(),
            base: durable.base,
            entries: durable.entries.clone(),
            snapshot,
            log_id: state.log_id,
            witnessed: durable.witnessed.clone(),
        }
    }
}

/// The first byte of a configuration change in the history. Normal entries begin with 1.
pub const CONF_CHANGE_TAG: u8 = 0xcc;

fn history_entry(entry: &Entry) -> (u64, (u64, Bytes)) {
    let data = match entry.get_entry_type() {
        EntryType::EntryNormal => entry.data.clone(),
        _ => [&[CONF_CHANGE_TAG], &entry.data[..]].concat().into(),
    };
    (entry.index, (entry.term, data))
}

impl SimRaftDiskState {
    fn flush(&mut self) {
        for (_, write) in std::mem::take(&mut self.unsynced) {
            self.durable.apply(write);
        }
    }

    fn sync(&mut self, mark: u64) {
        let later = self.unsynced.iter().position(|(of, write)| write.needs_sync() && *of > mark);
        let later = self.unsynced.split_off(later.unwrap_or(self.unsynced.len()));
        if !self.lies {
            self.flush();
        }
        self.unsynced.extend(later);
        self.synced = self.synced.max(mark);
    }

    fn write(&mut self, mark: u64, write: DiskWrite) -> Result<(), DiskError> {
        match &write {
            DiskWrite::Append { entries, .. } => {
                if let Some(first) = entries.first() {
                    drop(self.history.split_off(&first.index));
                }
                self.history.extend(entries.iter().map(history_entry));
            }
            DiskWrite::Reset { .. } => self.history.clear(),
            DiskWrite::Compact { .. } | DiskWrite::Witness(_) | DiskWrite::Erase { .. } => {}
        }
        let syncs = write.needs_sync();
        self.unsynced.push((mark, write));
        if self.dying {
            return Err(DiskError::Io { what: "a write".into(), reason: "killed".into() });
        }
        if syncs {
            self.submitted = mark;
            if !self.slow {
                self.sync(mark);
            }
        }
        Ok(())
    }
}

impl SimDurableLog {
    fn apply(&mut self, write: DiskWrite) {
        match write {
            DiskWrite::Append { hard_state, entries, .. } => {
                if let Some(first) = entries.first() {
                    self.entries.retain(|entry| entry.index < first.index);
                }
                self.entries.extend(entries);
                self.hard_state = hard_state.unwrap_or_else(|| self.hard_state.clone());
            }
            DiskWrite::Reset { hard_state, snapshot, data } => {
                self.entries.clear();
                self.base = snapshot;
                (self.snapshot, self.snapshot_data) = (Some(snapshot), data.to_vec());
                self.hard_state = hard_state;
            }
            DiskWrite::Compact { snapshot, data, base } => {
                self.entries.retain(|entry| entry.index > base.index);
                self.base = base;
                (self.snapshot, self.snapshot_data) = (Some(snapshot), data.to_vec());
            }
            DiskWrite::Witness(log_ids) => self.witnessed = log_ids,
            DiskWrite::Erase { .. } => {}
        }
    }
}

impl RaftDisk for SimRaftDisk {
    fn submit(&mut self, mark: u64, write: DiskWrite) -> Result<(), DiskError> {
        self.0.borrow_mut().write(mark, write)
    }

    fn durable(&mut self) -> Result<u64, DiskError> {
        let mut state = self.0.borrow_mut();
        let completes_write = state.eager.as_mut().is_some_and(|rng| rng.random_ratio(1, 3));
        if completes_write && state.synced < state.submitted {
            let next = state.synced + 1;
            state.sync(next);
        }
        Ok(state.synced)
    }

    fn flush(&mut self) -> Result<(), DiskError> {
        let mut state = self.0.borrow_mut();
        let all = state.submitted;
        state.sync(all);
        Ok(())
    }
}
