//! WASI preview 1. An import that needs no I/O costs no more than any other host call.
//!
//! | file | imports |
//! |---|---|
//! | `process`, `environment` | Arguments, environment, clocks, randomness and exit |
//! | `descriptors` | The descriptor table and rights |
//! | `streams`, `stdout` | Reading, writing and seeking |
//! | `endpoint` | The input and output of a call that serves HTTP |
//! | `files` | Other operations on descriptors |
//! | `paths` | Operations on paths |
//! | `poll` | Waiting for descriptors and clocks |
//! | `locks`, `held_locks` | Extension: `flock` and `fcntl` locks |
//! | `attributes` | Extension: permissions, `statvfs` and `chdir` |
//! | `pipes` | Extension: `dup` and pipes |
//! | `saved`, `saved_descriptors` | The state in a rank's checkpoint |
//! | `errors` | Error numbers |

mod attributes;
pub mod descriptors;
pub(super) mod endpoint;
pub mod environment;
mod errors;
pub(super) mod files;
mod held_locks;
mod locks;
pub(super) mod paths;
mod pipes;
pub(super) mod poll;
pub(crate) mod process;
pub mod saved;
mod saved_descriptors;
pub(super) mod stdout;
pub(super) mod streams;

use std::sync::Arc;

use bytes::Bytes;
use faasm_wire::function::FunctionSettings;
use tokio::task::JoinHandle;
use wasmtime::Linker;

use super::imports;
use crate::files::{InstanceFiles, RegularFile};
use crate::{Guest, InstanceState};
use descriptors::DescriptorTable;
pub use errors::{WasiFailure, WasiResult, errno, return_errno};
pub use held_locks::HeldLocks;
pub(crate) use pipes::PipeEnd;

/// The wasm module of these imports.
pub const MODULE: &str = "wasi_snapshot_preview1";

/// A background request for more stdin. Dropping it cancels the request.
pub struct StdinPrefetch(pub JoinHandle<Bytes>);

impl Drop for StdinPrefetch {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// The WASI state of one instance.
pub struct WasiState {
    pub table: DescriptorTable,
    pub files: InstanceFiles,
    /// A request that `poll_oneoff` started and no read has consumed yet.
    pub stdin_prefetch: Option<StdinPrefetch>,
    /// Variables set by a rank's job, as `NAME=value` strings.
    pub job_environment: Vec<String>,
    pub settings: Arc<FunctionSettings>,
    /// Buffers stdout while it is to become the call's output.
    pub captured_stdout: Option<Vec<u8>>,
    /// A streamed request body, once the function has read it as its input.
    whole_body: Option<Box<Bytes>>,
    /// A reusable buffer for copies between files and the guest.
    buffer: Vec<u8>,
    /// Closed files whose flush failed, and files that are open without a descriptor. The call
    /// fails unless they can be flushed when it completes.
    unflushed: Vec<RegularFile>,
    /// Counts the opens that were denied because the path was not uploaded with the job.
    logged_denials: usize,
    pub locks: HeldLocks,
    /// The latest results of the S3 count imports, by query. They are the sizes of the arrays that
    /// the guest passes to the corresponding list imports.
    pub s3_counts: Vec<(String, usize)>,
}

impl WasiState {
    pub fn new(
        files: InstanceFiles,
        settings: Arc<FunctionSettings>,
        job_environment: Vec<String>,
    ) -> Self {
        Self {
            table: DescriptorTable::default(),
            files,
            stdin_prefetch: None,
            job_environment,
            captured_stdout: settings.stdout_is_output.then(Vec::new),
            settings,
            whole_body: None,
            buffer: Vec::new(),
            unflushed: Vec::new(),
            logged_denials: 0,
            locks: HeldLocks::default(),
            s3_counts: Vec::new(),
        }
    }

    /// Returns the files that still need flushing when the instance terminates.
    pub fn take_unflushed(&mut self) -> Vec<RegularFile> {
        let mut unflushed = std::mem::take(&mut self.unflushed);
        unflushed.extend(self.table.files());
        unflushed.retain(|file| !file.is_clean());
        unflushed
    }

    /// Registers a file that the host has opened for the guest without a descriptor.
    pub fn flush_at_exit(&mut self, file: &RegularFile) {
        if file.writer.is_some() {
            self.unflushed.push(file.clone());
        }
    }

    /// Undoes [`Self::flush_at_exit`] when the file is closed.
    pub fn cancel_flush_at_exit(&mut self, file: &RegularFile) {
        let writer_of = |file: &RegularFile| file.writer.as_ref().map(Arc::as_ptr);
        self.unflushed.retain(|other| file.writer.is_none() || writer_of(other) != writer_of(file));
    }

    /// Drops closed files that have since been deleted, so that their storage is reclaimed.
    pub fn forget_unlinked(&mut self) {
        self.unflushed.retain(RegularFile::is_linked);
    }
}

/// Registers all of WASI preview 1, and its extensions.
pub fn add(linker: &mut Linker<InstanceState>) -> wasmtime::Result<()> {
    process::add(linker)?;
    environment::add(linker, |_| Vec::new())?;
    streams::add(linker)?;
    files::add(linker)?;
    paths::add(linker)?;
    attributes::add(linker)?;
    poll::add(linker)?;
    pipes::add(linker)?;
    locks::add(linker)?;
    add_unsupported(linker)
}

/// Registers the imports that always fail: functions have no signals and cannot accept connections.
fn add_unsupported(linker: &mut Linker<InstanceState>) -> wasmtime::Result<()> {
    imports!(linker, MODULE, |caller| {
        sync "proc_raise"(_signal: u32) -> i32 => Ok(errno::NOTSUP);
        sync "sock_accept"(fd: u32, _flags: u32, _into: u32) -> i32 =>
            Ok(match wasi_state(&mut caller).table.get(fd) {
                Ok(open) if open.socket().is_some() => errno::PERM,
                Ok(_) => errno::NOTSOCK,
                Err(_) => errno::BADF,
            });
    });
    Ok(())
}

pub fn wasi_state<'a>(caller: &'a mut Guest<'_>) -> &'a mut WasiState {
    &mut caller.data_mut().wasi
}
