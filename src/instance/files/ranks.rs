//! The files of an MPI rank. A rank either shares the job's file tree with the other ranks, or has
//! a private tree that is unpacked from its input and returned with its output.

use std::sync::Arc;

use bytes::Bytes;
use faasm_files::{FileError, JobDirectory, JobInput, TreeListing, TreeMount};
use faasm_types::errno::{CallError, Errno};
use faasm_util::budget::ByteBudget;

use super::namespace::FileNamespace;
use super::walk::PathMode;
use crate::layers::LayerSet;

/// The maximum size of a rank's in-memory files, not counting those supplied with its job.
const MAX_BYTES: u64 = 1 << 30;

/// The in-memory file tree of a rank that does not share its job's files.
pub struct PrivateRankFiles {
    pub directory: JobDirectory,
    /// The contents of the tree before the rank started.
    initial: TreeListing,
    /// Whether the results also list removed files, and include the rank's own output.
    full_report: bool,
}

/// The error of a rank that failed to `action`. Its code tells a job with checkpoints whether another
/// attempt may succeed.
pub fn setup_error(action: &str, error: FileError) -> CallError {
    let code = match error {
        FileError::Unavailable => Errno::Unavailable,
        FileError::NoSpace => Errno::NoMem,
        FileError::Damaged | FileError::Irreparable => Errno::Io,
        _ => Errno::Failed,
    };
    CallError::new(code, format!("failed to {action}: {error}"))
}

/// Mounts the job's shared tree for a rank. Returns the namespace and the environment, and replaces
/// `input` with the rank's stdin. Returns `None` if the input carries the files itself.
pub async fn mount_shared(
    input: &mut Bytes,
    tree: Arc<TreeMount>,
    (path_mode, budget): (PathMode, &Arc<ByteBudget>),
    layers: LayerSet,
) -> Result<Option<(Arc<FileNamespace>, Vec<String>)>, FileError> {
    let Ok(job_input) = JobInput::parse(input) else { return Ok(None) };
    if !job_input.is_empty() {
        return Ok(None);
    }
    *input = job_input.stdin;
    let has_client_paths = job_input.client_paths.is_some();
    let directory = JobDirectory::open(tree, job_input.client_paths).await?;
    let namespace = match has_client_paths {
        // The user's working directory may itself be under `/tmp`.
        true => FileNamespace::new(directory, path_mode, layers),
        false => {
            let budget = ByteBudget::within(budget, MAX_BYTES);
            FileNamespace::with_private_tmp(directory, path_mode, layers, budget)
        }
    };
    Ok(Some((namespace, job_input.environment)))
}

impl PrivateRankFiles {
    /// Unpacks the files in a rank's input, and replaces `input` with the rank's stdin. Also
    /// returns the environment, as `NAME=value` strings.
    pub async fn from_input(
        input: &mut Bytes,
        budget: &Arc<ByteBudget>,
    ) -> Result<(Self, Vec<String>), FileError> {
        // An input that starts like a bundle but is malformed is treated as plain input.
        let job_input = match JobInput::parse(input) {
            Ok(job_input) => {
                *input = job_input.stdin.clone();
                job_input
            }
            Err(_) => JobInput::parse(&Bytes::new()).map_err(|_| FileError::Invalid)?,
        };
        let mount = TreeMount::in_memory(ByteBudget::within(budget, MAX_BYTES));
        let directory = job_input.populate(mount).await?;
        let (initial, full_report) = (directory.list(), job_input.wants_full_results);
        Ok((Self { directory, initial, full_report }, job_input.environment))
    }

    /// Returns a bundle of at most `max_bytes` with the rank's file changes and its own output.
    pub async fn results(&self, output: Bytes, max_bytes: u64) -> Result<Bytes, FileError> {
        let results = self.directory.results(&self.initial, (output, self.full_report), max_bytes);
        Ok(results.await?.output)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unavailable_storage_is_not_a_permanent_failure() {
        assert_eq!(setup_error("start", FileError::Unavailable).code, Errno::Unavailable);
        assert_eq!(setup_error("start", FileError::NotFound).code, Errno::Failed);
    }
}
