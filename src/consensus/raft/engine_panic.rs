//! Converts the panics of raft-engine to errors.

use std::fs::File;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;

pub const ENGINE_PANICKED: &str = "the storage engine panicked; see stderr for details";
/// An engine starts one thread for its recovery, and one for its metrics.
const ENGINE_THREADS: usize = 2;

/// Calls `open`, which opens the engine in `dir` with one recovery thread.
pub fn catch_open_panic<T>(
    dir: &Path,
    open: impl FnOnce() -> raft_engine::Result<T>,
) -> raft_engine::Result<T> {
    catch_unwind(AssertUnwindSafe(open)).map_err(|_| cause_of_panic(dir))?
}

/// The engine panics on some kinds of corruption, but also if it cannot start its threads or open
/// its directory. Only a panic that has neither cause is evidence.
fn cause_of_panic(dir: &Path) -> raft_engine::Error {
    let start = |_| std::thread::Builder::new().spawn(|| {});
    let threads: io::Result<Vec<_>> = (0..ENGINE_THREADS).map(start).collect();
    let files = std::fs::read_dir(dir).and_then(|entries| {
        let paths = entries.map(|entry| Ok(entry?.path())).chain([Ok(dir.to_owned())]);
        paths.map(|path| path.and_then(File::open)).collect::<io::Result<Vec<_>>>()
    });
    match threads.and(files) {
        Ok(_) => raft_engine::Error::Corruption(ENGINE_PANICKED.into()),
        Err(error) => raft_engine::Error::Other(error.into()),
    }
}
