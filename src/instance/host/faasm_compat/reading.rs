//! Access to a function's files for the Faasm imports, which name a file instead of opening it.

use std::sync::Arc;

use bytes::Bytes;
use faasm_files::change::Inode;
use faasm_files::{CachedFile, FileError, FileKind, TreeMount};
use faasm_types::errno::{CallError, Errno};

use crate::Guest;
use crate::files::{FileNamespace, InodeRef};
use crate::host::wasi::WasiFailure;
use crate::host::wasi::files::{mounted_namespace, wait_io};
use crate::termination::abort_call;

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

enum FileContent {
    Tree(Arc<TreeMount>, Arc<CachedFile>),
    Layer(Bytes),
}

/// Reads a regular file from start to end.
pub struct WholeFileReader {
    content: FileContent,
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
        let content = FileContent::Tree(mount.clone(), mount.open_file(inode)?);
        Ok(Self { content, len, offset: 0 })
    }

    /// Like [`open`](Self::open), for a file that may be in a layer.
    pub fn open_in(namespace: &FileNamespace, inode: InodeRef) -> Result<Self, FileError> {
        let Some(content) = namespace.layer_content(inode) else {
            let (mount, inode) = namespace.locate(inode)?;
            return Self::open(mount, inode);
        };
        let len = u32::try_from(content.len()).map_err(|_| FileError::TooLarge)?;
        Ok(Self { content: FileContent::Layer(content.clone()), len, offset: 0 })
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
            faasm_util::coop::yield_now().await;
        }
        let mut chunk = vec![0; count as usize];
        match &self.content {
            FileContent::Tree(mount, file) => {
                let read = mount.read_file(file, offset.into(), &mut chunk);
                if wait_io(caller, read).await? < count as usize {
                    return Err(FileError::Unavailable);
                }
            }
            FileContent::Layer(bytes) => {
                chunk.copy_from_slice(&bytes[offset as usize..][..count as usize]);
            }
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
        FileError::Damaged | FileError::Irreparable => Errno::Io,
        FileError::TooLarge => Errno::TooBig,
        FileError::LockLost => Errno::LockLost,
        FileError::Unavailable => Errno::Unavailable,
        _ => Errno::Inval,
    };
    let detail = format!("__faasm_{import} failed for {subject}: {error}");
    abort_call(CallError::new(code, detail))
}
