//! The files of an MPI rank. A rank either shares the job's file tree with the other ranks, or has
//! a private tree that is unpacked from its input and returned with its output.

use std::sync::Arc;

use bytes::Bytes;

use super::space::FileSpace;
use super::walk::PathManner;
use crate::budget::ByteBudget;
use crate::files::{FileError, JobFolder, JobInput, TreeListing, TreeMount};

/// The maximum size of a rank's in-memory files, not counting those supplied with its job.
const MAX_BYTES: u64 = 1 << 30;

/// The in-memory file tree of a rank that does not share its job's files.
pub struct RankFolder {
    pub folder: JobFolder,
    /// The contents of the tree before the rank started.
    given: TreeListing,
    /// Whether the results also list removed files, and include the rank's own output.
    tells_all: bool,
}

/// Mounts the job's shared tree for a rank. Returns the namespace and the environment, and replaces
/// `input` with the rank's stdin. Returns `None` if the input carries the files itself.
pub async fn shared(
    input: &mut Bytes,
    tree: Arc<TreeMount>,
    (manner, budget): (PathManner, &Arc<ByteBudget>),
) -> Result<Option<(Arc<FileSpace>, Vec<String>)>, FileError> {
    let Ok(read) = JobInput::of(input) else { return Ok(None) };
    if !read.is_empty() {
        return Ok(None);
    }
    *input = read.stdin;
    let is_known = read.home.is_some();
    let folder = JobFolder::open(tree, read.home).await?;
    let space = match is_known {
        // The user's working directory may itself be under `/tmp`.
        true => FileSpace::new(folder, manner),
        false => FileSpace::with_scratch(folder, manner, ByteBudget::within(budget, MAX_BYTES)),
    };
    Ok(Some((space, read.environment)))
}

impl RankFolder {
    /// Unpacks the files in a rank's input, and replaces `input` with the rank's stdin. Also
    /// returns the environment, as `NAME=value` strings.
    pub async fn of(
        input: &mut Bytes,
        budget: &Arc<ByteBudget>,
    ) -> Result<(Self, Vec<String>), FileError> {
        // An input that starts like a bundle but is malformed is treated as plain input.
        let read = match JobInput::of(input) {
            Ok(read) => {
                *input = read.stdin.clone();
                read
            }
            Err(_) => JobInput::of(&Bytes::new()).map_err(|_| FileError::Invalid)?,
        };
        let mount = TreeMount::in_memory(ByteBudget::within(budget, MAX_BYTES));
        let folder = read.put(mount).await?;
        let given = folder.list();
        Ok((Self { folder, given, tells_all: read.tells_all }, read.environment))
    }

    /// Returns a bundle of at most `max_bytes` with the rank's file changes and its own output.
    pub async fn results(&self, output: Bytes, most: u64) -> Result<Bytes, FileError> {
        let results = self.folder.results(&self.given, (output, self.tells_all), most).await;
        results.map(|results| results.output)
    }
}
