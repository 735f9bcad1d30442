//! Validates the arguments of one-sided operations.

use faasm_wire::mpi::rma::RmaAction;

use super::state::RankWindow;
use super::storage::Flavor;
use crate::api::types::DatatypeApiState;
use crate::arguments::*;
use crate::constants as c;
use crate::error::{Result, error};
use crate::memory::RankMemory;
use crate::ops::ReductionOp;
use crate::rma::{Operation, TypedBuffer};
use crate::types::BasicType;

/// A one-sided operation with its unvalidated arguments.
pub enum OperationCall {
    Put(MPI_Put),
    Get(MPI_Get),
    Accumulate(MPI_Accumulate),
    GetAccumulate(MPI_Get_accumulate),
    FetchAndOp(MPI_Fetch_and_op),
    CompareAndSwap(MPI_Compare_and_swap),
}

/// The location that an operation accesses.
pub struct TargetArguments {
    pub win: i32,
    pub rank: i32,
    displacement: i64,
}

impl OperationCall {
    pub fn target(&self) -> TargetArguments {
        let (win, rank, displacement) = match self {
            Self::Put(args) | Self::Get(args) => (args.win, args.target_rank, args.target_disp),
            Self::Accumulate(args) => (args.win, args.target_rank, args.target_disp),
            Self::GetAccumulate(args) => (args.win, args.target_rank, args.target_disp),
            Self::FetchAndOp(args) => (args.win, args.target_rank, args.target_disp),
            Self::CompareAndSwap(args) => (args.win, args.target_rank, args.target_disp),
        };
        TargetArguments { win, rank, displacement }
    }
}

/// Returns the target and the operation, or `None` if the target is `MPI_PROC_NULL`.
pub fn parse(
    call: &OperationCall,
    types: &DatatypeApiState,
    window: &RankWindow,
) -> Result<Option<(u32, Operation)>> {
    let mut operation = parse_data(call, types)?;
    let TargetArguments { rank, displacement, .. } = call.target();
    let Some(target) = window.target(rank)? else { return Ok(None) };
    locate_target(&mut operation, window, target, displacement)?;
    if operation.bytes > u64::from(u32::MAX) {
        return error(c::MPI_ERR_COUNT, format!("{} bytes are too many", operation.bytes));
    }
    for buffer in [&operation.source, &operation.compare, &operation.result].into_iter().flatten() {
        check_origin_buffer(buffer, &window.core.exposure.memory, operation.bytes)?;
    }
    Ok(Some((target, operation)))
}

fn parse_buffer(types: &DatatypeApiState, buffer: BufferArguments) -> Result<TypedBuffer> {
    let count = element_count(buffer.count)?;
    let datatype = types.get_committed(buffer.datatype)?;
    Ok(TypedBuffer { address: buffer.address.into(), count, datatype })
}

/// Parses one element of a predefined datatype.
fn parse_element(types: &DatatypeApiState, address: u32, handle: i32) -> Result<TypedBuffer> {
    let datatype = types.get_committed(handle)?;
    if datatype.as_predefined().is_none()
        && !types.entry(handle).is_some_and(|entry| entry.permanent)
    {
        return error(c::MPI_ERR_TYPE, "the datatype must be a predefined one");
    }
    Ok(TypedBuffer { address: address.into(), count: 1, datatype })
}

/// Parses everything but the address of the target's data, which [`locate_target`] sets.
fn parse_data(call: &OperationCall, types: &DatatypeApiState) -> Result<Operation> {
    let local = |buffer| parse_buffer(types, buffer).map(Some);
    let remote =
        |count, datatype| parse_buffer(types, BufferArguments { address: 0, count, datatype });
    let (source, compare, result, target) = match call {
        OperationCall::Put(args) => {
            let source = local(args.typed_origin_addr())?;
            (source, None, None, remote(args.target_count, args.target_datatype)?)
        }
        OperationCall::Accumulate(args) => {
            let source = local(args.typed_origin_addr())?;
            (source, None, None, remote(args.target_count, args.target_datatype)?)
        }
        OperationCall::Get(args) => {
            let result = local(args.typed_origin_addr())?;
            (None, None, result, remote(args.target_count, args.target_datatype)?)
        }
        OperationCall::GetAccumulate(args) => {
            let source =
                if args.op == c::MPI_NO_OP { None } else { local(args.typed_origin_addr())? };
            let result = local(args.typed_result_addr())?;
            (source, None, result, remote(args.target_count, args.target_datatype)?)
        }
        OperationCall::FetchAndOp(args) => {
            let result = parse_element(types, args.result_addr, args.datatype)?;
            let source = TypedBuffer { address: args.origin_addr.into(), ..result.clone() };
            ((args.op != c::MPI_NO_OP).then_some(source), None, Some(result.clone()), result)
        }
        OperationCall::CompareAndSwap(args) => {
            let result = parse_element(types, args.result_addr, args.datatype)?;
            let at = |address: u32| TypedBuffer { address: address.into(), ..result.clone() };
            (Some(at(args.origin_addr)), Some(at(args.compare_addr)), Some(result.clone()), result)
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
    let action = match call {
        OperationCall::Put(_) => RmaAction::Put,
        OperationCall::Get(_) => RmaAction::Get,
        OperationCall::CompareAndSwap(_) => compare_and_swap_action(&operation)?,
        OperationCall::Accumulate(args) => accumulate_action(&operation, args.op)?,
        OperationCall::GetAccumulate(args) => accumulate_action(&operation, args.op)?,
        OperationCall::FetchAndOp(args) => accumulate_action(&operation, args.op)?,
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
    displacement: i64,
) -> Result<()> {
    if window.flavor == Flavor::Dynamic {
        // The displacement is an address, which is negative as a 4-byte `MPI_Aint` above 2 GiB.
        let narrow = i32::try_from(displacement).map(i32::cast_unsigned);
        let Ok(address) = narrow.or_else(|_| u32::try_from(displacement)) else {
            return error(c::MPI_ERR_RMA_RANGE, format!("invalid address {displacement:#x}"));
        };
        operation.target.address = address.into();
        operation.needs_verification = true;
        return Ok(());
    }
    let Ok(displacement) = u64::try_from(displacement) else {
        return error(c::MPI_ERR_DISP, format!("invalid displacement {displacement}"));
    };
    let memory = window.members[target as usize];
    let offset = displacement.saturating_mul(memory.displacement_unit.into());
    operation.target.address = offset.saturating_add(memory.base.into());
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
