//! WASI errors. A failed import either returns an error number or traps.

use faasm_files::FileError;

use crate::host::waits::Interrupted;

/// The WASI error numbers that are used here.
pub mod errno {
    pub const SUCCESS: i32 = 0;
    pub const ACCES: i32 = 2;
    pub const AGAIN: i32 = 6;
    pub const BADF: i32 = 8;
    pub const DQUOT: i32 = 19;
    pub const EXIST: i32 = 20;
    pub const FBIG: i32 = 22;
    pub const ILSEQ: i32 = 25;
    pub const INTR: i32 = 27;
    pub const INVAL: i32 = 28;
    pub const IO: i32 = 29;
    pub const ISDIR: i32 = 31;
    pub const LOOP: i32 = 32;
    pub const MFILE: i32 = 33;
    pub const NAMETOOLONG: i32 = 37;
    pub const NOENT: i32 = 44;
    pub const NOLCK: i32 = 46;
    pub const NOSPC: i32 = 51;
    pub const NOTDIR: i32 = 54;
    pub const NOTEMPTY: i32 = 55;
    pub const NOTSOCK: i32 = 57;
    pub const NOTSUP: i32 = 58;
    pub const PERM: i32 = 63;
    pub const PIPE: i32 = 64;
    pub const ROFS: i32 = 69;
    pub const SPIPE: i32 = 70;
    pub const XDEV: i32 = 75;
    /// The descriptor lacks the required right.
    pub const NOTCAPABLE: i32 = 76;
}

#[derive(Debug)]
pub enum WasiFailure {
    /// Returned to the guest.
    Errno(i32),
    /// Fails the call.
    Trap(wasmtime::Error),
}

pub type WasiResult<T> = Result<T, WasiFailure>;

impl From<i32> for WasiFailure {
    fn from(errno: i32) -> Self {
        Self::Errno(errno)
    }
}

impl From<wasmtime::Error> for WasiFailure {
    fn from(error: wasmtime::Error) -> Self {
        Self::Trap(error)
    }
}

impl From<Interrupted> for WasiFailure {
    fn from(_: Interrupted) -> Self {
        Self::Errno(errno::INTR)
    }
}

impl From<FileError> for WasiFailure {
    fn from(error: FileError) -> Self {
        Self::Errno(match error {
            FileError::NotFound => errno::NOENT,
            FileError::Exists => errno::EXIST,
            FileError::IsDirectory => errno::ISDIR,
            FileError::NotDirectory => errno::NOTDIR,
            FileError::NotEmpty => errno::NOTEMPTY,
            FileError::NoSpace => errno::NOSPC,
            FileError::Quota => errno::DQUOT,
            FileError::TooLarge => errno::FBIG,
            FileError::Invalid => errno::INVAL,
            FileError::NameTooLong => errno::NAMETOOLONG,
            FileError::Loop => errno::LOOP,
            FileError::Outside => errno::ACCES,
            FileError::Locked => errno::AGAIN,
            FileError::Denied => errno::PERM,
            FileError::ReadOnly => errno::ROFS,
            FileError::Unavailable
            | FileError::LockLost
            | FileError::Damaged
            | FileError::Irreparable => errno::IO,
        })
    }
}

/// Converts a result to the return value of an import.
pub fn return_errno(result: WasiResult<()>) -> wasmtime::Result<i32> {
    match result {
        Ok(()) => Ok(errno::SUCCESS),
        Err(WasiFailure::Errno(errno)) => Ok(errno),
        Err(WasiFailure::Trap(error)) => Err(error),
    }
}
