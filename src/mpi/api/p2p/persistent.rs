//! Persistent sends and receives, and `MPI_Start`.

use std::sync::Arc;

use crate::api::context::CallContext;
use crate::arguments::*;
use crate::constants as c;
use crate::engine::RankRequest;
use crate::error::{Result, error};
use crate::image::{ImageWriter, persist};

use super::check::{CheckedReceive, CheckedSend, check_non_null, check_receive, check_send};
use super::completion::{RequestRef, read_handles};
use super::send::{SendMode, start_send};
use super::{PersistentKind, PersistentOperation, RequestEntry, RequestKind};

#[derive(Debug)]
pub struct PersistentSend {
    message: CheckedSend,
    mode: SendMode,
}

impl PersistentOperation for PersistentSend {
    fn save_with_kind(&self, image: &mut ImageWriter) {
        image.write(&PersistentKind::Send).write(self);
    }

    fn start(&self, cx: &mut CallContext<'_>) -> Result<Arc<RankRequest>> {
        start_send(cx, self.message.clone(), self.mode)
    }
}

impl PersistentOperation for CheckedReceive {
    fn save_with_kind(&self, image: &mut ImageWriter) {
        image.write(&PersistentKind::Receive).write(self);
    }

    fn start(&self, cx: &mut CallContext<'_>) -> Result<Arc<RankRequest>> {
        Ok(CheckedReceive::start(self.clone(), cx))
    }
}

/// `MPI_Send_init` and its variants for the other send modes.
pub fn send_init(cx: &mut CallContext<'_>, args: MPI_Send_init, mode: SendMode) -> Result<()> {
    let message = check_send(cx, args.typed_buf(), args.dest, args.tag, args.comm)?;
    check_non_null(args.request, "request")?;
    let comm = message.comm.clone();
    let operation = Arc::new(PersistentSend { message, mode });
    let entry = RequestEntry::Persistent { operation, active: None };
    let handle = cx.rank().p2p.insert_message(&comm, entry, RequestKind::Send)?;
    cx.memory().write_i32(args.request, handle)
}

pub fn receive_init(cx: &mut CallContext<'_>, args: MPI_Recv_init) -> Result<()> {
    let message = check_receive(cx, args.typed_buf(), args.source, args.tag, args.comm)?;
    check_non_null(args.request, "request")?;
    let comm = message.comm.clone();
    let entry = RequestEntry::Persistent { operation: Arc::new(message), active: None };
    let handle = cx.rank().p2p.insert_message(&comm, entry, RequestKind::Receive)?;
    cx.memory().write_i32(args.request, handle)
}

pub fn start(cx: &mut CallContext<'_>, args: MPI_Start) -> Result<()> {
    let reference = RequestRef::read(cx, args.request)?;
    start_one(cx, reference.handle)
}

pub fn start_all(cx: &mut CallContext<'_>, args: MPI_Startall) -> Result<()> {
    let handles = read_handles(cx, args.count.into(), args.array_of_requests)?;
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
    let started = inactive_operation(cx, handle).and_then(|operation| operation.start(cx));
    let p2p = &mut cx.rank().p2p;
    if started.is_err() {
        // Direct the error to the handler of the request's communicator.
        p2p.error_comm = p2p.requests.get(handle).and_then(|registered| registered.comm.clone());
    }
    let request = started?;
    if let RequestEntry::Persistent { active, .. } = &mut p2p.request_mut(handle)?.entry {
        *active = Some(request);
    }
    Ok(())
}

persist! { struct PersistentSend { message, mode } }
