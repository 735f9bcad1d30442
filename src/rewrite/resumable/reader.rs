//! Turns a function into a [`FunctionPlan`].

use std::collections::HashMap;

use wasm_encoder::reencode::{Reencode, RoundtripReencoder};
use wasm_encoder::{BlockType, InstructionSink};
use wasmparser::{FuncValidator, FunctionBody, Operator, ValType, ValidatorResources};

use super::liveness::{FlowGraph, FlowNode};
use super::plan::{
    BlockLabel, BlockOpener, EntryRegion, FunctionPlan, PlanStep, ResumePoint, ResumeTarget,
    catch_label,
};
use super::sites::{SiteKind, StopAnalysis};
use crate::control::{for_each_target, never_falls_through};
use crate::error::{Result, RewriteError};
use crate::validation::MAX_BODY_BYTES;

struct ReachableInstruction<'a> {
    operator: Operator<'a>,
    offset: usize,
    bytes: &'a [u8],
    /// Whether it opens a block that contains a site.
    holds_sites: bool,
}

/// Omits the instructions after an unconditional branch, whose operands have no types.
fn reachable_instructions<'a>(
    body: &FunctionBody<'a>,
    stops: &StopAnalysis,
) -> Result<Vec<ReachableInstruction<'a>>> {
    use Operator::{Block, Else, End, If, Loop, TryTable};
    let (mut reader, base) = (body.get_operators_reader()?, body.range().start);
    let mut found: Vec<ReachableInstruction<'_>> = Vec::new();
    // The positions of the innermost open blocks that have no site yet.
    let mut without_sites: Vec<usize> = Vec::new();
    let mut skipped_depth = None;
    while !reader.eof() {
        let (operator, start) = reader.read_with_offset()?;
        let opens = matches!(operator, Block { .. } | Loop { .. } | If { .. } | TryTable { .. });
        let closes = matches!(operator, End);
        if let Some(depth) = skipped_depth.filter(|it| *it > 0 || !matches!(operator, End | Else)) {
            skipped_depth = Some(depth + u32::from(opens) - u32::from(closes));
            continue;
        }
        skipped_depth = never_falls_through(&operator).then_some(0);
        if opens {
            without_sites.push(found.len());
        } else if closes {
            without_sites.pop();
        } else if stops.site(&operator).is_some() {
            without_sites.drain(..).for_each(|at| found[at].holds_sites = true);
        }
        let bytes = &body.as_bytes()[start - base..reader.original_position() - base];
        found.push(ReachableInstruction { operator, offset: start, bytes, holds_sites: false });
    }
    Ok(found)
}

pub fn plan_function(
    body: &FunctionBody<'_>,
    mut validator: FuncValidator<ValidatorResources>,
    stops: &StopAnalysis,
) -> Result<FunctionPlan> {
    validator.read_locals(&mut body.get_binary_reader())?;
    let locals =
        (0..validator.len_locals()).filter_map(|it| validator.get_local_type(it)).collect();
    let mut graph = FlowGraph::new();
    let exit = graph.add_node();
    let mut reader = FunctionReader {
        validator,
        plan: FunctionPlan { locals, ..FunctionPlan::default() },
        graph,
        blocks: vec![EnclosingBlock { target: exit, handler: exit, ..EnclosingBlock::default() }],
        operand_locals: HashMap::new(),
        next_site: 1,
    };
    reader.start_region();
    let mut instructions = reachable_instructions(body, stops)?;
    // The writer ends the function.
    instructions.pop();
    let mut instructions = instructions.iter().peekable();
    while let Some(instruction) = instructions.next() {
        reader.plan.origins.push((instruction.offset, reader.plan.code.len()));
        if let Some(kind) = stops.site(&instruction.operator) {
            // A bridge accepts more types of callee if the `drop` stays next to the call.
            let has_result = reader.arity(&instruction.operator)?.1 > 0;
            let drop = instructions.next_if(|it| has_result && it.operator == Operator::Drop);
            reader.read_site(kind, instruction, drop)?;
        } else {
            reader.read(instruction)?;
        }
        if reader.plan.code.len() > MAX_BODY_BYTES {
            return Err(RewriteError::TooComplex);
        }
    }
    let FunctionReader { mut plan, graph, .. } = reader;
    let points = plan.regions.iter().flat_map(|region| &region.points);
    plan.live = graph.live_locals(points.map(|point| point.node), body.range().len())?;
    Ok(plan)
}

#[derive(Default)]
struct EnclosingBlock {
    label: BlockLabel,
    /// Where a branch to it continues, and where an exception in it does.
    target: FlowNode,
    handler: FlowNode,
    is_loop: bool,
    /// Where an `if` continues if its condition is false, until its `else`.
    alternative: Option<FlowNode>,
    /// The index of the region to which its instructions belong.
    region: usize,
    /// The type of a plain block with sites, which opens at the start of that region.
    extended: Option<BlockType>,
    /// The way into any other block with sites.
    point: Option<ResumePoint>,
    /// The locals with the operands that were beneath it.
    beneath: Vec<u32>,
}

