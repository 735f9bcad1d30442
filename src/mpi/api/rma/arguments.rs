//! Validates the arguments of one-sided operations.

use faasm_wire::rma::RmaAction;

use super::state::RankWindow;
use super::storage::Flavor;
use crate::api::types::DatatypeApiState;
use crate::constants as c;
use crate::context::CallArguments;
use crate::error::{Result, error};
use crate::memory::RankMemory;
use crate::ops::ReductionOp;
use crate::rma::{Operation, TypedBuffer};
use crate::types::BasicType;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OperationKind {
    Put,
    Get,
    Accumulate,
    GetAccumulate,
    FetchAndOp,
    CompareAndSwap,
}

impl OperationKind {
    /// Returns the position of the window argument. The request, if any, follows it.
    pub fn window_position(self) -> usize {
        match self {
            Self::FetchAndOp | Self::CompareAndSwap => 6,
            Self::Put | Self::Get => 7,
            Self::Accumulate => 8,
            Self::GetAccumulate => 11,
        }
    }

    /// Returns the position of the target's rank. The displacement follows it.
    pub fn rank_position(self) -> usize {
        match self {
            Self::Put | Self::Get | Self::Accumulate | Self::FetchAndOp => 3,
            Self::CompareAndSwap => 4,
            Self::GetAccumulate => 6,
        }
    }
}

/// Returns the target and the operation, or `None` if the target is `MPI_PROC_NULL`.
pub fn parse(
    kind: OperationKind,
    args: &CallArguments,
    types: &DatatypeApiState,
    window: &RankWindow,
) -> Result<Option<(u32, Operation)>> {
    let mut operation = parse_data(kind, ArgumentReader { args, types })?;
    let Some(target) = window.target(args.i32(kind.rank_position()))? else { return Ok(None) };
    locate_target(&mut operation, window, target, args.i32(kind.rank_position() + 1))?;
    if operation.bytes > u64::from(u32::MAX) {
        return error(c::MPI_ERR_COUNT, format!("{} bytes are too many", operation.bytes));
    }
    for buffer in [&operation.source, &operation.compare, &operation.result].into_iter().flatten() {
        check_origin_buffer(buffer, &window.core.exposure.memory, operation.bytes)?;
    }
    Ok(Some((target, operation)))
}

#[derive(Clone, Copy)]
struct ArgumentReader<'a> {
    args: &'a CallArguments,
    types: &'a DatatypeApiState,
}

impl ArgumentReader<'_> {
    /// Reads an address, a count and a datatype. For the target, the address is a placeholder.
    fn buffer(self, at: usize) -> Result<TypedBuffer> {
        let count = self.args.int(at + 1);
        let Ok(count) = u64::try_from(count) else {
            return error(c::MPI_ERR_COUNT, format!("invalid count {count}"));
        };
        let datatype = self.types.get_committed(self.args.i32(at + 2))?;
        Ok(TypedBuffer { address: self.args.ptr(at).into(), count, datatype })
    }

    /// Reads the address of one element of a predefined datatype.
    fn element(self, at: usize, datatype_at: usize) -> Result<TypedBuffer> {
        let handle = self.args.i32(datatype_at);
        let datatype = self.types.get_committed(handle)?;
        if datatype.as_predefined().is_none()
            && !self.types.entry(handle).is_some_and(|entry| entry.permanent)
        {
            return error(c::MPI_ERR_TYPE, "the datatype must be a predefined one");
        }
        Ok(TypedBuffer { address: self.args.ptr(at).into(), count: 1, datatype })
    }
}

/// Parses everything but the place of the target's data.
fn parse_data(kind: OperationKind, read: ArgumentReader<'_>) -> Result<Operation> {
    let has_operand = |op_at: usize| read.args.i32(op_at) != c::MPI_NO_OP;
    let (source, compare, result, target) = match kind {
        OperationKind::Put | OperationKind::Accumulate => {
            (Some(read.buffer(0)?), None, None, read.buffer(4)?)
        }
        OperationKind::Get => (None, None, Some(read.buffer(0)?), read.buffer(4)?),
        OperationKind::GetAccumulate => {
            let source = has_operand(10).then(|| read.buffer(0)).transpose()?;
            (source, None, Some(read.buffer(3)?), read.buffer(7)?)
        }
        OperationKind::FetchAndOp => {
            let result = read.element(1, 2)?;
            let source = TypedBuffer { address: read.args.ptr(0).into(), ..result.clone() };
            (has_operand(5).then_some(source), None, Some(result.clone()), result)
        }
        OperationKind::CompareAndSwap => {
            let result = read.element(2, 3)?;
            let at = |at| TypedBuffer { address: read.args.ptr(at).into(), ..result.clone() };
            (Some(at(0)), Some(at(1)), Some(result.clone()), result)
        }
    };
    // As in a message, the data must fit into the buffer that receives it.
    let sent = source.as_ref().map_or(0, TypedBuffer::bytes);
    let bytes = if result.is_some() { target.bytes() } else { sent };
    if sent > target.bytes() {
        return error(c::MPI_ERR_TRUNCATE, "the origin's data is larger than the target buffer");
    }
    if result.as_ref().is_some_and(|result| result.bytes() < bytes) {
        return error(c::MPI_ERR_TRUNCATE, "the target's data is larger than the origin's buffer");
    }
    let (action, needs_verification) = (RmaAction::Put, false);
    let operation =
        Operation { action, target, bytes, source, compare, result, needs_verification };
    let action = match kind {
        OperationKind::Put => RmaAction::Put,
        OperationKind::Get => RmaAction::Get,
        OperationKind::CompareAndSwap => compare_and_swap_action(&operation)?,
        _ => accumulate_action(&operation, read.args.i32(kind.window_position() - 1))?,
    };
    Ok(Operation { action, ..operation })
}

