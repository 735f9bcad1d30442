//! Why the stores in a data directory cannot be used, and what the operator can do.

use std::path::{Path, PathBuf};
use std::{fmt, io};

use faasm_consensus::membership::identity::DataIdentityError;
use faasm_consensus::recovery::RaftRecoveryError;
use faasm_types::id::NodeId;

#[derive(Debug, thiserror::Error)]
pub enum StoreCheckError {
    #[error(
        "{} is missing or empty, although this node has run before. Nothing was changed. Put it \
         back, or mount its disk, and start the node again. If it is lost for good, {remedy}",
        path.display()
    )]
    Missing { path: PathBuf, remedy: LossRemedy },
    #[error(
        "{} belongs to {found}, not to {expected}. Nothing was changed. Move it out of the data \
         directory, and put this node's own directory back",
        path.display()
    )]
    Foreign { path: PathBuf, found: String, expected: String },
    #[error(
        "{} is not the directory with which this node last ran, but an older copy or that of \
         another node. Nothing was changed. Put the current directory back. If that is lost for \
         good, copy the data directory, and then {remedy}",
        path.display()
    )]
    Replaced { path: PathBuf, remedy: LossRemedy },
    #[error(
        "{} contains the stores of a node that has run before, so it cannot be used for a new \
         node. Put that node's node.toml and identity.json back, or use an empty directory",
        .0.display()
    )]
    Used(PathBuf),
    #[error(
        "{} has files that no node has created, and a node keeps temporary files there; \
         move them away, or use another data directory",
        .0.display()
    )]
    Occupied(PathBuf),
    #[error("failed to access {}: {}", .0.display(), .1)]
    Io(PathBuf, io::Error),
    #[error(transparent)]
    Identity(#[from] DataIdentityError),
    #[error(transparent)]
    Raft(#[from] RaftRecoveryError),
}

pub fn io_error(path: &Path) -> impl Fn(io::Error) -> StoreCheckError {
    move |error| StoreCheckError::Io(path.to_owned(), error)
}

/// How to continue without a part of the data directory.
#[derive(Debug)]
pub enum LossRemedy {
    /// The node cannot be a member without the part.
    Replace(NodeId),
    /// The only member can accept the loss of these `contents`.
    Recover { dir: PathBuf, contents: &'static str },
    /// The other members can rebuild the store in this directory as a whole.
    Rebuild(PathBuf),
    /// Without the labels in this data directory, the node accepts stores of any age.
    RemoveLabels(PathBuf),
}

impl fmt::Display for LossRemedy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const RESTORE: &str = "start a new cluster in an empty directory and run `faasm restore`";
        match self {
            Self::Replace(node) => write!(
                f,
                "replace the node with a new one that has an empty directory: `faasm node --join \
                 ADDR --token TOKEN --replace {node} --listen IP --data-dir DIR`, where ADDR is \
                 the HTTP address of a running node and TOKEN is the output of `faasm nodes \
                 token`. If there is no other node, {RESTORE}"
            ),
            Self::Recover { dir, contents } => write!(
                f,
                "run `faasm recover --data-dir {}` to continue without its {contents}, or {RESTORE}",
                dir.display()
            ),
            Self::RemoveLabels(dir) => write!(
                f,
                "remove {0}/faasm-store.json and {0}/*/store.json; the node then deletes the data \
                 that this copy does not know",
                dir.display()
            ),
            Self::Rebuild(store) => write!(
                f,
                "move {} out of the data directory, and the node rebuilds it from the other members",
                store.display()
            ),
        }
    }
}
