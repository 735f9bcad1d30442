//! Persistent sends and receives, and `MPI_Start`.

use std::sync::Arc;

use crate::mpi::constants as c;
use crate::mpi::context::{CallArguments, CallContext};
use crate::mpi::engine::RankRequest;
use crate::mpi::error::{MpiError, Result, error};

use super::check::{CheckedReceive, CheckedSend, USUAL, incoming, out, outgoing};
use super::finish::{RequestSlot, array};
use super::send::{SendMode, begin};
use super::{RequestEntry, RequestKind, Restartable};

#[derive(Debug)]
struct PersistentSend {
    message: CheckedSend,
    how: SendMode,
}

#[derive(Debug)]
struct PersistentReceive {
    message: CheckedReceive,
}

impl Restartable for PersistentSend {
    fn start(&self, cx: &mut CallContext<'_>) -> Result<Arc<RankRequest>> {
        begin(cx, self.message.clone(), self.how)
    }
}

impl Restartable for PersistentReceive {
    fn start(&self, cx: &mut CallContext<'_>) -> Result<Arc<RankRequest>> {
        Ok(self.message.clone().begin(cx))
    }
}

/// `MPI_Send_init` and its variants for the other send modes.
pub fn send(cx: &mut CallContext<'_>, args: &CallArguments, how: SendMode) -> Result<()> {
    let message = outgoing(cx, args, USUAL)?;
    out(args.ptr(6), "request")?;
    let comm = message.comm.clone();
    let again = Arc::new(PersistentSend { message, how });
    let entry = RequestEntry::Persistent { again, active: None };
    let handle = cx.rank().p2p.insert_message(&comm, entry, RequestKind::Send)?;
    cx.memory().write_i32(args.ptr(6), handle)
}

/// `MPI_Recv_init`
pub fn receive(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let message = incoming(cx, args, USUAL)?;
    out(args.ptr(6), "request")?;
    let comm = message.comm.clone();
    let again = Arc::new(PersistentReceive { message });
    let entry = RequestEntry::Persistent { again, active: None };
    let handle = cx.rank().p2p.insert_message(&comm, entry, RequestKind::Receive)?;
    cx.memory().write_i32(args.ptr(6), handle)
}

/// `MPI_Start`
pub fn start(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let place = RequestSlot::read(cx, args.ptr(0))?;
    start_one(cx, place.handle)
}

/// `MPI_Startall`
pub fn start_all(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let handles = array(cx, args.int(0), args.ptr(1))?;
    // Validate all requests before starting any.
    handles.iter().try_for_each(|handle| startable(cx, *handle).map(drop))?;
    handles.iter().try_for_each(|handle| start_one(cx, *handle))
}

fn startable(cx: &mut CallContext<'_>, handle: i32) -> Result<Arc<dyn Restartable>> {
    match &cx.rank().p2p.request(handle)?.entry {
        RequestEntry::Persistent { again, active: None } => Ok(again.clone()),
        RequestEntry::Persistent { .. } => {
            error(c::MPI_ERR_REQUEST, "the request is already active")
        }
        _ => error(c::MPI_ERR_REQUEST, "the request is not a persistent request"),
    }
}

fn start_one(cx: &mut CallContext<'_>, handle: i32) -> Result<()> {
    let again = match startable(cx, handle) {
        Ok(again) => again,
        Err(error) => return Err(blamed(cx, handle, error)),
    };
    match again.start(cx) {
        Ok(request) => {
            if let RequestEntry::Persistent { active, .. } =
                &mut cx.rank().p2p.request_mut(handle)?.entry
            {
                *active = Some(request);
            }
            Ok(())
        }
        Err(error) => Err(blamed(cx, handle, error)),
    }
}

/// Directs an error to the handler of the request's communicator.
fn blamed(cx: &mut CallContext<'_>, handle: i32, error: MpiError) -> MpiError {
    let p2p = &mut cx.rank().p2p;
    p2p.blame = p2p.requests.get(handle).and_then(|held| held.comm.clone());
    error
}
