//! The cells through which the ranks of a single-node communicator exchange small payloads.
//!
//! Each rank has a circular buffer of cells that only it writes, and publishes one cell for each
//! collective. A small payload shares a cache line with its sequence number, so reading it takes
//! one transfer between cores and no lock. Publishing a cell also acknowledges all earlier
//! collectives, which lets the other ranks reuse their cells.
//!
//! No wake-up is lost: a rank sets `has_sleepers` and then checks the cells, and a publisher writes
//! its cell and then checks the flag, each behind a fence.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering, fence};
use std::sync::{Arc, Weak};
use std::task::Waker;

use parking_lot::Mutex;

use super::CachePadded;
use crate::group::ProcessGroup;
use crate::handoff;

/// The largest payload of a cell, in bytes.
pub const MAX_CELL_BYTES: usize = 1 << 10;
/// Bounds how many collectives a rank can be ahead of the slowest one.
const CELLS_PER_RANK: usize = 16;
/// The most communicators of a job that have cells at once. Each takes 18 KiB for each rank.
const MAX_TABLES: usize = 256;
/// The length of a cell that has no payload, not even an empty one.
const NO_PAYLOAD: usize = usize::MAX;

/// Holds a payload on its way to or from a cell.
pub type CellBuffer = [u8; MAX_CELL_BYTES];

/// One rank's payload in one collective.
#[derive(Debug)]
#[repr(C, align(128))]
pub struct PayloadCell {
    /// The number of the collective, starting at 1. Written last, to publish the cell.
    sequence: AtomicU64,
    len: AtomicUsize,
    words: [AtomicU64; MAX_CELL_BYTES / 8],
}

impl PayloadCell {
    fn new() -> Self {
        let words = [const { AtomicU64::new(0) }; MAX_CELL_BYTES / 8];
        Self { sequence: AtomicU64::new(0), len: AtomicUsize::new(0), words }
    }

    /// Returns the payload's length in bytes, or `None` if the rank published no payload.
    pub fn payload_len(&self) -> Option<usize> {
        Some(self.len.load(Ordering::Relaxed)).filter(|len| *len != NO_PAYLOAD)
    }

    /// Copies a range of the payload to the same range of `buffer`, and returns it.
    pub fn read<'b>(&self, range: Range<usize>, buffer: &'b mut CellBuffer) -> &'b mut [u8] {
        let words = range.start / 8..range.end.div_ceil(8);
        let chunks = &mut buffer.as_chunks_mut::<8>().0[words.clone()];
        for (bytes, word) in chunks.iter_mut().zip(&self.words[words]) {
            *bytes = word.load(Ordering::Relaxed).to_le_bytes();
        }
        &mut buffer[range]
    }

    fn write(&self, sequence: u64, payload: Option<&[u8]>) {
        let (whole, rest) = payload.unwrap_or(&[]).as_chunks::<8>();
        if !rest.is_empty() {
            let word = rest.iter().rfold(0, |word: u64, byte| word << 8 | u64::from(*byte));
            self.words[whole.len()].store(word, Ordering::Relaxed);
        }
        // Write the cache line that the readers poll last, so that it changes owner only once.
        for (word, bytes) in self.words.iter().zip(whole).rev() {
            word.store(u64::from_le_bytes(*bytes), Ordering::Relaxed);
        }
        self.len.store(payload.map_or(NO_PAYLOAD, <[u8]>::len), Ordering::Relaxed);
        self.sequence.store(sequence, Ordering::Release);
    }
}

/// A wait for ranks to publish their cells of one collective.
#[derive(Debug, Clone)]
pub struct CellWait {
    pub sequence: u64,
    /// Shrinks from the front as ranks are seen to have published.
    ranks: Range<u32>,
}

#[derive(Debug)]
struct SleepingRank {
    rank: u32,
    wait: CellWait,
    waker: Waker,
}

/// The cells of all ranks of a communicator.
#[derive(Debug)]
struct CellTable {
    group: ProcessGroup,
    cells: Box<[PayloadCell]>,
    has_sleepers: CachePadded<AtomicBool>,
    sleepers: CachePadded<Mutex<Vec<SleepingRank>>>,
}

