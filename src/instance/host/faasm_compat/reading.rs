//! Access to a function's files for the Faasm imports, which name a file instead of opening it.

use std::sync::Arc;

use crate::errno::{CallError, Errno};
use crate::files::change::Inode;
use crate::files::{CachedFile, FileError, FileKind, TreeMount};
use crate::instance::Guest;
use crate::instance::files::FileNamespace;
use crate::instance::host::calls;
use crate::instance::host::wasi::WasiFailure;
use crate::instance::host::wasi::files::{mounted_namespace, wait_io};

/// The bytes that are read between yields to the worker's other tasks.
const READ_CHUNK: u32 = 512 << 10;

/// Returns the caller's namespace with all acknowledged changes. The outer error fails the call.
pub async fn current_namespace(
    caller: &mut Guest<'_>,
) -> wasmtime::Result<Result<Arc<FileNamespace>, FileError>> {
    match mounted_namespace(caller).await {
        Ok(namespace) => {
            let refreshed = wait_io(caller, namespace.refresh()).await;
            Ok(refreshed.map(|()| namespace))
        }
        Err(WasiFailure::Errno(_)) => Ok(Err(FileError::Unavailable)),
        Err(WasiFailure::Trap(error)) => Err(error),
    }
}

/// Reads a regular file from start to end.
pub struct WholeFileReader {
    mount: Arc<TreeMount>,
    file: Arc<CachedFile>,
    /// The size when the file was opened. It fits a guest's `int`.
    pub len: u32,
    offset: u32,
}

impl WholeFileReader {
    pub fn open(mount: &Arc<TreeMount>, inode: Inode) -> Result<Self, FileError> {
        let metadata = mount.metadata(inode)?;
        if metadata.kind != FileKind::File {
            return Err(FileError::IsDirectory);
        }
        let len = i32::try_from(metadata.size).map_err(|_| FileError::TooLarge)?.cast_unsigned();
        Ok(Self { mount: mount.clone(), file: mount.open_file(inode)?, len, offset: 0 })
    }

    /// Returns the next chunk with its offset, or `None` at the end. Fails if the file has been
    /// truncated since it was opened.
    pub async fn next_chunk(
        &mut self,
        caller: &mut Guest<'_>,
    ) -> Result<Option<(u32, Vec<u8>)>, FileError> {
        let (offset, count) = (self.offset, READ_CHUNK.min(self.len - self.offset));
        if count == 0 {
            return Ok(None);
        }
        if offset > 0 {
            crate::coop::yield_now().await;
        }
        let mut chunk = vec![0; count as usize];
        let read = self.mount.read_file(&self.file, offset.into(), &mut chunk);
        if wait_io(caller, read).await? < count as usize {
            return Err(FileError::Unavailable);
        }
        self.offset += count;
        Ok(Some((offset, chunk)))
    }
}

/// Returns a trap that fails the call, because `import` could not access `subject`.
pub fn abort_on_file(import: &str, subject: &str, error: FileError) -> wasmtime::Error {
    let code = match error {
        FileError::NotFound => Errno::NoEnt,
        FileError::Quota => Errno::Quota,
        FileError::NoSpace => Errno::NoMem,
        FileError::TooLarge => Errno::TooBig,
        FileError::LockLost => Errno::LockLost,
        FileError::Unavailable => Errno::Unavailable,
        _ => Errno::Inval,
    };
    let detail = format!("__faasm_{import} failed for {subject}: {error}");
    calls::abort_call(CallError::new(code, detail))
}
