//! Error classes, codes and strings. Every predefined error code is equal to its class.

use std::collections::BTreeMap;

use crate::constants as c;
use crate::error::{Result, error};
use crate::image::persist;

/// The maximum number of user-defined classes and codes, in total.
const MAX_USER_CODES: usize = 4096;

/// The user-defined error classes and codes of a rank.
#[derive(Debug, Default)]
pub struct ErrorClasses {
    /// Maps each code to its class. A class maps to itself.
    added: BTreeMap<i32, i32>,
    texts: BTreeMap<i32, Vec<u8>>,
}

impl ErrorClasses {
    /// The highest code in use: the attribute `MPI_LASTUSEDCODE`.
    pub fn last_used(&self) -> i32 {
        self.added.last_key_value().map_or(c::MPI_ERR_LASTCODE, |(code, _)| *code)
    }

    /// Returns the class of a code. Some programs query every number up to `MPI_ERR_LASTCODE`, so
    /// unassigned ones are `MPI_ERR_UNKNOWN`.
    pub fn class(&self, code: i32) -> Result<i32> {
        if name(code).is_some() {
            return Ok(code);
        }
        match self.added.get(&code) {
            Some(class) => Ok(*class),
            None if (0..c::MPI_ERR_LASTCODE).contains(&code) => Ok(c::MPI_ERR_UNKNOWN),
            None => error(c::MPI_ERR_ARG, format!("invalid error code {code}")),
        }
    }

    /// Returns the error string of a code, which is empty if a user-defined code has none.
    pub fn text(&self, code: i32) -> Result<Vec<u8>> {
        match name(self.class(code)?) {
            Some((name, what)) if !self.added.contains_key(&code) => {
                Ok(format!("{name}: {what}").into_bytes())
            }
            _ => Ok(self.texts.get(&code).cloned().unwrap_or_default()),
        }
    }

    pub fn add_class(&mut self) -> Result<i32> {
        let code = self.next_code()?;
        self.added.insert(code, code);
        Ok(code)
    }

    pub fn add_code(&mut self, class: i32) -> Result<i32> {
        if self.class(class)? != class {
            return error(c::MPI_ERR_ARG, format!("{class} is an error code, not an error class"));
        }
        let code = self.next_code()?;
        self.added.insert(code, class);
        Ok(code)
    }

    /// Sets the error string of a user-defined class or code.
    pub fn set_text(&mut self, code: i32, text: Vec<u8>) -> Result<()> {
        self.added(code)?;
        self.texts.insert(code, text);
        Ok(())
    }

    /// Removes a class, which must have no codes and no error string.
    pub fn remove_class(&mut self, class: i32) -> Result<()> {
        if self.added(class)? != class {
            return error(c::MPI_ERR_ARG, format!("{class} is an error code, not an error class"));
        }
        if self.added.iter().any(|(code, of)| *of == class && *code != class) {
            return error(c::MPI_ERR_ARG, format!("error class {class} still has error codes"));
        }
        if self.texts.contains_key(&class) {
            return error(c::MPI_ERR_ARG, format!("error class {class} still has an error string"));
        }
        self.added.remove(&class);
        Ok(())
    }

    /// Removes a code, which must have no error string.
    pub fn remove_code(&mut self, code: i32) -> Result<()> {
        if self.added(code)? == code {
            return error(c::MPI_ERR_ARG, format!("{code} is an error class, not an error code"));
        }
        if self.texts.contains_key(&code) {
            return error(c::MPI_ERR_ARG, format!("error code {code} still has an error string"));
        }
        self.added.remove(&code);
        Ok(())
    }

    pub fn remove_text(&mut self, code: i32) -> Result<()> {
        self.added(code)?;
        match self.texts.remove(&code) {
            Some(_) => Ok(()),
            None => error(c::MPI_ERR_ARG, format!("error code {code} has no error string")),
        }
    }

    fn added(&self, code: i32) -> Result<i32> {
        match self.added.get(&code) {
            Some(class) => Ok(*class),
            None => error(c::MPI_ERR_ARG, format!("{code} is not a user-defined error code")),
        }
    }

    fn next_code(&self) -> Result<i32> {
        if self.added.len() >= MAX_USER_CODES {
            let reason =
                format!("too many error classes and codes (the maximum is {MAX_USER_CODES})");
            return error(c::MPI_ERR_NO_MEM, reason);
        }
        Ok(self.last_used() + 1)
    }
}

macro_rules! names {
    ($($name:ident $what:literal,)*) => {
        /// Returns the name and the description of a predefined error class.
        pub fn name(class: i32) -> Option<(&'static str, &'static str)> {
            match class {
                $(c::$name => Some((stringify!($name), $what)),)*
                _ => None,
            }
        }
    };
}

