//! Measures what takes the space in the data directory.

use std::collections::HashSet;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use faasm_blobs::Blobs;
use faasm_consensus::Consensus;
use faasm_monitor::DiskMeter;
use faasm_wire::monitor::DiskUsage;

use super::{BLOBS_DIR, COMPILED_DIR, RAFT_DIR, STATE_DIR};

/// The unit of `st_blocks`, in bytes.
const BLOCK_BYTES: u64 = 512;
/// Deeper than any directory that a node creates. It bounds the work if the data directory also
/// holds something else.
const MAX_DEPTH: usize = 4;

pub(super) fn meter(dir: PathBuf, blobs: Blobs, consensus: Consensus) -> DiskMeter {
    Box::new(move || measure(&dir, &blobs, &consensus))
}

/// Blocks on the disk. The blobs are taken from their index, because there may be many. The free
/// space is left to the caller.
fn measure(dir: &Path, blobs: &Blobs, consensus: &Consensus) -> DiskUsage {
    let mut usage = DiskUsage::default();
    let artifacts: HashSet<_> = consensus.artifacts().iter().map(|it| it.artifact).collect();
    for blob in blobs.list_local().blobs {
        match artifacts.contains(&blob.hash) {
            true => usage.compiled += blob.size,
            false => usage.modules += blob.size,
        }
    }
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        let total = match entry.file_name().to_str() {
            Some(BLOBS_DIR) => continue,
            Some(COMPILED_DIR) => &mut usage.compiled,
            Some(STATE_DIR) => &mut usage.state,
            Some(RAFT_DIR) => &mut usage.raft,
            _ => &mut usage.other,
        };
        *total += allocated_bytes(&entry, MAX_DEPTH);
    }
    usage
}

/// Counts as `du` does. A file that disappears meanwhile counts as empty.
fn allocated_bytes(entry: &fs::DirEntry, depth: usize) -> u64 {
    match entry.metadata() {
        Ok(metadata) if metadata.is_dir() && depth > 0 => {
            let entries = fs::read_dir(entry.path()).into_iter().flatten().flatten();
            let contents: u64 = entries.map(|entry| allocated_bytes(&entry, depth - 1)).sum();
            // The top directories are left out, so that a kind without data shows as 0.
            contents + if depth < MAX_DEPTH { metadata.blocks() * BLOCK_BYTES } else { 0 }
        }
        Ok(metadata) => metadata.blocks() * BLOCK_BYTES,
        Err(_) => 0,
    }
}
