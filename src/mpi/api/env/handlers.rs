//! Error handlers: selects the handler for an error, and invokes it.

use wasmtime::Val;

use crate::mpi::abi::{AbiFunction, HandleKind};
use crate::mpi::comm::Errhandler;
use crate::mpi::constants as c;
use crate::mpi::context::{CallArguments, CallContext, terminate_rank};
use crate::mpi::dispatch::MpiHandler::Now;
use crate::mpi::dispatch::{HandlerTable, waits};
use crate::mpi::error::{MpiError, Result, error};
use crate::mpi::handles::HandleTable;
use crate::mpi::rank::{InitPhase, MpiRank};

pub const TABLE: HandlerTable = &[
    ("MPI_Comm_create_errhandler", Now(|cx, args| create(cx, args, HandleKind::Comm))),
    ("MPI_Win_create_errhandler", Now(|cx, args| create(cx, args, HandleKind::Win))),
    ("MPI_File_create_errhandler", Now(|cx, args| create(cx, args, HandleKind::File))),
    ("MPI_Session_create_errhandler", Now(|cx, args| create(cx, args, HandleKind::Session))),
    ("MPI_Errhandler_free", Now(free)),
    ("MPI_Comm_set_errhandler", Now(comm_set)),
    ("MPI_Comm_get_errhandler", Now(comm_get)),
    ("MPI_Comm_call_errhandler", waits!(comm_call)),
    ("MPI_Session_set_errhandler", Now(session_set)),
    ("MPI_Session_get_errhandler", Now(session_get)),
    ("MPI_Session_call_errhandler", waits!(session_call)),
    ("MPI_File_set_errhandler", Now(file_set)),
    ("MPI_File_get_errhandler", Now(file_get)),
    ("MPI_File_call_errhandler", waits!(file_call)),
];

#[derive(Debug, Clone, Copy)]
struct UserErrhandler {
    function: u32,
    kind: HandleKind,
    /// The number of times that the program has obtained the handle and not yet freed it.
    references: u32,
}

/// The user-defined error handlers of a rank.
#[derive(Debug)]
pub struct Errhandlers {
    user_defined: HandleTable<UserErrhandler>,
    /// The handler of `MPI_FILE_NULL`. It receives all file errors, because no file can be opened.
    file: Errhandler,
    /// Guest memory for a handler's arguments, which is reused. `None` while it is in use.
    scratch: Option<u32>,
}

impl Default for Errhandlers {
    fn default() -> Self {
        Self { user_defined: HandleTable::new(7), file: Errhandler::Return, scratch: None }
    }
}

/// The object on which an error is raised.
#[derive(Debug, Clone, Copy)]
enum ErrorSubject {
    Comm(i32),
    Session(i32),
    /// `MPI_FILE_NULL`, the only file handle.
    File,
    /// No object has a handler, because MPI is not initialised or is finalised.
    Nothing,
}

/// Invokes the error handler of the object that the call refers to. Returns the call's error code,
/// unless the handler terminates the rank.
pub async fn raise(
    cx: &mut CallContext<'_>,
    function: &AbiFunction,
    args: &CallArguments,
    error: MpiError,
) -> wasmtime::Result<i32> {
    let (code, reason) = match error {
        MpiError::Mpi(class, reason) => (class, reason),
        MpiError::Code(code) => (code, "a user callback returned this error code".to_owned()),
        MpiError::Terminate(error) => return Err(error),
    };
    if function.name.starts_with("MPI_T_") {
        // The functions of the tool interface do not invoke error handlers.
        return Ok(code);
    }
    let error_comm = cx.rank().p2p.error_comm.take();
    let subject = error_subject(cx.rank(), function, args);
    let handler = match (&error_comm, subject) {
        (Some(comm), _) => comm.state.lock().errhandler,
        (None, ErrorSubject::Comm(handle)) => match cx.rank().comm(handle) {
            Ok(comm) => comm.state.lock().errhandler,
            Err(_) => Errhandler::Fatal,
        },
        (None, ErrorSubject::Session(handle)) => cx.rank().env.sessions.errhandler(handle),
        (None, ErrorSubject::File) => cx.rank().env.handlers.file,
        (None, ErrorSubject::Nothing) => Errhandler::Fatal,
    };
    // The description of a predefined class would only repeat the reason.
    let label = match super::classes::name(code) {
        Some((name, _)) => name.as_bytes().to_vec(),
        None => cx.rank().env.classes.text(code).unwrap_or_default(),
    };
    let text = format!("{}: {}: {reason}", function.name, String::from_utf8_lossy(&label));
    let handle = match (&error_comm, subject) {
        (Some(comm), _) => cx.rank().handle_of(comm),
        (None, ErrorSubject::Comm(handle) | ErrorSubject::Session(handle)) => handle,
        (None, ErrorSubject::File) => c::MPI_FILE_NULL,
        (None, ErrorSubject::Nothing) => c::MPI_COMM_NULL,
    };
    match invoke_handler(cx, handler, handle, code, &text).await {
        Err(MpiError::Terminate(error)) => Err(error),
        _ => Ok(code),
    }
}

