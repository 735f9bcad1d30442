//! Error handlers: their handles, and their invocation.

use faasm_instance::CallbackArgument;
use faasm_instance::{PeerFailure, RankEvent};

use super::error_subject::ErrorSubject::{self, Comm, File, Session, Win};
use crate::abi::{AbiFunction, HandleKind};
use crate::api::context::{CallContext, terminate_rank};
use crate::api::handler::{HandlerTable, handlers};
use crate::api::rank::MpiRank;
use crate::arguments::*;
use crate::comm::Errhandler;
use crate::constants as c;
use crate::error::{MpiError, Result, error};
use crate::handles::HandleTable;
use crate::image::persist;

pub const TABLE: HandlerTable = handlers! {
    MPI_Comm_create_errhandler => Now(|cx, args| create(cx, args, HandleKind::Comm)),
    MPI_Win_create_errhandler => Now(|cx, args| create(cx, args, HandleKind::Win)),
    MPI_File_create_errhandler => Now(|cx, args| create(cx, args, HandleKind::File)),
    MPI_Session_create_errhandler => Now(|cx, args| create(cx, args, HandleKind::Session)),
    MPI_Errhandler_free => Now(free),
    MPI_Comm_set_errhandler => Now(|cx, args| set(cx, Comm(args.comm), args.errhandler)),
    MPI_Comm_get_errhandler => Now(|cx, args| get(cx, Comm(args.comm), args.errhandler)),
    MPI_Comm_call_errhandler => Wait(|cx, args| call(cx, Comm(args.comm), args.errorcode)),
    MPI_Win_set_errhandler => Now(|cx, args| set(cx, Win(args.win), args.errhandler)),
    MPI_Win_get_errhandler => Now(|cx, args| get(cx, Win(args.win), args.errhandler)),
    MPI_Win_call_errhandler => Wait(|cx, args| call(cx, Win(args.win), args.errorcode)),
    MPI_File_set_errhandler => Now(|cx, args| set(cx, File(args.file), args.errhandler)),
    MPI_File_get_errhandler => Now(|cx, args| get(cx, File(args.file), args.errhandler)),
    MPI_File_call_errhandler => Wait(|cx, args| call(cx, File(args.fh), args.errorcode)),
    MPI_Session_set_errhandler => Now(|cx, args| set(cx, Session(args.session), args.errhandler)),
    MPI_Session_get_errhandler => Now(|cx, args| get(cx, Session(args.session), args.errhandler)),
    MPI_Session_call_errhandler => Wait(|cx, args| call(cx, Session(args.session), args.errorcode)),
};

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
    user_defined: HandleTable<UserErrhandler, 7>,
    /// The handler of `MPI_FILE_NULL`, which newly opened files inherit.
    pub file: Errhandler,
    /// Guest memory for a handler's arguments, which is reused. `None` while it is in use.
    scratch: Option<u32>,
}

impl Default for Errhandlers {
    fn default() -> Self {
        Self { user_defined: HandleTable::default(), file: Errhandler::Return, scratch: None }
    }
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
        // The tool interface invokes no error handlers, and has one code for invalid arguments.
        return Ok(if code < c::MPI_T_ERR_CANNOT_INIT { c::MPI_T_ERR_INVALID } else { code });
    }
    let (handler, handle) = super::error_subject::select_handler(cx, function, args);
    // The description of a predefined class would only repeat the reason.
    let label = match super::classes::name(code) {
        Some((name, _)) => name.as_bytes().to_vec(),
        None => cx.rank().env.classes.text(code).unwrap_or_default(),
    };
    let text = format!("{}: {}: {reason}", function.name, String::from_utf8_lossy(&label));
    let follows_peer = is_peer_failure(code) && !matches!(handler, Errhandler::Guest(..));
    match invoke_handler(cx, handler, handle, code, &text).await {
        Err(MpiError::Terminate(error)) if follows_peer => {
            Err(error.context(PeerFailure { function: function.name }))
        }
        Err(MpiError::Terminate(error)) => Err(error),
        _ => Ok(code),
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
    let args = [scratch, scratch + 4].map(CallbackArgument::address);
    cx.call_guest(function, &args, false).await?;
    // A nested handler call may have left its own scratch memory.
    match cx.rank().env.handlers.scratch.replace(scratch) {
        Some(other) => cx.free(other).await,
        None => Ok(()),
    }
}

fn create(
    cx: &mut CallContext<'_>,
    args: MPI_Comm_create_errhandler,
    kind: HandleKind,
) -> Result<()> {
    if args.errhandler_fn == 0 {
        return Err(MpiError::arg("the error handler function is a null pointer"));
    }
    let handler = UserErrhandler { function: args.errhandler_fn, kind, references: 1 };
    match cx.rank().env.handlers.user_defined.insert(handler) {
        Some(handle) => cx.memory().write_i32(args.errhandler, handle),
        None => error(c::MPI_ERR_NO_MEM, "too many error handlers"),
    }
}

/// Invalidates only the handle. Objects that use the handler keep it.
fn free(cx: &mut CallContext<'_>, args: MPI_Errhandler_free) -> Result<()> {
    let handle = cx.memory().read_i32(args.errhandler)?;
    if !(c::MPI_ERRORS_ARE_FATAL..=c::MPI_ERRORS_RETURN).contains(&handle) {
        let handlers = &mut cx.rank().env.handlers.user_defined;
        let Some(found) = handlers.get_mut(handle) else { return invalid_errhandler(handle) };
        found.references -= 1;
        if found.references == 0 {
            handlers.remove(handle);
        }
    }
    cx.memory().write_i32(args.errhandler, c::MPI_ERRHANDLER_NULL)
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

fn set(cx: &mut CallContext<'_>, subject: ErrorSubject, errhandler: i32) -> Result<()> {
    subject.errhandler(cx.rank())?;
    let handler = resolve(cx.rank(), errhandler, subject.kind())?;
    subject.set_errhandler(cx.rank(), handler)?;
    // Errors of files return by default, so a program that asks for that has not prepared for the
    // failure of other ranks.
    let communicates = matches!(subject, ErrorSubject::Comm(_) | ErrorSubject::Win(_));
    let handles_errors = !matches!(handler, Errhandler::Fatal | Errhandler::Abort);
    // A job with checkpoints restarts after a failure, instead of continuing without some ranks.
    if communicates && handles_errors && !cx.state().has_checkpoints() {
        cx.state().host.on_rank_event(RankEvent::ToleratesFailures);
        cx.rank().endpoint.set_fault_tolerant(true);
    }
    Ok(())
}

fn get(cx: &mut CallContext<'_>, subject: ErrorSubject, errhandler: u32) -> Result<()> {
    let handler = subject.errhandler(cx.rank())?;
    let handle = acquire_handle(cx.rank(), handler, subject.kind())?;
    cx.memory().write_i32(errhandler, handle)
}

async fn call(cx: &mut CallContext<'_>, subject: ErrorSubject, errorcode: i32) -> Result<()> {
    let handler = subject.errhandler(cx.rank())?;
    let reason = format!("the program called MPI_{:?}_call_errhandler", subject.kind());
    invoke_handler(cx, handler, subject.handle(), errorcode, &reason).await
}

persist! { struct Errhandlers { user_defined, file, scratch } }
persist! { struct UserErrhandler { function, kind, references } }
persist! {
    enum HandleKind {
        0 => Comm,
        1 => Group,
        2 => Datatype,
        3 => Op,
        4 => Request,
        5 => Message,
        6 => Errhandler,
        7 => Info,
        8 => Win,
        9 => File,
        10 => Session,
    }
}
