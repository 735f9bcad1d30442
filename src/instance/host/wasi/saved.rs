//! The WASI state in a rank's checkpoint. Structs are destructured without `..`, so that a new
//! field does not compile until it is handled here.

use faasm_files::FileError;
use rkyv::{Archive, Deserialize, Serialize};

use super::WasiState;
use super::saved_descriptors::SavedDescriptors;
use crate::files::{InstanceFiles, RegularFile, SavedNamespace};

/// In-memory files are copied outside the node's memory budget.
const MAX_PRIVATE_MIB: u64 = 128;

const HOLDS_LOCK: &str = "holds a file lock";
const HAS_SOCKET: &str = "has an open socket";

/// Each message completes a sentence that starts with the rank.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum WasiSaveError {
    #[error("{0}")]
    Obstacle(&'static str),
    #[error("failed to flush a file: {0}")]
    Flush(FileError),
    #[error("has more than {MAX_PRIVATE_MIB} MiB of files in its private /tmp")]
    PrivateFiles,
}

#[derive(Archive, Serialize, Deserialize, Debug, Clone, PartialEq, Eq)]
pub struct SavedWasi {
    namespace: SavedNamespace,
    descriptors: SavedDescriptors,
    captures_stdout: bool,
    logged_denials: u64,
    s3_counts: Vec<(String, u64)>,
}

impl WasiState {
    /// What the rank has to release before it can be saved.
    pub fn checkpoint_obstacle(&self) -> Option<&'static str> {
        if !self.locks.is_empty() {
            return Some(HOLDS_LOCK);
        }
        self.table.iter().any(|(_, open)| open.socket().is_some()).then_some(HAS_SOCKET)
    }

    /// Flushes the files of a stopped rank and saves its state. The rank can continue afterwards.
    pub async fn save(&self) -> Result<SavedWasi, WasiSaveError> {
        let Self {
            table,
            files,
            captured_stdout,
            unflushed,
            logged_denials,
            locks,
            s3_counts,
            // Stdin is read by offset, so the request is simply made again.
            stdin_prefetch: _,
            // Every attempt of a job starts with the same values.
            job_environment: _,
            settings: _,
            // A rank serves no HTTP request.
            whole_body: _,
            // It holds nothing between host calls.
            buffer: _,
        } = self;
        if !locks.is_empty() {
            return Err(WasiSaveError::Obstacle(HOLDS_LOCK));
        }
        let descriptors = SavedDescriptors::of(table).ok_or(WasiSaveError::Obstacle(HAS_SOCKET))?;
        let InstanceFiles::Mounted(namespace) = files else {
            return Err(WasiSaveError::Obstacle("does not use the files of a job"));
        };
        if namespace.private_bytes() > MAX_PRIVATE_MIB << 20 {
            return Err(WasiSaveError::PrivateFiles);
        }
        let open: Vec<RegularFile> = table.files().chain(unflushed.iter().cloned()).collect();
        for file in open {
            if !file.is_clean() {
                file.sync().await.map_err(WasiSaveError::Flush)?;
            }
        }
        Ok(SavedWasi {
            namespace: namespace.save(),
            descriptors,
            // A rank's stdout goes to the log, so the buffer is empty.
            captures_stdout: captured_stdout.is_some(),
            logged_denials: *logged_denials as u64,
            s3_counts: s3_counts.iter().map(|(query, n)| (query.clone(), *n as u64)).collect(),
        })
    }

    /// Restores the state of a rank that has not run yet.
    pub async fn restore(&mut self, saved: SavedWasi) -> Result<(), FileError> {
        let SavedWasi { namespace, descriptors, captures_stdout, logged_denials, s3_counts } =
            saved;
        let files = self.files.namespace().ok_or(FileError::Invalid)?;
        files.restore(namespace).await?;
        self.table = descriptors.restore(files)?;
        self.captured_stdout = captures_stdout.then(Vec::new);
        self.logged_denials = logged_denials as usize;
        self.s3_counts = s3_counts.into_iter().map(|(query, n)| (query, n as usize)).collect();
        Ok(())
    }
}
