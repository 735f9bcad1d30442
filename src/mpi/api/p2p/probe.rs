//! Probes, matching probes and matched receives.

use std::sync::Arc;

use crate::mpi::comm::Communicator;
use crate::mpi::constants as c;
use crate::mpi::context::{CallArguments, CallContext};
use crate::mpi::engine::{
    MatchPattern, MemorySpan, ProbeResult, ProbedMessage, RankRequest, RequestStatus, SendTarget,
};
use crate::mpi::error::{Result, error};

use super::check::{ArgumentPositions, buffer, elements, out, pattern, went_well, what_failed};
use super::status::{OF_NOBODY, write_status};
use super::test::in_vain;
use super::{MAX_REQUESTS, RequestEntry, RequestKind};

/// A message that a matching probe has removed from the queue.
#[derive(Debug)]
pub struct MatchedMessage {
    message: ProbedMessage,
    comm: Arc<Communicator>,
}

/// The positions in `MPI_Mrecv` and `MPI_Imrecv`, which have no peer, tag or communicator argument.
const TAKEN: ArgumentPositions =
    ArgumentPositions { buffer: 0, count: 1, datatype: 2, peer: 0, tag: 0, comm: 0 };

fn status_of(found: &ProbeResult) -> RequestStatus {
    RequestStatus {
        source: i32::try_from(found.envelope.source).unwrap_or(c::MPI_ANY_SOURCE),
        tag: found.envelope.tag,
        bytes: found.bytes,
        ..RequestStatus::EMPTY
    }
}

/// Parses the source, tag and communicator arguments.
fn asked(
    cx: &mut CallContext<'_>,
    args: &CallArguments,
) -> Result<(Arc<Communicator>, Option<MatchPattern>)> {
    let comm = cx.rank().comm(args.i32(2))?;
    let pattern = pattern(&comm, args.i32(0), args.i32(1))?;
    Ok((comm, pattern))
}

fn look(cx: &mut CallContext<'_>, pattern: &MatchPattern) -> Result<Option<ProbeResult>> {
    match cx.rank().endpoint.look(pattern) {
        Ok(found) => Ok(found),
        Err(class) => error(class, what_failed(class)),
    }
}

async fn wait(cx: &mut CallContext<'_>, pattern: &MatchPattern) -> Result<ProbeResult> {
    let endpoint = cx.rank().endpoint.clone();
    match cx.wait(endpoint.wait_probe(pattern)).await {
        Ok(found) => Ok(found),
        Err(class) => error(class, what_failed(class)),
    }
}

/// `MPI_Probe`
pub async fn probe(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let (_, pattern) = asked(cx, args)?;
    let status = match pattern {
        Some(pattern) => status_of(&wait(cx, &pattern).await?),
        None => OF_NOBODY,
    };
    write_status(cx.memory(), args.ptr(3), &status, false)
}

/// `MPI_Iprobe`
pub async fn iprobe(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let (_, pattern) = asked(cx, args)?;
    out(args.ptr(3), "flag")?;
    let status = match pattern {
        Some(pattern) => look(cx, &pattern)?.map(|found| status_of(&found)),
        None => Some(OF_NOBODY),
    };
    match status {
        None => in_vain(cx, args.ptr(3)).await,
        Some(status) => {
            cx.memory().write_i32(args.ptr(3), 1)?;
            write_status(cx.memory(), args.ptr(4), &status, false)
        }
    }
}

/// `MPI_Mprobe`
pub async fn mprobe(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let (comm, pattern) = asked(cx, args)?;
    out(args.ptr(3), "message")?;
    has_room(cx)?;
    let Some(pattern) = pattern else {
        return give_nobody(cx, args.ptr(3), args.ptr(4));
    };
    loop {
        // Another thread or a failure may remove the message after the wait.
        wait(cx, &pattern).await?;
        if let Some((found, message)) = cx.rank().endpoint.take(&pattern) {
            return give(cx, &found, MatchedMessage { message, comm }, args.ptr(3), args.ptr(4));
        }
    }
}

