//! Errors of the cache and the embedded SDK.

use std::io;
use std::path::PathBuf;

#[derive(Debug, thiserror::Error)]
pub enum SdkError {
    #[error("HOME is not set; set HOME or FAASM_CACHE to a directory")]
    NoHome,
    #[error("{}: {error}", path.display())]
    InvalidCache { path: PathBuf, error: io::Error },
    #[error("failed to write {}: {error}; set FAASM_CACHE to another directory", path.display())]
    Write { path: PathBuf, error: io::Error },
    #[error("failed to locate this program: {0}")]
    NoProgram(io::Error),
}
