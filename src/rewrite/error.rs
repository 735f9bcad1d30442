//! The error of all passes.

pub type Result<T, E = RewriteError> = std::result::Result<T, E>;

/// Why a module was rejected.
#[derive(Debug, thiserror::Error)]
pub enum RewriteError {
    #[error(transparent)]
    Invalid(#[from] wasmparser::BinaryReaderError),
    #[error(transparent)]
    Overflow(#[from] std::num::TryFromIntError),
    #[error("unexpected end of module")]
    Truncated,
    #[error("index out of range")]
    IndexOutOfRange,
    #[error("the functions have too many parameters")]
    TooManyParameters,
    #[error("the import module `{0}` is reserved for the host")]
    ReservedImport(&'static str),
    #[error("the export `{0}` is reserved for the host")]
    ReservedExport(&'static str),
    #[error("a module with threads must import exactly one 32-bit memory and define none")]
    ThreadMemory,
    #[error(transparent)]
    Unencodable(#[from] wasm_encoder::reencode::Error),
    #[error("the program does not support checkpoints, because it {0}")]
    NotResumable(&'static str),
    #[error("a function is too large for checkpoints; split it, or build with -fno-inline")]
    TooComplex,
    #[error("the stack and the static variables need {0} MiB, but a program has less than 4 GiB")]
    TooMuchStaticData(u64),
}