/// `MPI_Improbe`
pub async fn improbe(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let (comm, pattern) = asked(cx, args)?;
    out(args.ptr(3), "flag")?;
    out(args.ptr(4), "message")?;
    has_room(cx)?;
    let Some(pattern) = pattern else {
        cx.memory().write_i32(args.ptr(3), 1)?;
        return give_nobody(cx, args.ptr(4), args.ptr(5));
    };
    look(cx, &pattern)?;
    match cx.rank().endpoint.take(&pattern) {
        None => in_vain(cx, args.ptr(3)).await,
        Some((found, message)) => {
            cx.memory().write_i32(args.ptr(3), 1)?;
            give(cx, &found, MatchedMessage { message, comm }, args.ptr(4), args.ptr(5))
        }
    }
}

fn has_room(cx: &mut CallContext<'_>) -> Result<()> {
    match cx.rank().p2p.messages.iter().nth(MAX_REQUESTS - 1) {
        None => Ok(()),
        Some(_) => error(c::MPI_ERR_OTHER, "too many matched messages have not been received"),
    }
}

fn give_nobody(cx: &mut CallContext<'_>, message: u32, status: u32) -> Result<()> {
    cx.memory().write_i32(message, c::MPI_MESSAGE_NO_PROC)?;
    write_status(cx.memory(), status, &OF_NOBODY, false)
}

fn give(
    cx: &mut CallContext<'_>,
    found: &ProbeResult,
    taken: MatchedMessage,
    message: u32,
    status: u32,
) -> Result<()> {
    let Some(handle) = cx.rank().p2p.messages.insert(taken) else {
        return error(c::MPI_ERR_OTHER, "too many matched messages have not been received");
    };
    cx.memory().write_i32(message, handle)?;
    write_status(cx.memory(), status, &status_of(found), false)
}

/// Starts a matched receive, and sets the program's handle to `MPI_MESSAGE_NULL`.
fn begin(
    cx: &mut CallContext<'_>,
    args: &CallArguments,
) -> Result<(Arc<RankRequest>, Option<Arc<Communicator>>)> {
    out(args.ptr(3), "message")?;
    let handle = cx.memory().read_i32(args.ptr(3))?;
    let nobody = handle == c::MPI_MESSAGE_NO_PROC;
    let comm = match cx.rank().p2p.messages.get(handle) {
        Some(taken) => Some(taken.comm.clone()),
        None if nobody => None,
        None => return error(c::MPI_ERR_REQUEST, format!("invalid message handle {handle:#x}")),
    };
    cx.rank().p2p.blame.clone_from(&comm);
    let span: MemorySpan = elements(cx, args, TAKEN)?;
    buffer(&span, args.i32(2), false)?;
    cx.rank().p2p.has_room()?;
    cx.rank().p2p.blame = None;
    cx.memory().write_i32(args.ptr(3), c::MPI_MESSAGE_NULL)?;
    let request = match cx.rank().p2p.messages.remove(handle) {
        Some(taken) => cx.rank().endpoint.receive_taken(taken.message, SendTarget::Guest(span)),
        None => RankRequest::completed(OF_NOBODY),
    };
    Ok((request, comm))
}

/// `MPI_Mrecv`
pub async fn receive(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let (request, comm) = begin(cx, args)?;
    let status = cx.wait(request.done()).await;
    write_status(cx.memory(), args.ptr(4), &status, false)?;
    if status.error != c::MPI_SUCCESS {
        cx.rank().p2p.blame = comm;
    }
    went_well(&status)
}

/// `MPI_Imrecv`
pub fn started(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    out(args.ptr(4), "request")?;
    let (request, comm) = begin(cx, args)?;
    let p2p = &mut cx.rank().p2p;
    let handle = match comm {
        // The message is already matched, so cancelling the request has no effect.
        Some(comm) => {
            p2p.insert_message(&comm, RequestEntry::Once(request), RequestKind::Receive)?
        }
        None => p2p.insert(RequestEntry::Once(request))?,
    };
    cx.memory().write_i32(args.ptr(4), handle)
}
