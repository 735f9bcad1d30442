//! Buffered sends. The host stores the message data; the buffer that the program attaches only
//! limits how much may be pending.
//!
//! A message counts against its buffer with its size plus `MPI_BSEND_OVERHEAD`, until the receiving
//! side has accepted it. Small messages are accepted eagerly, so a detach need not wait for their
//! receives.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::api::context::CallContext;
use crate::api::p2p::tasks::RankTasks;
use crate::comm::Communicator;
use crate::constants as c;
use crate::engine::{RankRequest, RequestStatus, SendCompletion, SendPayload};
use crate::error::{MpiError, Result, error};
use crate::image::persist;

use super::RequestEntry;
use super::check::{CheckedSend, check_non_null};
use super::sendrecv::copy_to_host;
use super::status::write_count;

/// The maximum number of buffers that a rank may have attached.
const MAX_BUFFERS: usize = 4096;
/// The capacity in bytes of `MPI_BUFFER_AUTOMATIC`.
const AUTOMATIC_CAPACITY: u64 = 256 << 20;
/// The bytes that each message uses in addition to its data.
const OVERHEAD: u64 = c::MPI_BSEND_OVERHEAD as u64;

/// The object to which a buffer is attached.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum BufferOwner {
    Process,
    /// A communicator, identified by its context.
    Comm(u64),
    /// A session, identified by its handle.
    Session(i32),
}

#[derive(Debug, Default)]
pub struct AttachedBuffers {
    by_owner: BTreeMap<BufferOwner, AttachedBuffer>,
}

#[derive(Debug)]
struct AttachedBuffer {
    address: u32,
    size: u64,
    /// Pending messages, with the number of bytes that each uses.
    messages: Vec<(u64, Arc<RankRequest>)>,
}

impl AttachedBuffer {
    fn is_automatic(&self) -> bool {
        self.address.cast_signed() == c::MPI_BUFFER_AUTOMATIC
    }

    /// Removes completed messages, and returns the remaining capacity.
    fn free_bytes(&mut self) -> u64 {
        self.messages.retain(|(_, request)| !request.is_done());
        let used: u64 = self.messages.iter().map(|(bytes, _)| bytes).sum();
        let size = if self.is_automatic() { AUTOMATIC_CAPACITY } else { self.size };
        size.saturating_sub(used)
    }

    fn overlaps(&self, address: u32, size: u64) -> bool {
        let (one, other) = (u64::from(self.address), u64::from(address));
        !self.is_automatic() && one < other + size && other < one + self.size
    }

    fn pending_requests(&mut self) -> Vec<Arc<RankRequest>> {
        self.free_bytes();
        self.messages.iter().map(|(_, request)| request.clone()).collect()
    }
}

impl AttachedBuffers {
    /// Selects the buffer for a send: that of the communicator, or else of its session, or else of
    /// the process.
    fn select(&mut self, comm: &Communicator) -> Option<&mut AttachedBuffer> {
        use BufferOwner::{Comm, Process, Session};
        let owners = [Comm(comm.context), Session(comm.session), Process];
        let owner = owners.into_iter().find(|owner| self.by_owner.contains_key(owner))?;
        self.by_owner.get_mut(&owner)
    }

    fn attach(&mut self, owner: BufferOwner, address: u32, size: u64) -> Result<()> {
        if self.by_owner.contains_key(&owner) {
            return error(c::MPI_ERR_BUFFER, "a buffer is already attached; detach it first");
        }
        if self.by_owner.len() >= MAX_BUFFERS {
            let reason = format!("too many attached buffers (the maximum is {MAX_BUFFERS})");
            return error(c::MPI_ERR_BUFFER, reason);
        }
        let automatic = address.cast_signed() == c::MPI_BUFFER_AUTOMATIC;
        if !automatic && self.by_owner.values().any(|other| other.overlaps(address, size)) {
            return error(c::MPI_ERR_BUFFER, "the buffer overlaps another attached buffer");
        }
        self.by_owner.insert(owner, AttachedBuffer { address, size, messages: Vec::new() });
        Ok(())
    }

    /// Removes a buffer, and returns its pending messages.
    pub fn release(&mut self, owner: BufferOwner) -> Vec<Arc<RankRequest>> {
        self.by_owner.remove(&owner).map_or_else(Vec::new, |mut buffer| buffer.pending_requests())
    }

    fn get(&mut self, owner: BufferOwner) -> Result<&mut AttachedBuffer> {
        let not_attached = || MpiError::new(c::MPI_ERR_BUFFER, "no buffer is attached");
        self.by_owner.get_mut(&owner).ok_or_else(not_attached)
    }
}

/// Starts a buffered send. The returned request is already complete.
pub fn start_send(cx: &mut CallContext<'_>, message: CheckedSend) -> Result<Arc<RankRequest>> {
    let Some(destination) = message.destination else {
        return Ok(RankRequest::completed(RequestStatus::EMPTY));
    };
    let needed = message.span.bytes().saturating_add(OVERHEAD);
    let Some(buffer) = cx.rank().p2p.buffers.select(&message.comm) else {
        return error(c::MPI_ERR_BUFFER, "no buffer is attached; call MPI_Buffer_attach first");
    };
    let free = buffer.free_bytes();
    if needed > free {
        let reason =
            format!("the message needs {needed} bytes, but the attached buffer has {free} free");
        return error(c::MPI_ERR_BUFFER, reason);
    }
    let payload = SendPayload::Host(copy_to_host(&message)?);
    let request =
        cx.rank().endpoint.send(destination, message.envelope, payload, SendCompletion::Standard);
    if let Some(buffer) = cx.rank().p2p.buffers.select(&message.comm) {
        buffer.messages.push((needed, request));
    }
    Ok(RankRequest::completed(RequestStatus::EMPTY))
}

