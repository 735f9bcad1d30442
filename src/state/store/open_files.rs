//! The open value files of all shards, within the store's share of the node's descriptors.

use std::collections::HashMap;
use std::io;

use faasm_wire::state::shards::ShardId;
use parking_lot::Mutex;
use rustix::io::Errno;

use super::disk::DiskFile;
use crate::values::FileId;

#[derive(Debug)]
struct CachedFile {
    file: DiskFile,
    /// Whether it was used since the last [`OpenValueFiles::close_idle`].
    is_used: bool,
}

/// A cache with second-chance eviction. The caller holds the shard's lock, so no two threads open
/// the same file.
#[derive(Debug)]
pub struct OpenValueFiles {
    capacity: usize,
    files: Mutex<HashMap<(ShardId, FileId), CachedFile>>,
}

impl OpenValueFiles {
    pub fn new(capacity: usize) -> Self {
        Self { capacity: capacity.max(1), files: Mutex::default() }
    }

    pub fn get_or_open(
        &self,
        shard: ShardId,
        file: FileId,
        open: impl Fn() -> io::Result<DiskFile>,
    ) -> io::Result<DiskFile> {
        if let Some(cached) = self.files.lock().get_mut(&(shard, file)) {
            cached.is_used = true;
            return Ok(cached.file.clone());
        }
        let opened = match open() {
            Err(error) if is_out_of_descriptors(&error) => {
                self.close_where(|_, _| true);
                open()
            }
            opened => opened,
        };
        let opened = opened?;
        loop {
            let mut files = self.files.lock();
            if files.len() < self.capacity {
                files.insert((shard, file), CachedFile { file: opened.clone(), is_used: false });
                return Ok(opened);
            }
            drop(files);
            self.close_idle();
        }
    }

    pub fn close(&self, shard: ShardId, file: FileId) {
        let closed = self.files.lock().remove(&(shard, file));
        drop(closed);
    }

    pub fn close_shard(&self, shard: ShardId) {
        self.close_where(|of, _| of == shard);
    }

    /// Closes the files that were unused since the last call.
    pub fn close_idle(&self) {
        self.close_where(|_, open| !std::mem::take(&mut open.is_used));
    }

    /// Closes the files after releasing the lock, because closing a deleted file can be slow.
    fn close_where(&self, mut select: impl FnMut(ShardId, &mut CachedFile) -> bool) {
        let closed: Vec<_> =
            self.files.lock().extract_if(|(shard, _), open| select(*shard, open)).collect();
        drop(closed);
    }
}

fn is_out_of_descriptors(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::MFILE | Errno::NFILE))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn all_shards_share_the_capacity_and_a_busy_file_stays_open() {
        let cache = OpenValueFiles::new(8);
        let get = |shard, file| {
            let open = || Ok(Arc::new(tempfile::tempfile()?) as DiskFile);
            cache.get_or_open(ShardId(shard), FileId::Value(file), open).unwrap()
        };
        let busy = get(0, 0);
        for shard in 1..100 {
            assert!(Arc::ptr_eq(&get(0, 0), &busy));
            get(shard, 1);
            assert!(cache.files.lock().len() <= 8);
        }
    }
}