impl CellTable {
    fn new(group: &ProcessGroup) -> Self {
        let cells = (0..group.members().len() * CELLS_PER_RANK).map(|_| PayloadCell::new());
        Self {
            group: group.clone(),
            cells: cells.collect(),
            has_sleepers: CachePadded::default(),
            sleepers: CachePadded::default(),
        }
    }

    fn cell(&self, rank: u32, sequence: u64) -> &PayloadCell {
        &self.cells[rank as usize * CELLS_PER_RANK + (sequence % CELLS_PER_RANK as u64) as usize]
    }

    fn has_published(&self, rank: u32, sequence: u64) -> bool {
        self.cell(rank, sequence).sequence.load(Ordering::Acquire) >= sequence
    }

    fn is_met(&self, wait: &mut CellWait) -> bool {
        while !wait.ranks.is_empty() && self.has_published(wait.ranks.start, wait.sequence) {
            wait.ranks.start += 1;
        }
        wait.ranks.is_empty()
    }

    fn wake_if(&self, mut should_wake: impl FnMut(&mut CellWait) -> bool) {
        let mut sleepers = self.sleepers.0.lock();
        for sleeper in sleepers.extract_if(.., |sleeper| should_wake(&mut sleeper.wait)) {
            handoff::wake(sleeper.waker);
        }
        if sleepers.is_empty() {
            self.has_sleepers.0.store(false, Ordering::Relaxed);
        }
    }
}

/// One rank's handle to the cells of a communicator. A rank runs one blocking collective at a time
/// on a communicator, so the counters need no atomic updates.
#[derive(Debug)]
pub struct RankCells {
    table: Arc<CellTable>,
    rank: u32,
    size: u32,
    /// The sequence number of this rank's latest collective.
    started: AtomicU64,
    /// The latest collective for which all ranks are known to have published.
    published_by_all: AtomicU64,
    /// Whether this rank has published the cell of the collective that it starts next.
    has_published_early: AtomicBool,
}

impl RankCells {
    /// Starts a collective. Returns its sequence number, and whether its cell is already published.
    pub fn next_sequence(&self) -> (u64, bool) {
        let sequence = self.started.load(Ordering::Relaxed) + 1;
        self.started.store(sequence, Ordering::Relaxed);
        let has_published = self.has_published_early();
        self.has_published_early.store(false, Ordering::Relaxed);
        (sequence, has_published)
    }

    pub fn has_published_early(&self) -> bool {
        self.has_published_early.load(Ordering::Relaxed)
    }

    /// Publishes the cell of the collective that this rank starts next, unless that needs a wait.
    /// Returns its sequence number.
    pub fn publish_early(&self, payload: &[u8]) -> Option<u64> {
        let sequence = self.started.load(Ordering::Relaxed) + 1;
        if self.has_published_early() || self.capacity_wait(sequence).is_some() {
            return None;
        }
        self.has_published_early.store(true, Ordering::Relaxed);
        self.publish(sequence, Some(payload));
        Some(sequence)
    }

    /// Returns what this rank must wait for before it can publish its cell of a collective.
    pub fn capacity_wait(&self, sequence: u64) -> Option<CellWait> {
        let capacity = CELLS_PER_RANK as u64;
        if sequence < self.published_by_all.load(Ordering::Relaxed) + capacity {
            return None;
        }
        // Reclaim half of the cells at once, because checking reads a cache line of every rank.
        self.payload_wait(sequence - capacity / 2, 0..self.size)
    }

    /// Returns what this rank must wait for before it can read the cells of these ranks.
    pub fn payload_wait(&self, sequence: u64, ranks: Range<u32>) -> Option<CellWait> {
        let is_all = ranks == (0..self.size);
        let mut wait = CellWait { sequence, ranks };
        if !self.is_met(&mut wait) {
            return Some(wait);
        }
        if is_all {
            self.published_by_all.store(sequence, Ordering::Relaxed);
        }
        None
    }

