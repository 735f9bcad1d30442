//! The errors of MPI calls.

use super::constants as c;

/// Why an MPI call failed.
#[derive(Debug)]
pub enum MpiError {
    /// An error class and a message, for the error handler of the call's communicator or session.
    /// The dispatcher adds the function's name to the message.
    Mpi(i32, String),
    /// An error code that a callback returned, which reaches the error handler unchanged.
    Code(i32),
    /// The rank terminates because of a trap, an exit or an abort.
    Terminate(wasmtime::Error),
}

pub type Result<T> = std::result::Result<T, MpiError>;

/// Returns `Err` with an error of this class.
pub fn error<T>(class: i32, reason: impl Into<String>) -> Result<T> {
    Err(MpiError::Mpi(class, reason.into()))
}

/// Turns the code that a callback returned into a result.
pub fn callback_result(code: i32) -> Result<()> {
    if code == c::MPI_SUCCESS { Ok(()) } else { Err(MpiError::Code(code)) }
}

impl MpiError {
    pub fn new(class: i32, reason: impl Into<String>) -> Self {
        Self::Mpi(class, reason.into())
    }

    /// Returns an `MPI_ERR_ARG` error.
    pub fn arg(reason: impl Into<String>) -> Self {
        Self::Mpi(c::MPI_ERR_ARG, reason.into())
    }

    /// Returns an `MPI_ERR_UNSUPPORTED_OPERATION` error.
    pub fn unsupported(feature: &str) -> Self {
        Self::Mpi(c::MPI_ERR_UNSUPPORTED_OPERATION, format!("{feature} is not supported"))
    }

    /// Returns the error class or code, or `None` if the rank terminates.
    pub fn class(&self) -> Option<i32> {
        match self {
            Self::Mpi(class, _) => Some(*class),
            Self::Code(code) => Some(*code),
            Self::Terminate(_) => None,
        }
    }
}

impl From<wasmtime::Error> for MpiError {
    fn from(error: wasmtime::Error) -> Self {
        Self::Terminate(error)
    }
}