/// Waits for all sends that the program can no longer wait for itself: buffered sends, sends whose
/// requests were freed, and sends that completed locally but have not left the node. `MPI_Finalize`
/// calls it.
pub async fn drain(cx: &mut CallContext<'_>) {
    let buffered = cx.rank().endpoint.buffered_sends();
    let p2p = &mut cx.rank().p2p;
    let mut pending = std::mem::take(&mut p2p.orphans);
    pending.extend(buffered);
    for buffer in p2p.buffers.by_owner.values_mut() {
        pending.extend(buffer.pending_requests());
    }
    cx.wait(all_done(pending)).await;
    // This node may stop as soon as the rank has exited.
    let endpoint = cx.rank().endpoint.clone();
    cx.wait(endpoint.wait_for_payloads()).await;
}

pub(super) async fn all_done(pending: Vec<Arc<RankRequest>>) {
    for request in pending {
        request.done().await;
    }
}

/// The object whose buffer a call refers to.
#[derive(Clone, Copy)]
pub enum OwnerHandle {
    Process,
    Comm(i32),
    Session(i32),
}

fn owner_arg(cx: &mut CallContext<'_>, owner: OwnerHandle) -> Result<BufferOwner> {
    match owner {
        OwnerHandle::Process => Ok(BufferOwner::Process),
        OwnerHandle::Comm(comm) => Ok(BufferOwner::Comm(cx.rank().comm(comm)?.context)),
        OwnerHandle::Session(session) => {
            cx.rank().env.sessions.get(session).map(|_| BufferOwner::Session(session))
        }
    }
}

/// `MPI_Buffer_attach` and its communicator and session variants.
pub fn attach(cx: &mut CallContext<'_>, owner: OwnerHandle, address: u32, size: i64) -> Result<()> {
    let owner = owner_arg(cx, owner)?;
    let Ok(size) = u64::try_from(size) else {
        return error(c::MPI_ERR_ARG, format!("invalid buffer size {size}"));
    };
    if address.cast_signed() != c::MPI_BUFFER_AUTOMATIC {
        if address == 0 && size > 0 {
            return error(c::MPI_ERR_BUFFER, "the buffer is a null pointer");
        }
        // The buffer must lie in guest memory, which bounds how much the host stores for it.
        let end = u64::from(address).saturating_add(size);
        cx.memory().read_vec(end, 0)?;
    }
    cx.rank().p2p.buffers.attach(owner, address, size)
}

/// `MPI_Buffer_detach` and its communicator and session variants.
pub async fn detach(
    cx: &mut CallContext<'_>,
    owner: OwnerHandle,
    buffer_addr: u32,
    size_addr: u32,
    large: bool,
) -> Result<()> {
    let owner = owner_arg(cx, owner)?;
    check_non_null(buffer_addr, "buffer_addr")?;
    check_non_null(size_addr, "size")?;
    let pending = cx.rank().p2p.buffers.get(owner)?.pending_requests();
    cx.wait_or_stop(&[], all_done(pending)).await?;
    let Some(buffer) = cx.rank().p2p.buffers.by_owner.remove(&owner) else { return Ok(()) };
    cx.write_pointer(buffer_addr, buffer.address)?;
    // The size that was passed with `MPI_BUFFER_AUTOMATIC` is ignored.
    let size = if buffer.is_automatic() { 0 } else { buffer.size };
    write_count(cx, size_addr, Some(size), large)
}

/// `MPI_Buffer_flush` and its communicator and session variants.
pub async fn flush(cx: &mut CallContext<'_>, owner: OwnerHandle) -> Result<()> {
    let owner = owner_arg(cx, owner)?;
    let pending = cx.rank().p2p.buffers.get(owner)?.pending_requests();
    cx.wait_or_stop(&[], all_done(pending)).await?;
    Ok(())
}

/// `MPI_Buffer_iflush` and its communicator and session variants.
pub fn iflush(cx: &mut CallContext<'_>, owner: OwnerHandle, output: u32) -> Result<()> {
    let owner = owner_arg(cx, owner)?;
    check_non_null(output, "request")?;
    let pending = cx.rank().p2p.buffers.get(owner)?.pending_requests();
    cx.rank().p2p.check_capacity()?;
    let request = RankRequest::pending();
    if pending.is_empty() {
        request.complete(RequestStatus::EMPTY, None);
    } else {
        let request = request.clone();
        RankTasks::spawn(cx, async move {
            all_done(pending).await;
            request.complete(RequestStatus::EMPTY, None);
        });
    }
    let handle = cx.rank().p2p.insert(RequestEntry::Once(request))?;
    cx.memory().write_i32(output, handle)
}

persist! { enum BufferOwner { 0 => Process, 1 => Comm(context), 2 => Session(handle) } }
persist! { struct AttachedBuffers { by_owner } }
persist! { struct AttachedBuffer { address, size, messages } }
