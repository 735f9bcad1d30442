//! The payloads of durable calls in a replica that is being replaced.
//!
//! A rebuild reuses or overwrites the files of values one chunk at a time, but writes all payloads
//! anew. The old ones stay until it is complete, because those of its source may be damaged.

use std::io;

use faasm_types::id::CallId;
use xxhash_rust::xxh3::xxh3_64;

use super::checkpoint_file;
use super::disk::{DiskPath, OpenMode, if_found, is_medium_error};
use super::error::io_fault;
use super::files::{file_name, read_at};
use super::shard::StoredShard;
use crate::values::{ApplyFault, FileId, RowFragment, ShardValues};

/// The directory for the old payloads of the replica in `dir`. It has the layout of a replica.
pub fn directory(dir: &DiskPath) -> DiskPath {
    dir.join("old-rows")
}

/// Moves the payloads of an intact replica to their [`directory`]. The replica must then be reset.
pub fn set_aside(replica: &mut StoredShard) -> Result<(), ApplyFault> {
    if replica.values.rows.count() == 0 {
        return Ok(());
    }
    replica.files.flush()?;
    let mut old = ShardValues::default();
    old.rows = std::mem::take(&mut replica.values.rows);
    let files: Vec<FileId> = old.rows.files().into_iter().map(FileId::Rows).collect();
    let dir = directory(replica.files.dir());
    let mut move_files = || {
        dir.remove_tree()?;
        dir.ensure_dir()?;
        checkpoint_file::write(&dir, (1, 0), &mut old, true)?;
        for path in replica.files.close(&files) {
            if_found(path.rename(&dir.join(path.name())))?;
        }
        Ok(())
    };
    move_files().map_err(|error| io_fault("failed to keep the payloads of durable calls", &error))
}

/// Looks for a fragment in the checkpoints of a replica that is not loaded.
pub fn find(dir: &DiskPath, call: CallId, hash: u64) -> io::Result<Option<Vec<u8>>> {
    for number in if_found(checkpoint_file::numbers(dir))?.unwrap_or_default() {
        for path in checkpoint_file::paths(dir, number) {
            let Some(bytes) = if_found(path.read())? else { continue };
            let rows = checkpoint_file::salvage(dir, number, &bytes).values.rows;
            let fragment = rows.get(call).and_then(|it| it.fragments().find(|it| it.hash == hash));
            if let Some(fragment) = fragment {
                return read_if_intact(dir, fragment);
            }
        }
    }
    Ok(None)
}

fn read_if_intact(dir: &DiskPath, fragment: &RowFragment) -> io::Result<Option<Vec<u8>>> {
    let file = if_found(dir.join(file_name(FileId::Rows(fragment.file))).open(OpenMode::Read))?;
    let mut bytes = vec![0; fragment.len as usize];
    match read_at(file.as_deref(), fragment.off, &mut bytes) {
        Err(error) if is_medium_error(&error) => Ok(None),
        read => read.map(|()| (xxh3_64(&bytes) == fragment.hash).then_some(bytes)),
    }
}
