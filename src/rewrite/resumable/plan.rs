//! A function that is prepared to be entered again at its sites.
//!
//! A branch can only reach the end of an enclosing block. Each site is therefore preceded by the end
//! of a new block, and all plain blocks that hold sites are extended backwards to the start of their
//! *region*: the body of the function, a loop, a `try_table` or an arm of an `if`. One `br_table`
//! there reaches every site and inner region, so the cost does not grow with the nesting of blocks,
//! which is as deep as a `switch` has cases. Operands wait in locals, so that the operand stack is
//! empty at all these places.

use std::ops::Range;

use wasm_encoder::{BlockType, Catch};
use wasmparser::ValType;

use super::liveness::FlowNode;

/// Identifies a block, whose depth is not known yet. The function itself is 0.
pub type BlockLabel = u32;

#[derive(Default)]
pub struct FunctionPlan {
    /// The instructions that do not depend on the depths of blocks, or on liveness.
    pub code: Vec<u8>,
    /// The others, each with the offset in `code` at which it belongs.
    pub steps: Vec<(usize, PlanStep)>,
    /// The offset of each original instruction in the module, and its offset in `code`.
    pub origins: Vec<(usize, usize)>,
    /// The first is the body of the function.
    pub regions: Vec<EntryRegion>,
    /// The types of the parameters, the original locals and those for operands.
    pub locals: Vec<ValType>,
    pub last_label: BlockLabel,
    /// The live locals, by the node of a [`ResumePoint`].
    pub live: Vec<Vec<u32>>,
}

pub enum PlanStep {
    Open(BlockLabel, BlockOpener, BlockType),
    End,
    Br(BlockLabel),
    BrIf(BlockLabel),
    /// The default is first.
    BrTable(Vec<BlockLabel>),
    /// The start of the region with this index.
    Dispatch(usize),
    /// Follows the call of a site.
    Save {
        site: u32,
        node: FlowNode,
    },
}

pub enum BlockOpener {
    Block,
    Loop,
    If,
    /// Its handlers have a [`BlockLabel`] in place of a depth.
    TryTable(Vec<Catch>),
}

#[derive(Default)]
pub struct EntryRegion {
    /// The blocks that open at its start, in the order in which they end.
    pub blocks: Vec<(BlockLabel, BlockType)>,
    pub points: Vec<ResumePoint>,
}

/// A place to which the start of a region can jump.
#[derive(Clone)]
pub struct ResumePoint {
    /// The block that ends there.
    pub label: BlockLabel,
    /// The sites to which it leads. They are numbered from 1 in the order of the code.
    pub sites: Range<u32>,
    pub node: FlowNode,
    pub target: ResumeTarget,
}

#[derive(Clone)]
pub enum ResumeTarget {
    /// A site, whose arguments are in these locals.
    Call { arguments: Vec<u32>, is_stop_point: bool },
    /// An inner region. For an `if`, the local with the condition, and its value for this arm.
    Region { condition: Option<(u32, bool)> },
}

pub fn catch_label(catch: &mut Catch) -> &mut u32 {
    let (Catch::One { label, .. }
    | Catch::OneRef { label, .. }
    | Catch::All { label }
    | Catch::AllRef { label }) = catch;
    label
}
