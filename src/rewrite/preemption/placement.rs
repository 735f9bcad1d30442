//! Decides where safepoints go and what they charge, so that the work between two checks is
//! bounded.
//!
//! Work is counted in instructions. There is a safepoint:
//! - at the start of every loop iteration;
//! - on every path from the start of a function to a call, unless [`CallCosts`] exempts the call;
//! - before every instruction whose duration depends on an operand, which charges the whole budget;
//! - wherever [`MAX_COST`] instructions may have run since the last one in the same function.
//!
//! Every cycle of branches or calls, including tail calls and exceptions, therefore contains one.
//! A safepoint charges at least a fixed fraction of the longest path from the previous one. Up to
//! [`MAX_UNCHARGED`] instructions before a loop or a return may go uncharged, so contrived code can
//! run for a few milliseconds between checks, or in proportion to the stack's depth as it unwinds.

use wasmparser::{Operator, Result};

use super::call_costs::CallCosts;
use super::layout::BUDGET;
use crate::control::{for_each_target, is_slow, is_tail_call, never_falls_through};

const MAX_COST: u32 = 2_048;
/// The least that a safepoint charges, because even a tiny loop may wait for memory.
const MIN_CHARGE: u32 = 16;
/// The cost of calling a function that is not short, for the code after its last safepoint.
const CALL_COST: u32 = 64;
/// More work than this before a loop or a return gets a safepoint of its own.
const MAX_UNCHARGED: u32 = 512;
/// A function that would need more safepoints for its calls gets one at its start instead.
const MAX_CALL_SAFEPOINTS: usize = 2;

pub struct PlacedSafepoint {
    /// The position of the instruction that it precedes.
    pub position: usize,
    pub charge: u32,
}

/// Returns the safepoints of a valid function, in order. `is_bounded` exempts slow instructions.
pub fn place_safepoints(
    calls: &CallCosts<'_>,
    instructions: &[(Operator<'_>, usize)],
    is_bounded: impl Fn(usize) -> bool,
) -> Result<Vec<PlacedSafepoint>> {
    let place = |at_start: bool| -> Result<Placer> {
        let mut placer = Placer::new();
        if at_start {
            placer.add_before_call(0);
        }
        for (position, (instruction, _)) in instructions.iter().enumerate() {
            if is_slow(instruction) && !is_bounded(position) {
                placer.add(position, BUDGET);
            }
            placer.account(position, instruction, calls.of(instruction))?;
            placer.follow(position, instruction)?;
        }
        Ok(placer)
    };
    // Paths that return without a call then have none, such as the base case of a recursion.
    let lazy = place(false)?;
    let mut placer =
        if lazy.before_calls.len() > MAX_CALL_SAFEPOINTS { place(true)? } else { lazy };
    for index in placer.before_calls {
        let charge = &mut placer.safepoints[index].charge;
        *charge = discounted(*charge + placer.exit_cost);
    }
    Ok(placer.safepoints)
}

/// The charge for a set of paths of which the longest has this cost. Long paths are usually rare,
/// as in the loop of an interpreter, so their full cost would make it check far too often.
fn discounted(cost: u32) -> u32 {
    cost.min(2 * MIN_CHARGE + cost / 64)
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
    /// For a loop, the index of its safepoint.
    safepoint: Option<usize>,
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
    safepoints: Vec<PlacedSafepoint>,
    /// The indices of the safepoints that were added for calls.
    before_calls: Vec<usize>,
    /// The most work between the last safepoint and a return, which those charge in advance.
    exit_cost: u32,
}

impl Placer {
    fn new() -> Self {
        Self {
            paths: Paths { cost: 0, lacks_safepoint: true },
            blocks: vec![OpenBlock::default()],
            block_start: 0,
            safepoints: Vec::new(),
            before_calls: Vec::new(),
            exit_cost: 0,
        }
    }

    fn add(&mut self, position: usize, charge: u32) {
        match self.safepoints.last_mut() {
            Some(last) if last.position == position => last.charge = last.charge.max(charge),
            _ => self.safepoints.push(PlacedSafepoint { position, charge: charge.max(MIN_CHARGE) }),
        }
        self.paths = Paths::default();
    }

    fn account(
        &mut self,
        position: usize,
        instruction: &Operator<'_>,
        cost: Option<u32>,
    ) -> Result<()> {
        let is_loop = matches!(instruction, Operator::Loop { .. });
        let is_exit = self.may_exit(instruction)?;
        if self.paths.cost >= if is_loop || is_exit { MAX_UNCHARGED } else { MAX_COST } {
            self.add(position, self.paths.cost);
        } else if cost.is_none() && self.paths.lacks_safepoint {
            // It precedes the arguments, which would otherwise live across the yield. The basic
            // block has no safepoint yet, so the positions stay in order.
            self.add_before_call(self.block_start);
        }
        if is_exit {
            self.exit_cost = self.exit_cost.max(self.paths.cost);
        }
        self.paths.cost += cost.unwrap_or(CALL_COST);
        Ok(())
    }

    fn add_before_call(&mut self, position: usize) {
        self.add(position, self.paths.cost);
        self.before_calls.push(self.safepoints.len() - 1);
    }

    fn may_exit(&self, instruction: &Operator<'_>) -> Result<bool> {
        let outermost = self.blocks.len() - 1;
        let mut exits = matches!(instruction, Operator::Return)
            || is_tail_call(instruction)
            || matches!(instruction, Operator::End) && outermost == 0;
        for_each_target(instruction, |depth| exits |= depth as usize == outermost)?;
        Ok(exits)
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
                let safepoint = Some(self.safepoints.len());
                self.blocks.push(OpenBlock { safepoint, ..OpenBlock::default() });
                self.add(position + 1, 0);
            }
            Operator::Else => {
                let block = &mut self.blocks[innermost];
                block.branches.join(self.paths);
                self.paths = std::mem::take(&mut block.alternative);
            }
            Operator::End => {
                let block = self.blocks.pop().expect("the function is valid");
                if let Some(index) = block.safepoint {
                    let safepoint = &mut self.safepoints[index];
                    safepoint.charge = safepoint.charge.max(discounted(block.branches.cost));
                } else {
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
