//! Exact liveness of locals by path exploration, which walks backwards from each local's uses to its
//! definitions. The work is proportional to the total size of the live ranges.

use crate::error::{Result, RewriteError};

/// Bounds the time of the analysis, in edges that are followed for each byte of the function.
const MAX_STEPS_PER_BYTE: usize = 2_000;
/// Bounds its result. The code for more live locals would exceed the size of a valid function.
const MAX_RESULTS: usize = 2 << 20;

/// The index of a basic block.
pub type FlowNode = usize;

#[derive(Clone, Default)]
struct LocalAccesses {
    /// The nodes that read the local before they write it.
    uses: Vec<FlowNode>,
    definitions: Vec<FlowNode>,
}

/// A control-flow graph, which is built in the order of the instructions.
pub struct FlowGraph {
    predecessors: Vec<Vec<FlowNode>>,
    locals: Vec<LocalAccesses>,
    current: FlowNode,
}

impl FlowGraph {
    pub fn new() -> Self {
        Self { predecessors: vec![Vec::new()], locals: Vec::new(), current: 0 }
    }

    pub fn add_node(&mut self) -> FlowNode {
        self.predecessors.push(Vec::new());
        self.predecessors.len() - 1
    }

    pub fn add_edge(&mut self, from: FlowNode, to: FlowNode) {
        self.predecessors[to].push(from);
    }

    /// Adds an edge from the end of the current node, which must receive no more instructions.
    pub fn branch(&mut self, to: FlowNode) {
        self.add_edge(self.current, to);
    }

    /// Continues in a node without instructions, which the current one does not fall into.
    pub fn move_to(&mut self, node: FlowNode) {
        self.current = node;
    }

    /// Falls into a new node, and returns it.
    pub fn split(&mut self) -> FlowNode {
        let next = self.add_node();
        self.branch(next);
        self.move_to(next);
        next
    }

    pub fn read(&mut self, local: u32) {
        let (node, accesses) = (self.current, self.accesses(local));
        if accesses.definitions.last() != Some(&node) {
            accesses.uses.push(node);
        }
    }

    pub fn write(&mut self, local: u32) {
        let node = self.current;
        self.accesses(local).definitions.push(node);
    }

    fn accesses(&mut self, local: u32) -> &mut LocalAccesses {
        if self.locals.len() <= local as usize {
            self.locals.resize(local as usize + 1, LocalAccesses::default());
        }
        &mut self.locals[local as usize]
    }

    /// For each node of a function of `size` bytes, the locals that are live at its start, in
    /// ascending order. The list is empty unless the node is `wanted`.
    pub fn live_locals(
        self,
        wanted: impl Iterator<Item = FlowNode>,
        size: usize,
    ) -> Result<Vec<Vec<u32>>> {
        let count = self.predecessors.len();
        let (mut is_wanted, mut live) = (vec![false; count], vec![Vec::new(); count]);
        wanted.for_each(|node| is_wanted[node] = true);
        // The last local that each node was found to define, and to need.
        let (mut defines, mut needs) = (vec![None; count], vec![None; count]);
        let (mut steps, mut results) = (0, 0);
        for (local, LocalAccesses { uses: mut worklist, definitions }) in (0..).zip(self.locals) {
            definitions.into_iter().for_each(|node| defines[node] = Some(local));
            while let Some(node) = worklist.pop() {
                if needs[node].replace(local) == Some(local) {
                    continue;
                }
                if is_wanted[node] {
                    live[node].push(local);
                    results += 1;
                }
                let before = &self.predecessors[node];
                steps += before.len();
                worklist.extend(before.iter().filter(|it| defines[**it] != Some(local)));
            }
            if steps > MAX_STEPS_PER_BYTE * size || results > MAX_RESULTS {
                return Err(RewriteError::TooComplex);
            }
        }
        Ok(live)
    }
}
