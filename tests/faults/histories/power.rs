//! Simulates a power failure of a whole cluster. SIGKILL alone loses no writes, so the unsynced
//! parts of the logs are erased afterwards.

use std::collections::BTreeMap;
use std::fs::OpenOptions;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

use crate::preload::build_library;

/// Records the writes of nodes through a preloaded library.
pub struct Power {
    notes: tempfile::TempDir,
    library: PathBuf,
}

/// What was lost.
#[derive(Debug, Default)]
pub struct Lost {
    /// The number of recorded log writes and syncs.
    pub writes: usize,
    pub syncs: usize,
    /// The number of bytes erased.
    pub bytes: u64,
}

impl Power {
    /// Builds the library.
    pub fn new() -> Self {
        let notes = tempfile::tempdir().expect("a temporary directory");
        let library = notes.path().join("power.so");
        build_library("histories/power.c", &library);
        Self { notes, library }
    }

    /// The environment variables for the nodes.
    pub fn environment(&self) -> Vec<(&'static str, PathBuf)> {
        vec![
            ("LD_PRELOAD", self.library.clone()),
            ("FAASM_POWER_DIR", self.notes.path().to_owned()),
        ]
    }

    /// Zeroes the unsynced parts of the logs under this directory. All nodes must have exited.
    pub fn fails(&self, dir: &Path) -> Lost {
        let mut files = BTreeMap::new();
        logs(dir, &mut files);
        let notes = std::fs::read_dir(self.notes.path()).expect("the directory").flatten();
        let mut notes: Vec<PathBuf> = notes.map(|entry| entry.path()).collect();
        notes.retain(|path| *path != self.library);
        notes.sort();
        let journals: Vec<Vec<u8>> =
            notes.iter().map(|path| std::fs::read(path).expect("notes")).collect();
        let mut lost = Lost::default();
        for (inode, off, len) in open_writes(&journals, &mut lost) {
            let Some(file) = files.get(&inode) else { continue };
            let file = OpenOptions::new().write(true).open(file).expect("a log");
            let there = file.metadata().expect("the size").len();
            let len = len.min(there.saturating_sub(off));
            let zeros = vec![0; usize::try_from(len).expect("small")];
            file.write_all_at(&zeros, off).expect("the write should succeed");
            lost.bytes += len;
        }
        // What is left is durable.
        notes
            .iter()
            .for_each(|path| std::fs::remove_file(path).expect("the file should be removed"));
        lost
    }
}

/// The writes that no sync of their file followed. Processes are examined in start order, because a
/// later one may sync the writes of an earlier one.
fn open_writes(journals: &[Vec<u8>], lost: &mut Lost) -> Vec<(u64, u64, u64)> {
    let mut open = Vec::new();
    for (life, notes) in journals.iter().enumerate() {
        for record in notes.chunks_exact(40) {
            let numbers: Vec<u64> = record
                .chunks_exact(8)
                .map(|bytes| u64::from_le_bytes(bytes.try_into().expect("8 bytes")))
                .collect();
            let [kind, inode, off, len, number] = numbers[..] else { continue };
            if kind == 0 {
                lost.writes += 1;
                open.push((inode, off, len, (life, number)));
            } else {
                lost.syncs += 1;
                open.retain(|(of, _, _, number)| *of != inode || *number >= (life, off));
            }
        }
    }
    open.into_iter().map(|(inode, off, len, _)| (inode, off, len)).collect()
}

/// The logs below a directory, by their inodes.
fn logs(dir: &Path, into: &mut BTreeMap<u64, PathBuf>) {
    for entry in std::fs::read_dir(dir).expect("a directory").flatten() {
        let path = entry.path();
        let Ok(data) = entry.metadata() else { continue };
        if data.is_dir() {
            logs(&path, into);
        } else if path.extension().is_some_and(|end| end == "raftlog" || end == "rewrite") {
            into.insert(data.ino(), path);
        }
    }
}

#[test]
fn only_unsynced_writes_are_lost() {
    let notes = |records: &[[u64; 5]]| -> Vec<u8> {
        records.iter().flatten().flat_map(|number| number.to_le_bytes()).collect()
    };
    let first = notes(&[[0, 7, 0, 10, 0], [0, 8, 0, 5, 1], [1, 7, 1, 0, 2], [0, 7, 10, 4, 3]]);
    let mut lost = Lost::default();
    let open = open_writes(std::slice::from_ref(&first), &mut lost);
    assert_eq!(open, [(8, 0, 5), (7, 10, 4)]);
    assert_eq!((lost.writes, lost.syncs), (3, 1));
    let second = notes(&[[0, 7, 14, 4, 0], [1, 7, 0, 0, 1]]);
    assert_eq!(open_writes(&[first, second], &mut lost), [(8, 0, 5), (7, 14, 4)]);
}