struct FunctionReader {
    /// Provides the types of the operands.
    validator: FuncValidator<ValidatorResources>,
    plan: FunctionPlan,
    graph: FlowGraph,
    blocks: Vec<EnclosingBlock>,
    /// A local for each height and type of the operand stack.
    operand_locals: HashMap<(usize, ValType), u32>,
    next_site: u32,
}

impl FunctionReader {
    fn read(&mut self, instruction: &ReachableInstruction<'_>) -> Result<()> {
        let operator = &instruction.operator;
        match operator {
            Operator::Block { blockty } => self.open(instruction, BlockOpener::Block, *blockty)?,
            Operator::Loop { blockty } => self.open(instruction, BlockOpener::Loop, *blockty)?,
            Operator::If { blockty } => self.open(instruction, BlockOpener::If, *blockty)?,
            Operator::TryTable { try_table } => {
                let catches = try_table.catches.iter().map(|it| RoundtripReencoder.catch(*it));
                let opener = BlockOpener::TryTable(catches.collect::<Result<_, _>>()?);
                self.open(instruction, opener, try_table.ty)?;
            }
            Operator::Else => self.start_else(),
            Operator::End => return self.close(),
            _ => self.read_plain(instruction)?,
        }
        Ok(self.validator.op(0, operator)?)
    }

    fn read_plain(&mut self, instruction: &ReachableInstruction<'_>) -> Result<()> {
        let (operator, mut labels) = (&instruction.operator, Vec::new());
        for_each_target(operator, |depth| {
            let EnclosingBlock { label, target, .. } = *self.block(depth);
            self.graph.branch(target);
            labels.push(label);
        })?;
        match operator {
            Operator::Br { .. } => self.add_step(PlanStep::Br(labels[0])),
            Operator::BrIf { .. } => self.add_step(PlanStep::BrIf(labels[0])),
            Operator::BrTable { .. } => self.add_step(PlanStep::BrTable(labels)),
            _ if labels.is_empty() => self.plan.code.extend(instruction.bytes),
            _ => return Err(RewriteError::NotResumable("branches on a reference")),
        }
        match *operator {
            Operator::LocalGet { local_index } => self.graph.read(local_index),
            Operator::LocalSet { local_index } | Operator::LocalTee { local_index } => {
                self.graph.write(local_index);
            }
            Operator::BrIf { .. } => _ = self.graph.split(),
            Operator::Call { .. }
            | Operator::CallIndirect { .. }
            | Operator::Throw { .. }
            | Operator::ThrowRef => {
                self.graph.branch(self.block(0).handler);
                self.graph.split();
            }
            _ => {}
        }
        if never_falls_through(operator) {
            let unreachable = self.graph.add_node();
            self.graph.move_to(unreachable);
        }
        Ok(())
    }

    fn read_site(
        &mut self,
        kind: SiteKind,
        call: &ReachableInstruction<'_>,
        drop: Option<&ReachableInstruction<'_>>,
    ) -> Result<()> {
        let mut beneath = self.store_operands(0);
        let arguments = beneath.split_off(beneath.len() - self.arity(&call.operator)?.0 as usize);
        let label = self.add_landing();
        self.load_operands(&arguments);
        let (site, node) = (self.next_site, self.graph.split());
        self.next_site += 1;
        // A function restores its own parameters, so most arguments need not be saved.
        let saved = match kind {
            SiteKind::StopPoint => &arguments[..],
            SiteKind::Indirect => &arguments[arguments.len() - 1..],
            SiteKind::Direct => &[],
        };
        saved.iter().for_each(|local| self.graph.read(*local));
        std::iter::once(call).chain(drop).try_for_each(|it| self.read(it))?;
        self.add_step(PlanStep::Save { site, node });
        let target = ResumeTarget::Call { arguments, is_stop_point: kind == SiteKind::StopPoint };
        self.region().points.push(ResumePoint { label, sites: site..site + 1, node, target });
        self.load_beneath_results(&beneath);
        Ok(())
    }

    fn open(
        &mut self,
        instruction: &ReachableInstruction<'_>,
        mut opener: BlockOpener,
        ty: wasmparser::BlockType,
    ) -> Result<()> {
        let (ty, is_if) = (RoundtripReencoder.block_type(ty)?, matches!(opener, BlockOpener::If));
        let EnclosingBlock { handler, region, .. } = *self.block(0);
        let (label, target) = (self.add_label(), self.graph.add_node());
        let mut block = EnclosingBlock { label, target, handler, region, ..Default::default() };
        if instruction.holds_sites {
            if self.arity(&instruction.operator)?.0 > u32::from(is_if) {
                return Err(RewriteError::NotResumable("has a block with parameters"));
            }
            block.beneath = self.store_operands(0);
            if matches!(opener, BlockOpener::Block) {
                self.blocks.push(EnclosingBlock { extended: Some(ty), ..block });
                return Ok(());
            }
            let (label, condition) = (self.add_landing(), block.beneath.pop_if(|_| is_if));
            self.load_operands(condition.as_slice());
            let target = ResumeTarget::Region { condition: condition.map(|local| (local, true)) };
            let sites = self.next_site..self.next_site;
            block.point = Some(ResumePoint { label, sites, node: self.graph.split(), target });
            block.region = self.plan.regions.len();
        }
        match &mut opener {
            BlockOpener::Block => {}
            BlockOpener::Loop => (block.target, block.is_loop) = (self.graph.split(), true),
            BlockOpener::If => {
                let alternative = *block.alternative.insert(self.graph.add_node());
                self.graph.branch(alternative);
                self.graph.split();
            }
            BlockOpener::TryTable(catches) => {
                block.handler = self.graph.add_node();
                self.graph.add_edge(block.handler, handler);
                for depth in catches.iter_mut().map(catch_label) {
                    self.graph.add_edge(block.handler, self.block(*depth).target);
                    *depth = self.block(*depth).label;
                }
            }
        }
        self.add_step(PlanStep::Open(label, opener, ty));
        if instruction.holds_sites {
            self.start_region();
        }
        self.blocks.push(block);
        Ok(())
    }

