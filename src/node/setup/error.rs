//! Why a node could not be set up.

use std::io;
use std::path::{Path, PathBuf};

use faasm_config::{ConfigError, HostPort};
use faasm_net::IdentityError;
use faasm_types::id::NodeId;

use crate::access::DataAccessError;
use crate::stores::StoreCheckError;

#[derive(Debug, thiserror::Error)]
pub enum SetupError {
    #[error("{} belongs to a storage node, which cannot become a worker node; use another directory", .0.display())]
    StorageNode(PathBuf),
    #[error("{} is not empty, and no worker node has created it; use another data directory", .0.display())]
    ForeignWorkerDirectory(PathBuf),
    #[error("{}: {}", .0.display(), .1)]
    File(PathBuf, io::Error),
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(transparent)]
    Encode(#[from] toml::ser::Error),
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error(transparent)]
    Access(#[from] DataAccessError),
    #[error(transparent)]
    Stores(#[from] StoreCheckError),
    #[error(
        "{} already exists, and would be replaced; move it away, or use another directory",
        .0.display()
    )]
    WouldReplace(PathBuf),
    #[error(
        "{0}; repair the file, or replace the node from an empty directory (`faasm node --join \
         ADDR --replace ID`); if it is the only node, start a new cluster and run `faasm restore`"
    )]
    CorruptNodeFile(ConfigError),
    #[error("{} is in use by a running node; stop that node first", .0.display())]
    InUse(PathBuf),
    #[error("the cluster file in the data directory does not list {0}")]
    NotListed(NodeId),
    #[error("failed to resolve {0}: {1}")]
    Resolve(HostPort, io::Error),
    #[error("failed to listen on {}: {}{}", .0, .1, bind_remedy(.1))]
    Bind(HostPort, io::Error),
    #[error(
        "{0} is a wildcard address, which cannot be advertised to other nodes; give the address at \
         which they reach this node with --advertise"
    )]
    Wildcard(HostPort),
    #[error("--initial-nodes: {0} is listed twice, or is not the address of one node")]
    InvalidInitialNode(HostPort),
    #[error("invalid join response (`{0}`); the member may be running a different version")]
    InvalidResponse(String),
    #[error(
        "the CA of {member} does not match the join token: either it is a different cluster, or \
         the CA has been rotated (`faasm cert rotate --authority`), which invalidates all join \
         tokens; create a new token with `faasm nodes token`"
    )]
    CaMismatch { member: String },
    #[error("its CA certificate is not authenticated by the token")]
    UnauthenticatedCa,
    #[error("found no cluster within {minutes} minutes: {reason}")]
    NoCluster { minutes: u64, reason: String },
    #[error("interrupted while waiting for the cluster")]
    Interrupted,
}

/// Returns [`SetupError::File`] for `path`, as an argument for `map_err`.
pub fn file_error(path: &Path) -> impl Fn(io::Error) -> SetupError {
    move |error| SetupError::File(path.to_owned(), error)
}

fn bind_remedy(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::AddrNotAvailable => "; give an address of this machine with --listen",
        _ => "",
    }
}