/// Selects the call's session argument if it is valid, `MPI_FILE_NULL` for a file function, or the
/// first communicator argument if it is valid. The fallback is `MPI_COMM_SELF`, or a session if MPI
/// is not initialised.
fn error_subject(rank: &MpiRank, function: &AbiFunction, args: &CallArguments) -> ErrorSubject {
    if let Some(at) = function.first_handle_index(HandleKind::Session)
        && rank.env.sessions.contains(args.i32(at))
    {
        return ErrorSubject::Session(args.i32(at));
    }
    let active = rank.phase == InitPhase::Active;
    if active && function.name.starts_with("MPI_File_") {
        return ErrorSubject::File;
    }
    let comm = function.first_handle_index(HandleKind::Comm).map(|at| args.i32(at));
    match comm {
        Some(c::MPI_COMM_WORLD | c::MPI_COMM_SELF) if !active => {}
        Some(handle) if rank.comm(handle).is_ok() => return ErrorSubject::Comm(handle),
        _ => {}
    }
    let self_has_default = rank.comm_self.state.lock().errhandler == Errhandler::Fatal;
    match active {
        // Before MPI 4, these errors were raised on `MPI_COMM_WORLD`, so older programs set a
        // handler only there.
        true if self_has_default => ErrorSubject::Comm(c::MPI_COMM_WORLD),
        true => ErrorSubject::Comm(c::MPI_COMM_SELF),
        false => rank.env.sessions.first().map_or(ErrorSubject::Nothing, ErrorSubject::Session),
    }
}

async fn invoke_handler(
    cx: &mut CallContext<'_>,
    handler: Errhandler,
    object: i32,
    code: i32,
    text: &str,
) -> Result<()> {
    match handler {
        Errhandler::Return => Ok(()),
        // Another rank caused the error, so the job keeps that rank's reason for aborting.
        Errhandler::Fatal | Errhandler::Abort if is_peer_failure(code) => {
            let endpoint = cx.rank().endpoint.clone();
            endpoint.abort(c::MPIX_ERR_PROC_FAILED, text);
            let reason = endpoint.abort_status().map_or_else(String::new, |(_, reason)| reason);
            Err(terminate_rank(&reason))
        }
        Errhandler::Fatal | Errhandler::Abort => {
            let rank = cx.rank().endpoint.rank();
            let text = format!("rank {rank}: {text}");
            Err(cx.abort(code.clamp(1, 255), &text))
        }
        Errhandler::Guest(function, _) => call_user_handler(cx, function, object, code).await,
    }
}

/// Whether an error code means that another rank failed or aborted the job.
fn is_peer_failure(code: i32) -> bool {
    [c::MPI_ERR_PROC_ABORTED, c::MPIX_ERR_PROC_FAILED, c::MPIX_ERR_PROC_FAILED_PENDING]
        .contains(&code)
}

/// Calls a user-defined handler with pointers to the object's handle and the error code.
async fn call_user_handler(
    cx: &mut CallContext<'_>,
    function: u32,
    object: i32,
    code: i32,
) -> Result<()> {
    let scratch = match cx.rank().env.handlers.scratch.take() {
        Some(scratch) => scratch,
        None => match cx.malloc(8).await? {
            Some(scratch) => scratch,
            None => {
                return error(c::MPI_ERR_NO_MEM, "failed to allocate memory for an error handler");
            }
        },
    };
    cx.memory().write_i32(scratch, object)?;
    cx.memory().write_i32(scratch + 4, code)?;
    let args = [Val::I32(scratch.cast_signed()), Val::I32((scratch + 4).cast_signed())];
    cx.call_guest(function, &args, false).await?;
    // A nested handler call may have left its own scratch memory.
    match cx.rank().env.handlers.scratch.replace(scratch) {
        Some(other) => cx.free(other).await,
        None => Ok(()),
    }
}

fn create(cx: &mut CallContext<'_>, args: &CallArguments, kind: HandleKind) -> Result<()> {
    if args.ptr(0) == 0 {
        return Err(MpiError::arg("the error handler function is a null pointer"));
    }
    let handler = UserErrhandler { function: args.ptr(0), kind, references: 1 };
    match cx.rank().env.handlers.user_defined.insert(handler) {
        Some(handle) => cx.memory().write_i32(args.ptr(1), handle),
        None => error(c::MPI_ERR_NO_MEM, "too many error handlers"),
    }
}

/// Invalidates only the handle. Objects that use the handler keep it.
fn free(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let handle = cx.memory().read_i32(args.ptr(0))?;
    if !(c::MPI_ERRORS_ARE_FATAL..=c::MPI_ERRORS_RETURN).contains(&handle) {
        let handlers = &mut cx.rank().env.handlers.user_defined;
        let Some(found) = handlers.get_mut(handle) else { return invalid_errhandler(handle) };
        found.references -= 1;
        if found.references == 0 {
            handlers.remove(handle);
        }
    }
    cx.memory().write_i32(args.ptr(0), c::MPI_ERRHANDLER_NULL)
}

