//! Describes the loops of a function, and finds the locals that are live at their starts.
//!
//! Liveness only chooses what a safepoint saves and restores, which never changes a value. It
//! may therefore be approximate: only the first locals are tracked, and two passes replace the
//! iteration to a fixed point.

use wasmparser::{Operator, Result};

use crate::control::{callee, for_each_target, is_slow, never_falls_through};

const WORDS: usize = 8;

#[derive(Clone, Copy, Default)]
pub struct LocalSet([u64; WORDS]);

impl LocalSet {
    pub const CAPACITY: usize = WORDS * 64;

    pub fn contains(&self, local: u32) -> bool {
        self.0.get(local as usize / 64).is_some_and(|word| word >> (local % 64) & 1 != 0)
    }

    fn set(&mut self, local: u32, is_member: bool) {
        if let Some(word) = self.0.get_mut(local as usize / 64) {
            *word = *word & !(1 << (local % 64)) | u64::from(is_member) << (local % 64);
        }
    }

    fn add(&mut self, other: &Self) {
        for word in 0..WORDS {
            self.0[word] |= other.0[word];
        }
    }
}

#[derive(Clone, Default)]
pub struct LoopInfo {
    /// The locals that may be read before they are written, from the start of the loop on.
    pub live: LocalSet,
    /// The locals that the loop reads.
    pub read: LocalSet,
    /// Whether the loop calls a function, or has an instruction that may become a call.
    pub has_call: bool,
    has_loop: bool,
    /// The position of the loop's `end`.
    pub end: usize,
    /// The number of blocks around the loop.
    depth: usize,
    /// The same for the outermost block to which the loop branches, if it has a branch.
    outermost_target: Option<usize>,
}

impl LoopInfo {
    /// Whether the loop can be left other than through its end. Exceptions do not count.
    pub fn has_side_exit(&self) -> bool {
        self.outermost_target.is_some_and(|target| target < self.depth)
    }

    fn note_target(&mut self, target: usize) {
        self.outermost_target = Some(self.outermost_target.map_or(target, |it| it.min(target)));
    }
}

/// A block whose end has been seen, but not yet its start.
struct OpenBlock {
    /// The index of the loop, if the block is one.
    loop_index: Option<usize>,
    /// What is live after a branch to the block.
    at_label: LocalSet,
    /// What is live if the condition of an `if` is false.
    alternative: LocalSet,
}

/// Analyzes the instructions of a valid function. Returns an entry for each loop, in order.
pub fn analyze(instructions: &[(Operator<'_>, usize)]) -> Result<Vec<LoopInfo>> {
    let (mut loops, ends) = find_loops(instructions)?;
    let is_nested = loops.iter().any(|it| it.has_loop);
    let passes = if loops.is_empty() { 0 } else { 1 + usize::from(is_nested) };
    for _ in 0..passes {
        backward_pass(instructions, &ends, &mut loops)?;
    }
    Ok(loops)
}

/// Returns the loops, and for each `end` the loop that it closes.
fn find_loops(
    instructions: &[(Operator<'_>, usize)],
) -> Result<(Vec<LoopInfo>, Vec<Option<usize>>)> {
    let (mut loops, mut ends) = (Vec::<LoopInfo>::new(), Vec::new());
    let (mut blocks, mut enclosing) = (vec![None], Vec::<usize>::new());
    for (position, (instruction, _)) in instructions.iter().enumerate() {
        let innermost = enclosing.last().copied();
        if let Some(found) = innermost.map(|it| &mut loops[it]) {
            for_each_target(instruction, |depth| {
                found.note_target(blocks.len() - 1 - depth as usize)
            })?;
            if matches!(instruction, Operator::Return) {
                found.note_target(0);
            }
        }
        match (instruction, innermost) {
            (Operator::Block { .. } | Operator::If { .. } | Operator::TryTable { .. }, _) => {
                blocks.push(None);
            }
            (Operator::Loop { .. }, _) => {
                enclosing.push(loops.len());
                loops.push(LoopInfo { depth: blocks.len(), ..LoopInfo::default() });
                blocks.push(enclosing.last().copied());
            }
            (Operator::End, _) => {
                let closed = blocks.pop().flatten();
                ends.push(closed);
                if let Some(closed) = closed {
                    loops[closed].end = position;
                }
                if let Some(inner) = closed.and_then(|_| enclosing.pop())
                    && let Some(&outer) = enclosing.last()
                {
                    let LoopInfo { read, has_call, outermost_target, .. } = loops[inner];
                    if let Some(target) = outermost_target {
                        loops[outer].note_target(target);
                    }
                    loops[outer].read.add(&read);
                    loops[outer].has_call |= has_call;
                    loops[outer].has_loop = true;
                }
            }
            (Operator::LocalGet { local_index }, Some(it)) => {
                loops[it].read.set(*local_index, true)
            }
            (_, Some(it)) => {
                loops[it].has_call |= callee(instruction, 0).is_some() || is_slow(instruction)
            }
            (_, None) => {}
        }
    }
    Ok((loops, ends))
}

fn backward_pass(
    instructions: &[(Operator<'_>, usize)],
    ends: &[Option<usize>],
    loops: &mut [LoopInfo],
) -> Result<()> {
    let (mut live, mut blocks) = (LocalSet::default(), Vec::<OpenBlock>::new());
    let mut ends = ends.iter().rev().copied();
    for (instruction, _) in instructions.iter().rev() {
        match instruction {
            Operator::LocalGet { local_index } => live.set(*local_index, true),
            Operator::LocalSet { local_index } | Operator::LocalTee { local_index } => {
                live.set(*local_index, false);
            }
            Operator::End => {
                let loop_index = ends.next().flatten();
                let at_label = loop_index.map_or(live, |it| loops[it].live);
                blocks.push(OpenBlock { loop_index, at_label, alternative: live });
            }
            Operator::Else => {
                let block = blocks.last_mut().expect("the function is valid");
                block.alternative = std::mem::replace(&mut live, block.at_label);
            }
            Operator::Block { .. }
            | Operator::Loop { .. }
            | Operator::If { .. }
            | Operator::TryTable { .. } => {
                let block = blocks.pop().expect("the function is valid");
                if let Some(index) = block.loop_index {
                    loops[index].live = live;
                } else if matches!(instruction, Operator::If { .. }) {
                    live.add(&block.alternative);
                }
            }
            _ => {
                if never_falls_through(instruction) {
                    live = LocalSet::default();
                }
                for_each_target(instruction, |depth| {
                    live.add(&blocks[blocks.len() - 1 - depth as usize].at_label);
                })?;
            }
        }
    }
    Ok(())
}