names! {
    MPI_SUCCESS "no error",
    MPI_ERR_BUFFER "invalid buffer",
    MPI_ERR_COUNT "invalid count",
    MPI_ERR_TYPE "invalid or uncommitted datatype",
    MPI_ERR_TAG "invalid tag",
    MPI_ERR_COMM "invalid communicator",
    MPI_ERR_RANK "invalid rank",
    MPI_ERR_REQUEST "invalid request",
    MPI_ERR_ROOT "invalid root",
    MPI_ERR_GROUP "invalid group",
    MPI_ERR_OP "invalid operation, or not defined on this datatype",
    MPI_ERR_TOPOLOGY "invalid topology",
    MPI_ERR_DIMS "invalid dimensions",
    MPI_ERR_ARG "invalid argument",
    MPI_ERR_UNKNOWN "unknown error",
    MPI_ERR_TRUNCATE "message truncated: it is larger than the receive buffer",
    MPI_ERR_OTHER "other error",
    MPI_ERR_INTERN "internal MPI error",
    MPI_ERR_PENDING "the request is still pending",
    MPI_ERR_IN_STATUS "the error codes are in the statuses",
    MPI_ERR_ACCESS "permission denied",
    MPI_ERR_AMODE "invalid access mode",
    MPI_ERR_ASSERT "invalid assertion",
    MPI_ERR_BAD_FILE "invalid file name",
    MPI_ERR_BASE "invalid base address",
    MPI_ERR_CONVERSION "data conversion failed",
    MPI_ERR_DISP "invalid displacement",
    MPI_ERR_DUP_DATAREP "the data representation is already registered",
    MPI_ERR_FILE_EXISTS "the file already exists",
    MPI_ERR_FILE_IN_USE "the file is in use",
    MPI_ERR_FILE "invalid file handle",
    MPI_ERR_INFO_KEY "the info key is empty or too long",
    MPI_ERR_INFO_NOKEY "info key not found",
    MPI_ERR_INFO_VALUE "the info value is too long",
    MPI_ERR_INFO "invalid info object",
    MPI_ERR_IO "I/O error",
    MPI_ERR_KEYVAL "invalid attribute key",
    MPI_ERR_LOCKTYPE "invalid lock type",
    MPI_ERR_NAME "invalid service name",
    MPI_ERR_NO_MEM "out of memory",
    MPI_ERR_NOT_SAME "the arguments differ between ranks",
    MPI_ERR_NO_SPACE "no space left",
    MPI_ERR_NO_SUCH_FILE "no such file",
    MPI_ERR_PORT "invalid port name",
    MPI_ERR_QUOTA "quota exceeded",
    MPI_ERR_READ_ONLY "the file is read-only",
    MPI_ERR_RMA_ATTACH "the memory cannot be attached",
    MPI_ERR_RMA_CONFLICT "conflicting accesses to a window",
    MPI_ERR_RMA_RANGE "the target memory is outside the window",
    MPI_ERR_RMA_SHARED "the memory cannot be shared",
    MPI_ERR_RMA_SYNC "incorrect synchronisation of a window",
    MPI_ERR_SERVICE "unknown service",
    MPI_ERR_SIZE "invalid size",
    MPI_ERR_SPAWN "failed to spawn processes",
    MPI_ERR_UNSUPPORTED_DATAREP "unsupported data representation",
    MPI_ERR_UNSUPPORTED_OPERATION "unsupported operation",
    MPI_ERR_WIN "invalid window",
    MPI_ERR_RMA_FLAVOR "the window has the wrong flavor",
    MPI_ERR_PROC_ABORTED "a process was aborted",
    MPI_ERR_VALUE_TOO_LARGE "the value is too large to store",
    MPI_ERR_SESSION "invalid session",
    MPI_ERR_ERRHANDLER "invalid error handler",
    MPI_ERR_ABI "ABI mismatch",
    MPI_T_ERR_CANNOT_INIT "the tool interface cannot be initialised",
    MPI_T_ERR_NOT_ACCESSIBLE "the feature is not accessible now",
    MPI_T_ERR_NOT_INITIALIZED "the tool interface is not initialised",
    MPI_T_ERR_NOT_SUPPORTED "the tool interface does not support the feature",
    MPI_T_ERR_MEMORY "the tool interface is out of memory",
    MPI_T_ERR_INVALID "invalid argument of the tool interface",
    MPI_T_ERR_INVALID_INDEX "invalid index",
    MPI_T_ERR_INVALID_ITEM "invalid item of an enumeration",
    MPI_T_ERR_INVALID_SESSION "invalid performance session",
    MPI_T_ERR_INVALID_HANDLE "invalid handle of the tool interface",
    MPI_T_ERR_INVALID_NAME "no variable, category or event has this name",
    MPI_T_ERR_OUT_OF_HANDLES "too many handles of the tool interface",
    MPI_T_ERR_OUT_OF_SESSIONS "too many performance sessions",
    MPI_T_ERR_CVAR_SET_NOT_NOW "the control variable cannot be set now",
    MPI_T_ERR_CVAR_SET_NEVER "the control variable cannot be set",
    MPI_T_ERR_PVAR_NO_WRITE "the performance variable cannot be written or reset",
    MPI_T_ERR_PVAR_NO_STARTSTOP "the performance variable cannot be started or stopped",
    MPI_T_ERR_PVAR_NO_ATOMIC "the performance variable cannot be read and reset atomically",
    MPI_ERR_LASTCODE "the last predefined error code",
    MPIX_ERR_PROC_FAILED "a process has failed",
    MPIX_ERR_PROC_FAILED_PENDING "a potential sender has failed",
    MPIX_ERR_REVOKED "the communicator was revoked",
}

persist! { struct ErrorClasses { added, texts } }