    fn start_else(&mut self) {
        let mut block = self.end_arm();
        self.graph.branch(block.target);
        self.graph.move_to(block.alternative.take().expect("an `else` follows an `if`"));
        InstructionSink::new(&mut self.plan.code).else_();
        if let Some(ResumePoint { sites, target: ResumeTarget::Region { condition }, .. }) =
            &mut block.point
        {
            (sites.start, *condition) = (self.next_site, condition.map(|it| (it.0, false)));
            block.region = self.plan.regions.len();
            self.start_region();
        }
        self.blocks.push(block);
    }

    fn close(&mut self) -> Result<()> {
        self.validator.op(0, &Operator::End)?;
        let block = self.end_arm();
        if let Some(alternative) = block.alternative {
            self.graph.add_edge(alternative, block.target);
        }
        if !block.is_loop {
            self.graph.branch(block.target);
            self.graph.move_to(block.target);
        }
        self.region().blocks.extend(block.extended.map(|ty| (block.label, ty)));
        self.add_step(PlanStep::End);
        self.load_beneath_results(&block.beneath);
        Ok(())
    }

    /// Leaves the innermost block. If it is a region with sites, the enclosing one can jump to it.
    fn end_arm(&mut self) -> EnclosingBlock {
        let block = self.blocks.pop().expect("the function is valid");
        if let Some(mut point) = block.point.clone().filter(|it| it.sites.start < self.next_site) {
            point.sites.end = self.next_site;
            self.region().points.push(point);
        }
        block
    }

    fn start_region(&mut self) {
        self.add_step(PlanStep::Dispatch(self.plan.regions.len()));
        self.plan.regions.push(EntryRegion::default());
    }

    /// Ends a new block, with which the start of the region can jump here.
    fn add_landing(&mut self) -> BlockLabel {
        let label = self.add_label();
        self.region().blocks.push((label, BlockType::Empty));
        self.add_step(PlanStep::End);
        label
    }

    /// Moves the operands of the innermost block to locals, except for the lowest `skipped`.
    fn store_operands(&mut self, skipped: usize) -> Vec<u32> {
        let base = self.validator.get_control_frame(0).expect("a block is open").height + skipped;
        let mut locals = Vec::new();
        for (depth, height) in
            (base..self.validator.operand_stack_height() as usize).rev().enumerate()
        {
            let ty = self.validator.get_operand_type(depth).flatten();
            let ty = ty.expect("the operands of reachable code have types");
            let local = *self.operand_locals.entry((height, ty)).or_insert_with(|| {
                self.plan.locals.push(ty);
                self.plan.locals.len() as u32 - 1
            });
            self.graph.write(local);
            InstructionSink::new(&mut self.plan.code).local_set(local);
            locals.push(local);
        }
        locals.reverse();
        locals
    }

    fn load_operands(&mut self, locals: &[u32]) {
        for local in locals {
            self.graph.read(*local);
            InstructionSink::new(&mut self.plan.code).local_get(*local);
        }
    }

    /// Puts stored operands back beneath the results of a call or a block.
    fn load_beneath_results(&mut self, beneath: &[u32]) {
        if !beneath.is_empty() {
            let results = self.store_operands(beneath.len());
            self.load_operands(&[beneath, &results].concat());
        }
    }

    /// The numbers of operands that the next instruction pops and pushes.
    fn arity(&mut self, operator: &Operator<'_>) -> Result<(u32, u32)> {
        operator.operator_arity(&self.validator.visitor(0)).ok_or(RewriteError::IndexOutOfRange)
    }

    fn block(&self, depth: u32) -> &EnclosingBlock {
        &self.blocks[self.blocks.len() - 1 - depth as usize]
    }

    fn region(&mut self) -> &mut EntryRegion {
        let index = self.block(0).region;
        &mut self.plan.regions[index]
    }

    fn add_label(&mut self) -> BlockLabel {
        self.plan.last_label += 1;
        self.plan.last_label
    }

    fn add_step(&mut self, step: PlanStep) {
        self.plan.steps.push((self.plan.code.len(), step));
    }
}
