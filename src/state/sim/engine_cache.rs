//! raft-engine caches the last block that a thread has read, by its position only. The simulated
//! nodes share a thread, so one could get the block of another. Reading from a log that has no
//! position in common with theirs prevents that.

use std::cell::{Cell, LazyCell};

use raft::eraftpb::Entry;
use raft_engine::{Config, Engine, LogBatch, MessageExt};
use tempfile::TempDir;

struct Entries;

impl MessageExt for Entries {
    type Entry = Entry;

    fn index(entry: &Entry) -> u64 {
        entry.index
    }
}

thread_local! {
    static IS_USED: Cell<bool> = const { Cell::new(false) };
    static OTHER_LOG: LazyCell<(Engine, TempDir)> = LazyCell::new(create_log);
}

/// Its only block is shorter than any that has a record.
fn create_log() -> (Engine, TempDir) {
    let dir = super::temporary_directory();
    let config = Config { dir: dir.path().to_string_lossy().into(), ..Config::default() };
    let engine = Engine::open(config).unwrap();
    let mut batch = LogBatch::default();
    batch.add_entries::<Entries>(1, &[Entry { index: 1, ..Entry::default() }]).unwrap();
    engine.write(&mut batch, false).unwrap();
    (engine, dir)
}

/// Records that this thread has read from a log.
pub fn mark_used() {
    IS_USED.set(true);
}

pub fn clear_if_used() {
    if IS_USED.replace(false) {
        OTHER_LOG.with(|log| log.0.get_entry::<Entries>(1, 1)).unwrap();
    }
}