fn invalid_errhandler<T>(handle: i32) -> Result<T> {
    error(c::MPI_ERR_ERRHANDLER, format!("invalid error handler {handle:#x} for this call"))
}

/// Resolves the handle of an error handler for objects of the given kind.
pub fn resolve(rank: &MpiRank, handle: i32, kind: HandleKind) -> Result<Errhandler> {
    match handle {
        c::MPI_ERRORS_ARE_FATAL => Ok(Errhandler::Fatal),
        c::MPI_ERRORS_ABORT => Ok(Errhandler::Abort),
        c::MPI_ERRORS_RETURN => Ok(Errhandler::Return),
        _ => match rank.env.handlers.user_defined.get(handle) {
            Some(user) if user.kind == kind => Ok(Errhandler::Guest(user.function, handle)),
            _ => invalid_errhandler(handle),
        },
    }
}

/// Returns a handle for an object's error handler. The program must free it.
fn acquire_handle(rank: &mut MpiRank, handler: Errhandler, kind: HandleKind) -> Result<i32> {
    let (function, set_by) = match handler {
        Errhandler::Fatal => return Ok(c::MPI_ERRORS_ARE_FATAL),
        Errhandler::Abort => return Ok(c::MPI_ERRORS_ABORT),
        Errhandler::Return => return Ok(c::MPI_ERRORS_RETURN),
        Errhandler::Guest(function, handle) => (function, handle),
    };
    let user_defined = &mut rank.env.handlers.user_defined;
    let same = |user: &UserErrhandler| user.function == function && user.kind == kind;
    let known = match user_defined.get(set_by) {
        Some(found) if same(found) => Some(set_by),
        _ => user_defined.iter().find(|(_, user)| same(user)).map(|(handle, _)| handle),
    };
    if let Some(handle) = known {
        if let Some(found) = user_defined.get_mut(handle) {
            found.references += 1;
        }
        return Ok(handle);
    }
    let inserted = user_defined.insert(UserErrhandler { function, kind, references: 1 });
    inserted.ok_or_else(|| MpiError::new(c::MPI_ERR_NO_MEM, "too many error handlers"))
}

fn comm_set(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let comm = cx.rank().comm(args.i32(0))?;
    let handler = resolve(cx.rank(), args.i32(1), HandleKind::Comm)?;
    comm.state.lock().errhandler = handler;
    if !matches!(handler, Errhandler::Fatal | Errhandler::Abort) {
        cx.state().host.on_rank_event(crate::instance::RankEvent::ToleratesFailures);
        cx.rank().endpoint.set_fault_tolerant(true);
    }
    Ok(())
}

fn comm_get(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let comm = cx.rank().comm(args.i32(0))?;
    let handler = comm.state.lock().errhandler;
    let handle = acquire_handle(cx.rank(), handler, HandleKind::Comm)?;
    cx.memory().write_i32(args.ptr(1), handle)
}

async fn comm_call(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let comm = cx.rank().comm(args.i32(0))?;
    let handler = comm.state.lock().errhandler;
    let reason = "the program called MPI_Comm_call_errhandler";
    invoke_handler(cx, handler, args.i32(0), args.i32(1), reason).await
}

fn session_set(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let handler = resolve(cx.rank(), args.i32(1), HandleKind::Session)?;
    cx.rank().env.sessions.get(args.i32(0))?.errhandler = handler;
    Ok(())
}

fn session_get(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let handler = cx.rank().env.sessions.get(args.i32(0))?.errhandler;
    let handle = acquire_handle(cx.rank(), handler, HandleKind::Session)?;
    cx.memory().write_i32(args.ptr(1), handle)
}

async fn session_call(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let handler = cx.rank().env.sessions.get(args.i32(0))?.errhandler;
    let reason = "the program called MPI_Session_call_errhandler";
    invoke_handler(cx, handler, args.i32(0), args.i32(1), reason).await
}

/// Accepts only `MPI_FILE_NULL`, the only file handle that has an error handler.
fn check_null_file(args: &CallArguments) -> Result<()> {
    match args.i32(0) {
        c::MPI_FILE_NULL => Ok(()),
        handle => error(c::MPI_ERR_FILE, format!("invalid file handle {handle:#x}")),
    }
}

fn file_set(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    check_null_file(args)?;
    cx.rank().env.handlers.file = resolve(cx.rank(), args.i32(1), HandleKind::File)?;
    Ok(())
}

fn file_get(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    check_null_file(args)?;
    let handler = cx.rank().env.handlers.file;
    let handle = acquire_handle(cx.rank(), handler, HandleKind::File)?;
    cx.memory().write_i32(args.ptr(1), handle)
}

async fn file_call(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    check_null_file(args)?;
    let handler = cx.rank().env.handlers.file;
    let reason = "the program called MPI_File_call_errhandler";
    invoke_handler(cx, handler, args.i32(0), args.i32(1), reason).await
}
