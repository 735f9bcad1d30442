//! Selects the conditional branches whose taken path is moved out of line. Pure.
//!
//! An interpreter's loop has more live values than registers, so most of its branches need moves on
//! their taken path. Cranelift emits those moves directly after the branch, and the other path has
//! to jump over them. The guest's compiler has made that other path the likely one, so each guard
//! costs a taken jump. A `br` in an unlikely `if` keeps the likely path straight, and Cranelift
//! removes the detour if it needs no moves.

use wasmparser::{BlockType, Operator};

/// A function with a jump table of this size is treated as an interpreter.
const MIN_OPCODES: u32 = 64;

/// The positions of the forward `br_if` instructions that carry no values, in order, if the
/// function is an interpreter. It must be valid.
pub fn find(instructions: &[(Operator<'_>, usize)]) -> Vec<usize> {
    let (mut exits, mut is_interpreter) = (Vec::new(), false);
    // For each open block, whether a branch to it goes forward and carries no values.
    let mut is_plain = vec![false];
    for (position, (instruction, _)) in instructions.iter().enumerate() {
        match instruction {
            Operator::Block { blockty } | Operator::If { blockty } => {
                is_plain.push(*blockty == BlockType::Empty);
            }
            Operator::Loop { .. } | Operator::TryTable { .. } => is_plain.push(false),
            Operator::End => {
                is_plain.pop();
            }
            Operator::BrTable { targets } => is_interpreter |= targets.len() >= MIN_OPCODES,
            Operator::BrIf { relative_depth } => {
                let target = is_plain.len() - 1 - *relative_depth as usize;
                exits.extend(is_plain[target].then_some(position));
            }
            _ => {}
        }
    }
    if is_interpreter { exits } else { Vec::new() }
}
