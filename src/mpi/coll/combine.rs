//! Applies the operation of a reduction, which is either predefined or user-defined.

use std::sync::Arc;

use bytes::Bytes;

use super::queue::{UserOpQueue, UserOpRequest};
use crate::constants as c;
use crate::error::{MpiError, Result};
use crate::image::persist;
use crate::ops::ReductionOp;
use crate::types::{BasicType, Datatype};

/// An operation that the program created with `MPI_Op_create`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UserOp {
    /// Its index in the program's function table.
    pub function: u32,
    pub commutes: bool,
    /// Whether the function takes its count as an `MPI_Count`.
    pub large: bool,
}

/// A reduction operation, bound to a datatype.
#[derive(Debug, Clone)]
pub enum Combiner {
    /// A predefined operation, which the host computes.
    Builtin(ReductionOp, BasicType),
    /// A user-defined operation, which only the program's own rank can call.
    User(Arc<BoundUserOp>),
}

/// A user-defined operation with everything that is needed to call it.
#[derive(Debug)]
pub struct BoundUserOp {
    /// Where the rank picks up requests to call the function.
    pub queue: Arc<UserOpQueue>,
    pub op: UserOp,
    pub datatype: Datatype,
    /// The handle of `datatype`, which is passed to the function.
    pub handle: i32,
}

impl Combiner {
    pub fn commutes(&self) -> bool {
        match self {
            Self::Builtin(op, _) => op.is_commutative(),
            Self::User(user) => user.op.commutes,
        }
    }

    /// Returns the packed size of one element in bytes.
    pub fn element_size(&self) -> u64 {
        match self {
            Self::Builtin(_, basic) => basic.size(),
            Self::User(user) => user.datatype.size(),
        }
    }

    /// Returns `input op inout`, element by element.
    pub async fn apply(&self, input: &Bytes, mut inout: Vec<u8>) -> Result<Vec<u8>> {
        match self {
            Self::Builtin(op, basic) => op.apply(*basic, input, &mut inout),
            Self::User(user) if !inout.is_empty() => {
                let (request, reply) = UserOpRequest::new(user.clone(), input.clone(), inout);
                user.queue.push(request);
                let exited = "the rank exited before it ran the user-defined operation";
                let result = reply.await.map_err(|_| MpiError::new(c::MPI_ERR_OTHER, exited))?;
                return result.map_err(|class| {
                    MpiError::new(class, "failed to call the user-defined operation")
                });
            }
            Self::User(_) => {}
        }
        Ok(inout)
    }

    /// Reduces the operands in order. There must be at least one.
    pub async fn reduce_all(&self, operands: Vec<Bytes>) -> Result<Bytes> {
        let mut operands = operands.into_iter();
        match self {
            Self::Builtin(op, basic) => {
                // Predefined operations commute, so the first operand can be the accumulator.
                let mut sum: Vec<u8> = operands.next().expect("every rank has an operand").into();
                operands.for_each(|operand| op.apply(*basic, &operand, &mut sum));
                Ok(sum.into())
            }
            Self::User(_) => {
                let mut sum = operands.next_back().expect("every rank has an operand");
                while let Some(operand) = operands.next_back() {
                    sum = self.apply(&operand, sum.into()).await?.into();
                }
                Ok(sum)
            }
        }
    }
}

persist! { struct UserOp { function, commutes, large } }
persist! { enum Combiner { 0 => Builtin(op, basic), 1 => User(op) } }
persist! { struct BoundUserOp { queue, op, datatype, handle } }
