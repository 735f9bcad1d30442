//! WASI preview 1. No call that needs no I/O costs more than a host call.
//!
//! | file | imports |
//! |---|---|
//! | `process`, `environment` | arguments, environment, clocks, randomness, exit |
//! | `descriptors` | what is open, and what may be done with it |
//! | `streams`, `stdout` | reading, writing and seeking, whatever is open |
//! | `files` | what else is done to open files and folders |
//! | `paths` | what is done to names |
//! | `locks`, `held_locks` | beside WASI: `flock` and `fcntl` locks |
//! | `poll` | waiting for descriptors and clocks |
//! | `copies` | beside WASI: copies of descriptors, pipes |

mod copies;
pub mod descriptors;
pub mod environment;
mod errors;
pub(super) mod files;
mod held_locks;
mod locks;
pub(super) mod paths;
pub(super) mod poll;
pub(super) mod process;
pub(super) mod stdout;
pub(super) mod streams;

use std::sync::Arc;

use bytes::Bytes;
use tokio::task::JoinHandle;
use wasmtime::{Caller, Linker};

use super::imports;
use crate::instance::InstanceState;
use crate::instance::files::{InstanceFiles, SpaceFile};
use crate::wire::function::FunctionSettings;
use descriptors::DescriptorTable;
pub use errors::{WasiFailure, WasiResult, answer, errno};
pub use held_locks::HeldLocks;

/// The wasm module of these imports.
pub const MODULE: &str = "wasi_snapshot_preview1";

/// A question that goes on while the guest does; it ends when it is dropped.
pub struct Ahead(pub JoinHandle<Bytes>);

impl Drop for Ahead {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// The WASI state of one instance.
pub struct WasiState {
    /// What is open.
    pub table: DescriptorTable,
    /// The files that it sees.
    pub files: InstanceFiles,
    /// What comes on stdin next, if it was asked for before it is read.
    pub ahead: Option<Ahead>,
    /// What a rank's job says to its environment, each as `NAME=value`.
    pub given: Vec<String>,
    /// What the upload said.
    pub settings: Arc<FunctionSettings>,
    /// What it wrote to stdout, as long as that is to be its output.
    pub printed: Option<Vec<u8>>,
    /// Bytes between a file and the guest.
    buffer: Vec<u8>,
    /// Closed files whose data could not be stored. The call fails unless it can be by its end.
    unsent: Vec<SpaceFile>,
    /// How often it was said what could not be opened.
    told: usize,
    /// Its locks on files.
    pub locks: HeldLocks,
}

impl WasiState {
    /// Of an instance that begins.
    pub fn new(files: InstanceFiles, settings: Arc<FunctionSettings>, given: Vec<String>) -> Self {
        Self {
            table: DescriptorTable::default(),
            files,
            ahead: None,
            given,
            printed: settings.stdout_is_output.then(Vec::new),
            settings,
            buffer: Vec::new(),
            unsent: Vec::new(),
            told: 0,
            locks: HeldLocks::default(),
        }
    }

    /// Files that the instance wrote and that others lack, when it ends.
    pub fn take_unsent(&mut self) -> Vec<SpaceFile> {
        let mut unsent = std::mem::take(&mut self.unsent);
        unsent.extend(self.table.files());
        unsent.retain(|file| !file.is_clean());
        unsent
    }

    /// Lets go of closed files that have been deleted since, so that their storage is reclaimed.
    fn forget_unlinked(&mut self) {
        self.unsent.retain(SpaceFile::is_linked);
    }
}

/// Adds all of preview 1.
pub fn add(linker: &mut Linker<InstanceState>) -> wasmtime::Result<()> {
    process::add(linker)?;
    environment::add(linker, |_| Vec::new())?;
    streams::add(linker)?;
    files::add(linker)?;
    paths::add(linker)?;
    poll::add(linker)?;
    copies::add(linker)?;
    locks::add(linker)?;
    refused(linker)
}

/// What no function has: connections that came to it, signals.
fn refused(linker: &mut Linker<InstanceState>) -> wasmtime::Result<()> {
    imports!(linker, MODULE, |caller| {
        sync "proc_raise"(_signal: u32) -> i32 => Ok(errno::NOTSUP);
        sync "sock_accept"(fd: u32, _flags: u32, _into: u32) -> i32 =>
            Ok(match of(&mut caller).table.get(fd) {
                Ok(open) if open.socket().is_some() => errno::PERM,
                Ok(_) => errno::NOTSOCK,
                Err(_) => errno::BADF,
            });
    });
    Ok(())
}

/// The state of the calling guest's WASI.
pub fn of<'a>(caller: &'a mut Caller<'_, InstanceState>) -> &'a mut WasiState {
    &mut caller.data_mut().wasi
}
