//! Deletes spill files in the background. One thread does so, because a task for each of thousands
//! of files would occupy the whole blocking pool.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use faasm_util::budget::ByteShare;
use parking_lot::Mutex;
use tokio::runtime::Handle;

type DroppedFile = (PathBuf, Arc<ByteShare>);

/// The files that await deletion. They keep their share of `calls.spill_bytes`, which bounds them.
#[derive(Debug, Default)]
pub struct DeletionQueue {
    /// `Some` while a task is deleting files.
    pending: Mutex<Option<Vec<DroppedFile>>>,
}

impl DeletionQueue {
    pub fn push(self: &Arc<Self>, file: DroppedFile, runtime: &Handle) {
        match &mut *self.pending.lock() {
            Some(files) => return files.push(file),
            idle => *idle = Some(vec![file]),
        }
        let queue = self.clone();
        runtime.spawn_blocking(move || {
            while let Some((path, _share)) = queue.pop() {
                if let Err(error) = std::fs::remove_file(&path)
                    && error.kind() != io::ErrorKind::NotFound
                {
                    tracing::warn!(path = %path.display(), %error, "failed to delete a spill file");
                }
            }
        });
    }

    fn pop(&self) -> Option<DroppedFile> {
        let mut pending = self.pending.lock();
        pending.take_if(|files| files.is_empty());
        pending.as_mut()?.pop()
    }
}
