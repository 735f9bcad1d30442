//! The objects that have error handlers, and the choice of the one that receives a call's error.

use crate::abi::{AbiFunction, HandleKind};
use crate::api::context::CallContext;
use crate::api::rank::{InitPhase, MpiRank};
use crate::arguments::*;
use crate::comm::Errhandler;
use crate::constants as c;
use crate::error::{MpiError, Result};

/// The handle of an object on which errors are raised.
#[derive(Debug, Clone, Copy)]
pub enum ErrorSubject {
    Comm(i32),
    Win(i32),
    /// An open file, or `MPI_FILE_NULL`.
    File(i32),
    Session(i32),
}

impl ErrorSubject {
    pub fn kind(self) -> HandleKind {
        match self {
            Self::Comm(_) => HandleKind::Comm,
            Self::Win(_) => HandleKind::Win,
            Self::File(_) => HandleKind::File,
            Self::Session(_) => HandleKind::Session,
        }
    }

    pub fn handle(self) -> i32 {
        let (Self::Comm(handle) | Self::Win(handle) | Self::File(handle) | Self::Session(handle)) =
            self;
        handle
    }

    /// Fails if the handle is invalid.
    pub fn errhandler(self, rank: &mut MpiRank) -> Result<Errhandler> {
        self.with_errhandler(rank, |handler| *handler)
    }

    pub fn set_errhandler(self, rank: &mut MpiRank, handler: Errhandler) -> Result<()> {
        self.with_errhandler(rank, |current| *current = handler)
    }

    fn with_errhandler<T>(
        self,
        rank: &mut MpiRank,
        access: impl FnOnce(&mut Errhandler) -> T,
    ) -> Result<T> {
        let comm = match self {
            Self::Comm(handle) => rank.comm(handle)?,
            Self::Win(handle) => rank.rma.comm(handle).map_err(|_| invalid_window(handle))?,
            Self::File(c::MPI_FILE_NULL) => return Ok(access(&mut rank.env.handlers.file)),
            Self::File(handle) => rank.io.comm(handle).ok_or_else(|| invalid_file(handle))?,
            Self::Session(handle) => {
                return Ok(access(&mut rank.env.sessions.get(handle)?.errhandler));
            }
        };
        Ok(access(&mut comm.state.lock().errhandler))
    }
}

fn invalid_window(handle: i32) -> MpiError {
    MpiError::new(c::MPI_ERR_WIN, format!("invalid window {handle:#x}"))
}

fn invalid_file(handle: i32) -> MpiError {
    MpiError::new(c::MPI_ERR_FILE, format!("invalid file handle {handle:#x}"))
}

/// Returns the error handler for a failed call, and the handle that is passed to it.
pub fn select_handler(
    cx: &mut CallContext<'_>,
    function: &AbiFunction,
    args: &CallArguments,
) -> (Errhandler, i32) {
    let freed = match function.name {
        "MPI_Win_free" => {
            cx.memory().read_i32(args.decode::<MPI_Win_free>().win).ok().map(ErrorSubject::Win)
        }
        "MPI_File_close" => {
            cx.memory().read_i32(args.decode::<MPI_File_close>().fh).ok().map(ErrorSubject::File)
        }
        _ => None,
    };
    let rank = cx.rank();
    let mut owner = None;
    if let Some(comm) = rank.p2p.error_comm.take() {
        let window = rank.rma.handle_of(&comm).map(ErrorSubject::Win);
        owner = window.or_else(|| rank.io.handle_of(&comm).map(ErrorSubject::File));
        if owner.is_none() {
            // The program may have freed the communicator of a request.
            let handler = comm.state.lock().errhandler;
            return (handler, rank.handle_of(&comm));
        }
    }
    let subjects = [owner, freed].into_iter().chain(argument_subjects(rank, function, args));
    for subject in subjects.chain([default_subject(rank)]).flatten() {
        if let Ok(handler) = subject.errhandler(rank) {
            return (handler, subject.handle());
        }
    }
    (Errhandler::Fatal, c::MPI_COMM_NULL)
}

/// Returns the objects that a call names, in order of precedence. Their handles may be invalid.
fn argument_subjects(
    rank: &MpiRank,
    function: &AbiFunction,
    args: &CallArguments,
) -> [Option<ErrorSubject>; 5] {
    let first = |kind| args.first_handle(function, kind);
    let active = rank.phase == InitPhase::Active;
    let is_io = function.name.starts_with("MPI_File_") || function.name.contains("_datarep");
    let has_files = is_io && (active || rank.env.sessions.has_any());
    let exists = |comm: &i32| active || ![c::MPI_COMM_WORLD, c::MPI_COMM_SELF].contains(comm);
    [
        first(HandleKind::Session).map(ErrorSubject::Session),
        first(HandleKind::Win).map(ErrorSubject::Win),
        first(HandleKind::File).filter(|_| has_files).map(ErrorSubject::File),
        has_files.then_some(ErrorSubject::File(c::MPI_FILE_NULL)),
        first(HandleKind::Comm).filter(exists).map(ErrorSubject::Comm),
    ]
}

/// Returns the object for errors that belong to no other: `MPI_COMM_SELF`, or a session if MPI is
/// not initialised.
fn default_subject(rank: &MpiRank) -> Option<ErrorSubject> {
    if rank.phase != InitPhase::Active {
        return rank.env.sessions.first().map(ErrorSubject::Session);
    }
    // Before MPI 4, these errors were raised on `MPI_COMM_WORLD`, so older programs set a handler
    // only there.
    let self_has_default = rank.comm_self.state.lock().errhandler == Errhandler::Fatal;
    Some(ErrorSubject::Comm(if self_has_default { c::MPI_COMM_WORLD } else { c::MPI_COMM_SELF }))
}
