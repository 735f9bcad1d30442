//! Calls user-defined reduction operations. Only the rank itself can run guest code, so a
//! collective queues a request, which the rank serves during an MPI call. The operands are unpacked
//! into guest memory in the layout of their datatype, whose handle is passed to the function.

use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};

use faasm_instance::CallbackArgument;
use faasm_wire::function::FunctionSettings;
use parking_lot::Mutex;

use crate::api::context::CallContext;
use crate::api::types;
use crate::coll::buffers::{extent_of, pack, unpack};
use crate::coll::combine::{Combiner, UserOp};
use crate::coll::queue::{UserOpQueue, UserOpRequest};
use crate::constants as c;
use crate::engine::MemorySpan;
use crate::error::{MpiError, Result};

/// The threads of a rank that can apply an operation while they wait. A request wakes all of them,
/// because any one may have stopped waiting.
#[derive(Debug, Default)]
pub struct UserOpWaiters(Mutex<Vec<Waker>>);

/// Bounds the list of wakers. Above it, all are woken, and the threads that still wait register
/// again.
const MAX_WAITERS: usize = 2 * FunctionSettings::MAX_THREADS as usize;

impl UserOpWaiters {
    /// Takes the next request, or registers the task to be woken when one arrives.
    pub fn poll(
        self: &Arc<Self>,
        queue: &UserOpQueue,
        context: &Context<'_>,
    ) -> Poll<UserOpRequest> {
        let mut wakers = self.0.lock();
        if !wakers.iter().any(|known| known.will_wake(context.waker())) {
            wakers.push(context.waker().clone());
        }
        let is_over_limit = wakers.len() > MAX_WAITERS;
        drop(wakers);
        if is_over_limit {
            self.wake_by_ref();
        }
        queue.poll(&Context::from_waker(&Waker::from(self.clone())))
    }
}

impl Wake for UserOpWaiters {
    fn wake(self: Arc<Self>) {
        let wakers = std::mem::take(&mut *self.0.lock());
        wakers.into_iter().for_each(Waker::wake);
    }
}

/// Applies all operations that running collectives have queued.
pub async fn apply_queued_ops(cx: &mut CallContext<'_>) {
    // MPI calls made from inside an operation do not start other operations.
    if !cx.rank().coll.queue.is_used() || cx.state().callback_depth > 1 {
        return;
    }
    let queue = cx.rank().coll.queue.clone();
    while let Some(request) = queue.pop() {
        apply_queued_op(cx, request).await;
    }
}

/// Applies one queued operation. If the function traps or exits, the rank terminates at the end of
/// its current MPI call.
pub async fn apply_queued_op(cx: &mut CallContext<'_>, request: UserOpRequest) {
    let result = apply_to_operands(cx, &request).await.map_err(|error| {
        let class = error.class().unwrap_or(c::MPI_ERR_OTHER);
        if let MpiError::Terminate(_) = error {
            let rank = cx.rank();
            rank.coll.queue.close();
            rank.coll.fatal_error.get_or_insert(error);
            rank.endpoint.exit(false);
        }
        class
    });
    request.complete(result);
}

async fn apply_to_operands(cx: &mut CallContext<'_>, request: &UserOpRequest) -> Result<Vec<u8>> {
    let datatype = &request.user.datatype;
    let count = (request.inout.len() as u64).checked_div(datatype.size()).unwrap_or(0);
    let (low, len) = extent_of(datatype, count);
    let operand_size = len.next_multiple_of(16);
    let scratch = allocate_scratch(cx, operand_size.saturating_mul(2).saturating_add(16)).await?;
    let memory = cx.memory().clone();
    let span_at = move |at: u64| MemorySpan {
        memory: memory.clone(),
        address: at.wrapping_sub(low.cast_unsigned()),
        count,
        datatype: datatype.clone(),
    };
    let (input, inout) = (span_at(u64::from(scratch)), span_at(u64::from(scratch) + operand_size));
    unpack(&input, &request.input)?;
    unpack(&inout, &request.inout)?;
    let at = u64::from(scratch) + 2 * operand_size;
    let handle = types::acquire_handle(cx, request.user.handle, datatype)?;
    call_user_function(cx, request.user.op, handle, &input, &inout, at).await?;
    types::release_handle(cx, request.user.handle, handle);
    let bytes = pack(&inout)?;
    cx.free(scratch).await?;
    Ok(bytes.into())
}

/// Implements `MPI_Reduce_local`, whose operands are already in guest memory.
pub async fn reduce_local(
    cx: &mut CallContext<'_>,
    combine: &Combiner,
    input: &MemorySpan,
    inout: &MemorySpan,
) -> Result<()> {
    match combine {
        Combiner::Builtin(op, basic) => {
            let mut bytes: Vec<u8> = pack(inout)?.into();
            op.apply(*basic, &pack(input)?, &mut bytes);
            unpack(inout, &bytes)
        }
        Combiner::User(_) if input.count == 0 => Ok(()),
        Combiner::User(user) => {
            let scratch = allocate_scratch(cx, 16).await?;
            call_user_function(cx, user.op, user.handle, input, inout, u64::from(scratch)).await?;
            cx.free(scratch).await
        }
    }
}

async fn allocate_scratch(cx: &mut CallContext<'_>, len: u64) -> Result<u32> {
    let out_of_memory = || {
        let reason = format!("failed to allocate {len} bytes of program memory for operands");
        MpiError::new(c::MPI_ERR_NO_MEM, reason)
    };
    let len = u32::try_from(len).map_err(|_| out_of_memory())?;
    cx.malloc(len).await?.ok_or_else(out_of_memory)
}

/// Calls the user's function. The count and the datatype handle are passed by pointer, in 16 bytes
/// at `at`.
async fn call_user_function(
    cx: &mut CallContext<'_>,
    op: UserOp,
    handle: i32,
    input: &MemorySpan,
    inout: &MemorySpan,
    at: u64,
) -> Result<()> {
    let memory = cx.memory().clone();
    match op.large {
        true => memory.write(at, &input.count.to_le_bytes())?,
        false => {
            let count = i32::try_from(input.count);
            let reason =
                "the count is too large for this operation; create it with MPI_Op_create_c";
            let count = count.map_err(|_| MpiError::new(c::MPI_ERR_COUNT, reason))?;
            memory.write(at, &count.to_le_bytes())?;
        }
    }
    memory.write(at + 8, &handle.to_le_bytes())?;
    #[allow(clippy::cast_possible_truncation, reason = "addresses have 32 bits")]
    let address = |at: u64| CallbackArgument::address(at as u32);
    let args = [address(input.address), address(inout.address), address(at), address(at + 8)];
    cx.call_guest(op.function, &args, false).await.map(drop)
}
