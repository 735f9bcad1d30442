//! The access mode of an open file.

use crate::constants as c;
use crate::error::{Result, error};
use crate::image::persist;

const DIRECTIONS: i32 = c::MPI_MODE_RDONLY | c::MPI_MODE_RDWR | c::MPI_MODE_WRONLY;
const MODIFIERS: i32 = c::MPI_MODE_APPEND
    | c::MPI_MODE_CREATE
    | c::MPI_MODE_DELETE_ON_CLOSE
    | c::MPI_MODE_EXCL
    | c::MPI_MODE_SEQUENTIAL
    | c::MPI_MODE_UNIQUE_OPEN;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AccessDirection {
    Read,
    Write,
}

/// A valid combination of `MPI_MODE_*` flags.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AccessMode(i32);

impl AccessMode {
    pub fn parse(bits: i32) -> Result<Self> {
        let mode = Self(bits);
        let reason = if bits & !(DIRECTIONS | MODIFIERS) != 0 {
            "it has unknown flags"
        } else if (bits & DIRECTIONS).count_ones() != 1 {
            "it needs exactly one of MPI_MODE_RDONLY, MPI_MODE_RDWR and MPI_MODE_WRONLY"
        } else if mode.has(c::MPI_MODE_RDONLY) && mode.has(c::MPI_MODE_CREATE | c::MPI_MODE_EXCL) {
            "MPI_MODE_RDONLY excludes MPI_MODE_CREATE and MPI_MODE_EXCL"
        } else if mode.has(c::MPI_MODE_RDWR) && mode.has(c::MPI_MODE_SEQUENTIAL) {
            "MPI_MODE_RDWR excludes MPI_MODE_SEQUENTIAL"
        } else {
            return Ok(mode);
        };
        error(c::MPI_ERR_AMODE, format!("invalid access mode {bits:#x}: {reason}"))
    }

    pub fn bits(self) -> i32 {
        self.0
    }

    /// Whether any of the flags is set.
    pub fn has(self, flags: i32) -> bool {
        self.0 & flags != 0
    }

    pub fn check_allows(self, direction: AccessDirection) -> Result<()> {
        match direction {
            AccessDirection::Read if self.has(c::MPI_MODE_WRONLY) => {
                error(c::MPI_ERR_ACCESS, "the file was opened with MPI_MODE_WRONLY")
            }
            AccessDirection::Write if self.has(c::MPI_MODE_RDONLY) => {
                error(c::MPI_ERR_READ_ONLY, "the file was opened with MPI_MODE_RDONLY")
            }
            _ => Ok(()),
        }
    }

    pub fn check_random_access(self) -> Result<()> {
        if self.has(c::MPI_MODE_SEQUENTIAL) {
            let reason = "the file was opened with MPI_MODE_SEQUENTIAL";
            return error(c::MPI_ERR_UNSUPPORTED_OPERATION, reason);
        }
        Ok(())
    }
}

persist! { struct AccessMode(_) if |it| AccessMode::parse(it.0).is_ok() }
