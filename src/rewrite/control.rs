//! Classifies instructions by their effect on control flow.

use wasmparser::{Catch, Operator, Result};

pub enum Callee {
    /// The index of a function body.
    Defined(usize),
    Unknown,
}

/// What an instruction calls, in a module with this many imported functions.
pub fn callee(instruction: &Operator<'_>, imported: u32) -> Option<Callee> {
    match instruction {
        Operator::Call { function_index } | Operator::ReturnCall { function_index } => {
            let body = function_index.checked_sub(imported);
            Some(body.map_or(Callee::Unknown, |body| Callee::Defined(body as usize)))
        }
        Operator::CallIndirect { .. }
        | Operator::CallRef { .. }
        | Operator::ReturnCallIndirect { .. }
        | Operator::ReturnCallRef { .. } => Some(Callee::Unknown),
        _ => None,
    }
}

pub fn is_tail_call(instruction: &Operator<'_>) -> bool {
    matches!(
        instruction,
        Operator::ReturnCall { .. }
            | Operator::ReturnCallIndirect { .. }
            | Operator::ReturnCallRef { .. }
    )
}

/// Calls `visit` with the depth of each label to which an instruction may branch. For a
/// `try_table`, these are the labels of its handlers, counted from outside the block.
pub fn for_each_target(instruction: &Operator<'_>, mut visit: impl FnMut(u32)) -> Result<()> {
    match instruction {
        Operator::Br { relative_depth }
        | Operator::BrIf { relative_depth }
        | Operator::BrOnNull { relative_depth }
        | Operator::BrOnNonNull { relative_depth }
        | Operator::BrOnCast { relative_depth, .. }
        | Operator::BrOnCastFail { relative_depth, .. } => visit(*relative_depth),
        Operator::BrTable { targets } => {
            visit(targets.default());
            for target in targets.targets() {
                visit(target?);
            }
        }
        Operator::TryTable { try_table } => {
            for catch in &try_table.catches {
                let (Catch::One { label, .. }
                | Catch::OneRef { label, .. }
                | Catch::All { label }
                | Catch::AllRef { label }) = catch;
                visit(*label);
            }
        }
        _ => {}
    }
    Ok(())
}

/// Whether the next instruction is unreachable from this one.
pub fn never_falls_through(instruction: &Operator<'_>) -> bool {
    matches!(
        instruction,
        Operator::Br { .. }
            | Operator::BrTable { .. }
            | Operator::Return
            | Operator::Unreachable
            | Operator::Throw { .. }
            | Operator::ThrowRef
    ) || is_tail_call(instruction)
}

/// Whether an instruction may take much longer than ordinary ones, because it processes a range,
/// may collect garbage, or searches the stack.
pub fn is_slow(instruction: &Operator<'_>) -> bool {
    use Operator as Op;
    matches!(
        instruction,
        Op::MemoryCopy { .. }
            | Op::MemoryFill { .. }
            | Op::MemoryInit { .. }
            | Op::MemoryGrow { .. }
            | Op::TableCopy { .. }
            | Op::TableFill { .. }
            | Op::TableInit { .. }
            | Op::TableGrow { .. }
            | Op::ArrayNew { .. }
            | Op::ArrayNewDefault { .. }
            | Op::ArrayNewFixed { .. }
            | Op::ArrayNewData { .. }
            | Op::ArrayNewElem { .. }
            | Op::ArrayCopy { .. }
            | Op::ArrayFill { .. }
            | Op::ArrayInitData { .. }
            | Op::ArrayInitElem { .. }
            | Op::StructNew { .. }
            | Op::StructNewDefault { .. }
            | Op::Throw { .. }
            | Op::ThrowRef
    )
}