    /// Publishes this rank's cell, with at most [`MAX_CELL_BYTES`] bytes, and wakes the ranks that
    /// need no other.
    pub fn publish(&self, sequence: u64, payload: Option<&[u8]>) {
        let table = &*self.table;
        table.cell(self.rank, sequence).write(sequence, payload);
        fence(Ordering::SeqCst);
        if table.has_sleepers.0.load(Ordering::Relaxed) {
            table.wake_if(|wait| table.is_met(wait));
        }
    }

    /// Returns a cell that has been published. It is valid until this rank publishes its next one.
    pub fn cell(&self, rank: u32, sequence: u64) -> &PayloadCell {
        debug_assert!(self.has_published(rank, sequence), "read a cell before it was published");
        self.table.cell(rank, sequence)
    }

    pub fn has_published(&self, rank: u32, sequence: u64) -> bool {
        self.table.has_published(rank, sequence)
    }

    pub fn is_met(&self, wait: &mut CellWait) -> bool {
        self.table.is_met(wait)
    }

    /// Registers a waker for a wait, and returns `true` instead if the wait is already over.
    pub fn register(&self, wait: &mut CellWait, waker: &Waker) -> bool {
        let mut sleepers = self.table.sleepers.0.lock();
        sleepers.retain(|sleeper| sleeper.rank != self.rank);
        self.table.has_sleepers.0.store(true, Ordering::Relaxed);
        fence(Ordering::SeqCst);
        let is_met = self.is_met(wait);
        if !is_met {
            let (wait, waker) = (wait.clone(), waker.clone());
            sleepers.push(SleepingRank { rank: self.rank, wait, waker });
        }
        is_met
    }
}

/// Identifies a communicator by its context, its first world rank and its size.
type TableKey = (u64, u32, u32);

/// The cells of all communicators of a world on this node.
#[derive(Debug, Default)]
pub struct CellRegistry(Mutex<RegisteredTables>);

#[derive(Debug, Default)]
struct RegisteredTables {
    /// Each table that some ranks have yet to attach to, and the number of those ranks. The table
    /// is `None` if the first rank found the registry at its limit.
    attaching: HashMap<TableKey, (Option<Arc<CellTable>>, u32)>,
    /// The tables in use, with their contexts.
    live: Vec<(u64, Weak<CellTable>)>,
}

impl CellRegistry {
    /// Attaches a rank to the cells of a communicator, once. Returns `None`, for all of its ranks,
    /// if too many communicators have cells.
    pub fn attach(&self, context: u64, group: &ProcessGroup, rank: u32) -> Option<RankCells> {
        let key = (context, group.world_rank(0)?, group.size());
        let mut tables = self.0.lock();
        let RegisteredTables { attaching, live } = &mut *tables;
        let (table, missing) = attaching.entry(key).or_insert_with(|| {
            live.retain(|(_, table)| table.strong_count() > 0);
            let table = (live.len() < MAX_TABLES).then(|| Arc::new(CellTable::new(group)));
            live.extend(table.iter().map(|table| (context, Arc::downgrade(table))));
            (table, group.size())
        });
        let table = table.clone();
        *missing -= 1;
        if *missing == 0 {
            attaching.remove(&key);
        }
        Some(RankCells {
            table: table?,
            rank,
            size: group.size(),
            started: AtomicU64::new(0),
            published_by_all: AtomicU64::new(0),
            has_published_early: AtomicBool::new(false),
        })
    }

    /// Returns a world rank that has published fewer cells of a communicator than another.
    pub fn find_lagging_rank(&self) -> Option<u32> {
        let tables = self.0.lock();
        tables.live.iter().filter_map(|(_, table)| table.upgrade()).find_map(|table| {
            let latest = table.cells.iter().map(|it| it.sequence.load(Ordering::Acquire)).max()?;
            let rank = (0..table.group.size()).find(|rank| !table.has_published(*rank, latest))?;
            table.group.world_rank(rank)
        })
    }

    /// Wakes all ranks that sleep in the communicators that `is_affected` selects by context and
    /// group, so that they check for failures.
    pub fn interrupt(&self, is_affected: impl Fn(u64, &ProcessGroup) -> bool) {
        let live = self.0.lock().live.clone();
        for (context, table) in live {
            if let Some(table) = table.upgrade().filter(|table| is_affected(context, &table.group))
            {
                table.wake_if(|_| true);
            }
        }
    }
}