fn accumulate_action(operation: &Operation, op: i32) -> Result<RmaAction> {
    let fetches = operation.result.is_some();
    let reduction = match ReductionOp::from_handle(op) {
        Some(ReductionOp::NoOp) if !fetches => {
            return error(c::MPI_ERR_OP, "MPI_NO_OP is valid only in calls that fetch data");
        }
        Some(reduction) => reduction,
        None => return error(c::MPI_ERR_OP, format!("operation {op:#x} is not a predefined one")),
    };
    if operation.bytes == 0 {
        return Ok(RmaAction::Accumulate { op, datatype: c::MPI_BYTE, fetches });
    }
    let basic = element_type(operation)?;
    if !reduction.supports(basic) {
        return error(c::MPI_ERR_OP, format!("the operation is not defined on {}", basic.name()));
    }
    Ok(RmaAction::Accumulate { op, datatype: basic.handle(), fetches })
}

fn compare_and_swap_action(operation: &Operation) -> Result<RmaAction> {
    let basic = element_type(operation)?;
    match ReductionOp::Band.supports(basic) || ReductionOp::Land.supports(basic) {
        true => Ok(RmaAction::CompareAndSwap),
        false => {
            let reason = format!("{} is not an integer, logical or byte type", basic.name());
            error(c::MPI_ERR_TYPE, reason)
        }
    }
}

/// Returns the predefined datatype of which all buffers of an atomic operation consist.
fn element_type(operation: &Operation) -> Result<BasicType> {
    let basic = operation.target.datatype.uniform_type();
    let matches =
        |buffer: &TypedBuffer| buffer.bytes() == 0 || buffer.datatype.uniform_type() == basic;
    match basic.filter(|_| operation.source.iter().chain(&operation.result).all(matches)) {
        Some(basic) => Ok(basic),
        None => error(c::MPI_ERR_TYPE, "all datatypes must consist of one and the same basic type"),
    }
}

/// Sets the address of the target's buffer, and checks that it is within a window of fixed size.
fn locate_target(
    operation: &mut Operation,
    window: &RankWindow,
    target: u32,
    displacement: i32,
) -> Result<()> {
    if window.flavor == Flavor::Dynamic {
        // The displacement is an address, which is negative as an `MPI_Aint` above 2 GiB.
        operation.target.address = displacement.cast_unsigned().into();
        operation.needs_verification = true;
        return Ok(());
    }
    let Ok(displacement) = u64::try_from(displacement) else {
        return error(c::MPI_ERR_DISP, format!("invalid displacement {displacement}"));
    };
    let memory = window.members[target as usize];
    let offset = displacement * u64::from(memory.displacement_unit);
    operation.target.address = u64::from(memory.base) + offset;
    if operation.bytes == 0 {
        return Ok(());
    }
    let bounds = operation.target.bounds();
    let (start, end) = (bounds.start + i128::from(offset), bounds.end + i128::from(offset));
    if start < 0 || end > i128::from(memory.size) {
        let reason = format!(
            "bytes {start} to {} are outside the window of rank {target}, whose size is {}",
            end - 1,
            memory.size
        );
        return error(c::MPI_ERR_RMA_RANGE, reason);
    }
    Ok(())
}

/// Checks the part of a buffer that an operation of this size uses. Data that is not contiguous is
/// checked when it is copied.
fn check_origin_buffer(buffer: &TypedBuffer, memory: &RankMemory, bytes: u64) -> Result<()> {
    let len = buffer.bytes().min(bytes);
    let address = match buffer.contiguous_address() {
        Some(address) => address,
        None if buffer.datatype.as_predefined().is_some() => buffer.address,
        None => return Ok(()),
    };
    let is_sentinel = address <= u64::from(c::MPI_BUFFER_AUTOMATIC.cast_unsigned());
    if len > 0 && (is_sentinel || address + len > memory.handle().len()) {
        return error(c::MPI_ERR_BUFFER, format!("invalid buffer of {len} bytes at {address:#x}"));
    }
    Ok(())
}
