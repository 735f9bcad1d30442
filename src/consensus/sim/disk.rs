//! A simulated disk that loses some of its unsynced writes in a crash.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;
use raft::eraftpb::{Entry, EntryType, HardState};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::setup::ConsensusSimSetup;
use crate::consensus::raft::log::{DiskError, DiskWrite, LoadedLog, LogPosition, RaftDisk};
use crate::id::NodeId;

#[derive(Default)]
struct SimPlatter {
    durable: SimDiskImage,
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
    birth: u64,
    dying: bool,
}

#[derive(Default, Clone)]
struct SimDiskImage {
    hard_state: HardState,
    base: LogPosition,
    entries: Vec<Entry>,
    snapshot: Option<LogPosition>,
    saved: Vec<u8>,
    witnessed: BTreeMap<NodeId, u64>,
}

/// A node's disk; it outlives the node's process.
#[derive(Clone, Default)]
pub struct SimRaftDisk(Rc<RefCell<SimPlatter>>);

impl SimRaftDisk {
    /// An empty disk. One that lies reports syncs that did not happen. A slow one syncs only when
    /// [`SimRaftDisk::sync`] is called, unless it is also eager.
    pub fn new(setup: &ConsensusSimSetup, birth: u64) -> Self {
        let slow = setup.sync.1 > 0 || setup.eager;
        let lies = setup.disks_lie;
        let eager = setup.eager.then(|| StdRng::seed_from_u64(birth));
        let platter = SimPlatter { lies, slow, eager, birth, ..SimPlatter::default() };
        Self(Rc::new(RefCell::new(platter)))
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
    pub fn behind(&self) -> Option<u64> {
        let platter = self.0.borrow();
        (platter.synced < platter.submitted).then_some(platter.submitted)
    }

    /// Completes a sync up to this mark.
    pub fn sync(&self, mark: u64) {
        self.0.borrow_mut().sync(mark);
    }

    /// Simulates a crash, which loses a random suffix of the unsynced writes.
    pub fn crash(&self, rng: &mut StdRng) {
        let mut platter = self.0.borrow_mut();
        platter.dying = false;
        let kept = rng.random_range(0..=platter.unsynced.len());
        platter.unsynced.truncate(kept);
        platter.flush();
        let entries = platter.durable.entries.clone();
        platter.history = entries.iter().map(line).collect();
    }

    /// The terms and data of the entries in this range, including compacted ones.
    pub fn history(&self, low: u64, high: u64) -> Vec<(u64, (u64, Bytes))> {
        let platter = self.0.borrow();
        platter.history.range(low..=high).map(|(index, entry)| (*index, entry.clone())).collect()
    }

    /// Loads the log, as a process does when it starts.
    pub fn load(&self) -> LoadedLog {
        let mut platter = self.0.borrow_mut();
        platter.flush();
        (platter.submitted, platter.synced) = (0, 0);
        let image = &platter.durable;
        let snapshot = image.snapshot.map(|at| (at, image.saved.clone()));
        LoadedLog {
            hard_state: image.hard_state.clone(),
            base: image.base,
            entries: image.entries.clone(),
            snapshot,
            birth: platter.birth,
            witnessed: image.witnessed.clone(),
        }
    }
}

/// The first byte of a configuration change in the history. Normal entries begin with 1.
pub const CHANGE: u8 = 0xcc;

fn line(entry: &Entry) -> (u64, (u64, Bytes)) {
    let data = match entry.get_entry_type() {
        EntryType::EntryNormal => entry.data.clone(),
        _ => [&[CHANGE], &entry.data[..]].concat().into(),
    };
    (entry.index, (entry.term, data))
}

impl SimPlatter {
    fn flush(&mut self) {
        for (_, write) in std::mem::take(&mut self.unsynced) {
            self.durable.carry_out(write);
        }
    }

    fn sync(&mut self, mark: u64) {
        let later = self.unsynced.iter().position(|(of, write)| write.syncs() && *of > mark);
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
                self.history.extend(entries.iter().map(line));
            }
            DiskWrite::Reset { .. } => self.history.clear(),
            DiskWrite::Compact { .. } | DiskWrite::Witness(_) => {}
        }
        let syncs = write.syncs();
        self.unsynced.push((mark, write));
        if self.dying {
            return Err(DiskError::Io { what: "a write".into(), why: "killed".into() });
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

impl SimDiskImage {
    fn carry_out(&mut self, write: DiskWrite) {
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
                (self.snapshot, self.saved) = (Some(snapshot), data.to_vec());
                self.hard_state = hard_state;
            }
            DiskWrite::Compact { snapshot, data, base } => {
                self.entries.retain(|entry| entry.index > base.index);
                self.base = base;
                (self.snapshot, self.saved) = (Some(snapshot), data.to_vec());
            }
            DiskWrite::Witness(births) => self.witnessed = births,
        }
    }
}

impl RaftDisk for SimRaftDisk {
    fn submit(&mut self, mark: u64, write: DiskWrite) -> Result<(), DiskError> {
        self.0.borrow_mut().write(mark, write)
    }

    fn durable(&mut self) -> Result<u64, DiskError> {
        let mut platter = self.0.borrow_mut();
        let goes_on = platter.eager.as_mut().is_some_and(|rng| rng.random_ratio(1, 3));
        if goes_on && platter.synced < platter.submitted {
            let next = platter.synced + 1;
            platter.sync(next);
        }
        Ok(platter.synced)
    }

    fn settle(&mut self) -> Result<(), DiskError> {
        let mut platter = self.0.borrow_mut();
        let all = platter.submitted;
        platter.sync(all);
        Ok(())
    }
}
