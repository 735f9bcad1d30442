//! Persistent sends and receives, and `MPI_Start`.

use std::sync::Arc;

use crate::mpi::constants as c;
use crate::mpi::context::{CallArguments, CallContext};
use crate::mpi::engine::RankRequest;
use crate::mpi::error::{MpiError, Result, error};

use super::check::{
    CheckedReceive, CheckedSend, STANDARD_POSITIONS, check_non_null, check_receive, check_send,
};
use super::completion::{RequestRef, read_handles};
use super::send::{SendMode, start_send};
use super::{PersistentOperation, RequestEntry, RequestKind};

#[derive(Debug)]
struct PersistentSend {
    message: CheckedSend,
    mode: SendMode,
}

#[derive(Debug)]
struct PersistentReceive {
    message: CheckedReceive,
}

impl PersistentOperation for PersistentSend {
    fn start(&self, cx: &mut CallContext<'_>) -> Result<Arc<RankRequest>> {
        start_send(cx, self.message.clone(), self.mode)
    }
}

impl PersistentOperation for PersistentReceive {
    fn start(&self, cx: &mut CallContext<'_>) -> Result<Arc<RankRequest>> {
        Ok(self.message.clone().start(cx))
    }
}

/// `MPI_Send_init` and its variants for the other send modes.
pub fn send_init(cx: &mut CallContext<'_>, args: &CallArguments, mode: SendMode) -> Result<()> {
    let message = check_send(cx, args, STANDARD_POSITIONS)?;
    check_non_null(args.ptr(6), "request")?;
    let comm = message.comm.clone();
    let operation = Arc::new(PersistentSend { message, mode });
    let entry = RequestEntry::Persistent { operation, active: None };
    let handle = cx.rank().p2p.insert_message(&comm, entry, RequestKind::Send)?;
    cx.memory().write_i32(args.ptr(6), handle)
}

/// `MPI_Recv_init`
pub fn receive_init(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let message = check_receive(cx, args, STANDARD_POSITIONS)?;
    check_non_null(args.ptr(6), "request")?;
    let comm = message.comm.clone();
    let operation = Arc::new(PersistentReceive { message });
    let entry = RequestEntry::Persistent { operation, active: None };
    let handle = cx.rank().p2p.insert_message(&comm, entry, RequestKind::Receive)?;
    cx.memory().write_i32(args.ptr(6), handle)
}

/// `MPI_Start`
pub fn start(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let reference = RequestRef::read(cx, args.ptr(0))?;
    start_one(cx, reference.handle)
}

/// `MPI_Startall`
pub fn start_all(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let handles = read_handles(cx, args.int(0), args.ptr(1))?;
    // Validate all requests before starting any.
    handles.iter().try_for_each(|handle| inactive_operation(cx, *handle).map(drop))?;
    handles.iter().try_for_each(|handle| start_one(cx, *handle))
}

fn inactive_operation(
    cx: &mut CallContext<'_>,
    handle: i32,
) -> Result<Arc<dyn PersistentOperation>> {
    match &cx.rank().p2p.request(handle)?.entry {
        RequestEntry::Persistent { operation, active: None } => Ok(operation.clone()),
        RequestEntry::Persistent { .. } => {
            error(c::MPI_ERR_REQUEST, "the request is already active")
        }
        _ => error(c::MPI_ERR_REQUEST, "the request is not a persistent request"),
    }
}

fn start_one(cx: &mut CallContext<'_>, handle: i32) -> Result<()> {
    let operation = match inactive_operation(cx, handle) {
        Ok(operation) => operation,
        Err(error) => return Err(attribute_error(cx, handle, error)),
    };
    match operation.start(cx) {
        Ok(request) => {
            if let RequestEntry::Persistent { active, .. } =
                &mut cx.rank().p2p.request_mut(handle)?.entry
            {
                *active = Some(request);
            }
            Ok(())
        }
        Err(error) => Err(attribute_error(cx, handle, error)),
    }
}

/// Directs an error to the handler of the request's communicator.
fn attribute_error(cx: &mut CallContext<'_>, handle: i32, error: MpiError) -> MpiError {
    let p2p = &mut cx.rank().p2p;
    p2p.error_comm = p2p.requests.get(handle).and_then(|registered| registered.comm.clone());
    error
}
