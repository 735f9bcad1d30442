//! Errors of the cache, the embedded SDK and the prebuilt runtimes.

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
    #[error(
        "failed to unpack {} into {}: {error}; set FAASM_CACHE to another directory, or reinstall \
         faasm if the archive is damaged",
        from.display(),
        to.display()
    )]
    Unpack { from: PathBuf, to: PathBuf, error: io::Error },
    #[error("failed to install clang 22 ({0}); run `faasm setup`")]
    NoCompiler(io::Error),
    #[error(
        "failed to install the toolchain for lp64 ({0}); run `faasm setup --abi lp64`, or select \
         ilp32 with FAASM_ABI or in faasm.toml"
    )]
    NoLp64Toolchain(io::Error),
}
