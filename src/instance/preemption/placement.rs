//! Decides where safepoints go, so that the work between two of them is bounded. Pure.
//!
//! Work is counted in instructions. There is a safepoint:
//! - at the start of every loop iteration;
//! - on every path from the start of a function to a call, unless [`CallCosts`] exempts the call;
//! - before every instruction whose duration depends on an operand;
//! - wherever [`MAX_COST`] instructions may have run since the last one in the same function.
//!
//! Every cycle of branches or calls, including tail calls and exceptions, therefore contains one.
//! Returns have none, so the time to unwind the stack is proportional to its depth.

use wasmparser::{Operator, Result};

use super::call_costs::{CallCosts, SHORT_FUNCTION_COST};
use super::control::{for_each_target, is_slow, never_falls_through};

const MAX_COST: u32 = 2_048;
/// A function that would need more safepoints for its calls gets one at its start instead.
const MAX_CALL_SAFEPOINTS: usize = 2;

/// Returns the positions of the instructions of a valid function that a safepoint must precede, in
/// ascending order. `is_bounded` exempts slow instructions.
pub fn place_safepoints(
    calls: &CallCosts<'_>,
    instructions: &[(Operator<'_>, usize)],
    is_bounded: impl Fn(usize) -> bool,
) -> Result<Vec<usize>> {
    let place = |at_start: bool| -> Result<Placer> {
        let mut placer = Placer::new(at_start);
        for (position, (instruction, _)) in instructions.iter().enumerate() {
            let is_slow = is_slow(instruction) && !is_bounded(position);
            placer.account(position, calls.of(instruction), is_slow);
            placer.follow(position, instruction)?;
        }
        Ok(placer)
    };
    // Paths that return without a call then have none, such as the base case of a recursion.
    let lazy = place(false)?;
    Ok(if lazy.before_calls > MAX_CALL_SAFEPOINTS { place(true)? } else { lazy }.positions)
}

/// The worst case over all paths from the start of a function to a point in it. The default is
/// that of an unreachable point.
#[derive(Clone, Copy, Default)]
struct Paths {
    /// The work since the last safepoint.
    cost: u32,
    lacks_safepoint: bool,
}

impl Paths {
    fn join(&mut self, other: Self) {
        self.cost = self.cost.max(other.cost);
        self.lacks_safepoint |= other.lacks_safepoint;
    }
}

#[derive(Default)]
struct OpenBlock {
    is_loop: bool,
    /// The paths that branch to this block.
    branches: Paths,
    /// The paths that reach an `if`, until its `else`.
    alternative: Paths,
}

/// Follows the instructions of one function.
struct Placer {
    paths: Paths,
    blocks: Vec<OpenBlock>,
    /// The position at which the current basic block starts.
    block_start: usize,
    positions: Vec<usize>,
    /// The number of safepoints that were added for calls.
    before_calls: usize,
}

impl Placer {
    fn new(at_start: bool) -> Self {
        Self {
            paths: Paths { cost: 0, lacks_safepoint: !at_start },
            blocks: vec![OpenBlock::default()],
            block_start: 0,
            positions: at_start.then_some(0).into_iter().collect(),
            before_calls: 0,
        }
    }

    fn add(&mut self, position: usize) {
        if self.positions.last() != Some(&position) {
            self.positions.push(position);
        }
        self.paths = Paths::default();
    }

    fn account(&mut self, position: usize, cost: Option<u32>, is_slow: bool) {
        if is_slow || self.paths.cost >= MAX_COST {
            self.add(position);
        } else if cost.is_none() && self.paths.lacks_safepoint {
            // It precedes the arguments, which would otherwise live across the yield. The basic
            // block has no safepoint yet, so the positions stay in order.
            self.positions.push(self.block_start);
            self.paths.lacks_safepoint = false;
            self.before_calls += 1;
        }
        self.paths.cost += cost.unwrap_or(SHORT_FUNCTION_COST);
    }

    fn follow(&mut self, position: usize, instruction: &Operator<'_>) -> Result<()> {
        let (mut branching, innermost) = (self.paths, self.blocks.len() - 1);
        if matches!(instruction, Operator::TryTable { .. }) {
            // An exception can reach its handler from anywhere in the block.
            branching.cost = MAX_COST;
        }
        for_each_target(instruction, |depth| {
            self.blocks[innermost - depth as usize].branches.join(branching);
            self.block_start = position + 1;
        })?;
        match instruction {
            Operator::Block { .. } | Operator::TryTable { .. } => {
                self.blocks.push(OpenBlock::default());
                return Ok(());
            }
            Operator::If { .. } => {
                self.blocks.push(OpenBlock { alternative: self.paths, ..OpenBlock::default() });
            }
            Operator::Loop { .. } => {
                self.blocks.push(OpenBlock { is_loop: true, ..OpenBlock::default() });
                self.add(position + 1);
            }
            Operator::Else => {
                let block = &mut self.blocks[innermost];
                block.branches.join(self.paths);
                self.paths = std::mem::take(&mut block.alternative);
            }
            Operator::End => {
                let block = self.blocks.pop().expect("the function is valid");
                if !block.is_loop {
                    self.paths.join(block.branches);
                    self.paths.join(block.alternative);
                }
            }
            _ if never_falls_through(instruction) => self.paths = Paths::default(),
            _ => return Ok(()),
        }
        self.block_start = position + 1;
        Ok(())
    }
}
