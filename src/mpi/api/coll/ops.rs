//! Predefined and user-defined reduction operations.

use std::sync::Arc;

use super::args::{check_not_aliased, checked_span};
use crate::api::context::CallContext;
use crate::api::{types, user_ops};
use crate::arguments::*;
use crate::coll::combine::{BoundUserOp, Combiner, UserOp};
use crate::constants as c;
use crate::error::{MpiError, Result, error};
use crate::ops::ReductionOp;
use crate::types::{BasicType, Datatype};

pub fn create(cx: &mut CallContext<'_>, args: MPI_Op_create) -> Result<()> {
    if args.user_fn == 0 {
        return Err(MpiError::arg("`user_fn` is a null pointer"));
    }
    let op = UserOp { function: args.user_fn, commutes: args.commute != 0, large: args.large };
    let coll = &mut cx.rank().coll;
    coll.queue.mark_used();
    let handle = coll.ops.insert(op);
    let handle = handle.ok_or_else(|| MpiError::new(c::MPI_ERR_OTHER, "too many operations"))?;
    cx.memory().write_i32(args.op, handle)
}

pub fn free(cx: &mut CallContext<'_>, args: MPI_Op_free) -> Result<()> {
    let handle = cx.memory().read_i32(args.op)?;
    if ReductionOp::from_handle(handle).is_some() {
        return error(c::MPI_ERR_OP, "a predefined operation cannot be freed");
    }
    if cx.rank().coll.ops.remove(handle).is_none() {
        return error(c::MPI_ERR_OP, format!("invalid operation {handle:#x}"));
    }
    cx.memory().write_i32(args.op, c::MPI_OP_NULL)
}

pub fn commutative(cx: &mut CallContext<'_>, args: MPI_Op_commutative) -> Result<()> {
    let commutes = match ReductionOp::from_handle(args.op) {
        Some(op) => op.is_commutative(),
        None => user_op(cx, args.op)?.commutes,
    };
    cx.memory().write_i32(args.commute, i32::from(commutes))
}

pub async fn reduce_local(cx: &mut CallContext<'_>, args: MPI_Reduce_local) -> Result<()> {
    let (combine, datatype) = resolve_op(cx, args.op, args.datatype)?;
    let input = checked_span(cx, args.inbuf, args.count, datatype.clone())?;
    let inout = checked_span(cx, args.inoutbuf, args.count, datatype)?;
    check_not_aliased(args.inbuf, args.inoutbuf, input.count)?;
    user_ops::reduce_local(cx, &combine, &input, &inout).await
}

fn user_op(cx: &mut CallContext<'_>, handle: i32) -> Result<UserOp> {
    match cx.rank().coll.ops.get(handle) {
        Some(op) => Ok(*op),
        None => error(c::MPI_ERR_OP, format!("invalid operation {handle:#x}")),
    }
}

/// Resolves an operation and a datatype. Fails if the operation is not defined on that datatype.
pub fn resolve_op(cx: &mut CallContext<'_>, op: i32, handle: i32) -> Result<(Combiner, Datatype)> {
    let datatype = types::committed_datatype(cx, handle)?;
    match ReductionOp::from_handle(op) {
        Some(ReductionOp::Replace | ReductionOp::NoOp) => {
            error(c::MPI_ERR_OP, "MPI_REPLACE and MPI_NO_OP require one-sided communication")
        }
        Some(op) => match single_basic_type(&datatype) {
            Some(basic) if op.supports(basic) => Ok((Combiner::Builtin(op, basic), datatype)),
            _ => error(c::MPI_ERR_OP, format!("{op:?} is not defined on type {handle:#x}")),
        },
        None => {
            let op = user_op(cx, op)?;
            let queue = cx.rank().coll.queue.clone();
            let user = BoundUserOp { queue, op, datatype: datatype.clone(), handle };
            Ok((Combiner::User(Arc::new(user)), datatype))
        }
    }
}

/// Returns the predefined type of which the datatype contains exactly one element, if any.
fn single_basic_type(datatype: &Datatype) -> Option<BasicType> {
    datatype.uniform_type().filter(|basic| basic.size() == datatype.size())
}
