//! Writes the body of a function from its plan.

use wasm_encoder::reencode::{Reencode, RoundtripReencoder};
use wasm_encoder::{BlockType, Function, InstructionSink, ValType};
use wasmparser::FuncType;

use super::frames::{FrameLayout, frame_header, write_zero};
use super::plan::{
    BlockLabel, BlockOpener, FunctionPlan, PlanStep, ResumePoint, ResumeTarget, catch_label,
};
use crate::error::{Result, RewriteError};
use crate::offsets::{OffsetMap, RewrittenBody};
use crate::validation::MAX_BODY_BYTES;

/// The level of the block that a function leaves with the header of its frame.
const UNWIND_LEVEL: u32 = 1;

/// Returns the body, and the number of slots that it uses.
pub fn write_function(
    index: u32,
    plan: &FunctionPlan,
    ty: &FuncType,
    layout: &FrameLayout,
) -> Result<(RewrittenBody, u32)> {
    let locals = RoundtripReencoder.val_types(plan.locals.clone())?;
    let declared = Function::new_with_locals_types(locals[ty.params().len()..].iter().copied());
    let mut writer = FunctionWriter {
        plan,
        layout,
        locals,
        body: declared.into_raw_body(),
        levels: vec![0; plan.last_label as usize + 1],
        level: UNWIND_LEVEL,
        slots: 0,
    };
    writer.code().block(BlockType::Result(ValType::I64));
    let mut copied = 0;
    let mut code_offsets = OffsetMap::default();
    for (offset, step) in &plan.steps {
        code_offsets.add_run(copied, writer.body.len(), *offset - copied);
        writer.body.extend(&plan.code[copied..*offset]);
        copied = *offset;
        writer.write_step(step)?;
        if writer.body.len() > MAX_BODY_BYTES {
            return Err(RewriteError::TooComplex);
        }
    }
    code_offsets.add_run(copied, writer.body.len(), plan.code.len() - copied);
    writer.body.extend(&plan.code[copied..]);
    writer.code().return_().end().call(layout.push_frame).if_(BlockType::Empty);
    for parameter in ty.params() {
        write_zero(&mut writer.code(), RoundtripReencoder.val_type(*parameter)?);
    }
    writer.code().return_call(index).end();
    for result in ty.results() {
        write_zero(&mut writer.code(), RoundtripReencoder.val_type(*result)?);
    }
    writer.code().end();
    let mut offsets = OffsetMap::default();
    for (original, in_code) in &plan.origins {
        offsets.add_run(*original, code_offsets.get(*in_code).expect("all code was copied"), 0);
    }
    Ok((RewrittenBody { bytes: writer.body, offsets }, writer.slots))
}

struct FunctionWriter<'a> {
    plan: &'a FunctionPlan,
    layout: &'a FrameLayout,
    locals: Vec<ValType>,
    body: Vec<u8>,
    /// The nesting level of each label, and that of the innermost open block.
    levels: Vec<u32>,
    level: u32,
    slots: u32,
}

impl FunctionWriter<'_> {
    fn write_step(&mut self, step: &PlanStep) -> Result<()> {
        let depth = |label: &BlockLabel| self.level - self.levels[*label as usize];
        let mut code = InstructionSink::new(&mut self.body);
        match step {
            PlanStep::Open(label, opener, ty) => self.open(*label, opener, *ty),
            PlanStep::End => self.end(),
            PlanStep::Br(label) => _ = code.br(depth(label)),
            PlanStep::BrIf(label) => _ = code.br_if(depth(label)),
            PlanStep::BrTable(labels) => {
                code.br_table(labels[1..].iter().map(depth), depth(&labels[0]));
            }
            PlanStep::Dispatch(region) => self.dispatch(*region),
            PlanStep::Save { site, node } => {
                let (layout, live) = (self.layout, self.typed(&self.plan.live[*node]));
                let depth = self.level + 1 - UNWIND_LEVEL;
                self.code().global_get(layout.state).if_(BlockType::Empty);
                let slots = layout.write_save(&mut self.code(), &live)?;
                self.code().i64_const(frame_header(*site, slots)).br(depth).end();
                self.slots = self.slots.max(slots);
            }
        }
        Ok(())
    }

    /// Starts a region. While the stack is rewound, this jumps towards the site in the state.
    fn dispatch(&mut self, index: usize) {
        let (region, layout) = (&self.plan.regions[index], self.layout);
        let Some(first) = region.points.first() else { return };
        for (label, ty) in region.blocks.iter().rev() {
            self.open(*label, &BlockOpener::Block, *ty);
        }
        let cases = region.points.len() as u32;
        let mut code = self.code();
        code.global_get(layout.state).if_(BlockType::Empty);
        if index == 0 {
            code.call(layout.pop_frame);
        }
        (0..cases).for_each(|_| _ = code.block(BlockType::Empty));
        if cases > 1 {
            let points = (0..).zip(&region.points);
            let targets = points.flat_map(|(case, point)| point.sites.clone().map(move |_| case));
            code.global_get(layout.state).i32_const(first.sites.start.cast_signed()).i32_sub();
            code.br_table(targets.collect::<Vec<_>>(), 0);
        }
        self.level += 1 + cases;
        for point in &region.points {
            self.end();
            self.jump_to(point);
        }
        self.end();
    }

    /// Sets every local that is live at the point, even if its value will not be used. Otherwise the
    /// compiler would keep it alive from the start of the region.
    fn jump_to(&mut self, point: &ResumePoint) {
        let (layout, live) = (self.layout, &self.plan.live[point.node]);
        match &point.target {
            ResumeTarget::Call { arguments, is_stop_point } => {
                self.clear(arguments.iter().filter(|it| live.binary_search(it).is_err()));
                let live = self.typed(live);
                layout.write_restore(&mut self.code(), &live);
                if *is_stop_point {
                    self.code().i32_const(0).global_set(layout.state);
                }
            }
            ResumeTarget::Region { condition } => {
                self.clear(live.iter());
                if let Some((local, value)) = *condition {
                    self.code().i32_const(value.into()).local_set(local);
                }
            }
        }
        let depth = self.depth(point.label);
        self.code().br(depth);
    }

    fn clear<'a>(&mut self, locals: impl Iterator<Item = &'a u32>) {
        let code = &mut InstructionSink::new(&mut self.body);
        for local in locals {
            write_zero(code, self.locals[*local as usize]);
            code.local_set(*local);
        }
    }

    fn open(&mut self, label: BlockLabel, opener: &BlockOpener, ty: BlockType) {
        match opener {
            BlockOpener::Block => _ = self.code().block(ty),
            BlockOpener::Loop => _ = self.code().loop_(ty),
            BlockOpener::If => _ = self.code().if_(ty),
            BlockOpener::TryTable(catches) => {
                let mut catches = catches.clone();
                catches.iter_mut().map(catch_label).for_each(|it| *it = self.depth(*it));
                self.code().try_table(ty, catches);
            }
        }
        self.level += 1;
        self.levels[label as usize] = self.level;
    }

    fn end(&mut self) {
        self.code().end();
        self.level -= 1;
    }

    fn depth(&self, label: BlockLabel) -> u32 {
        self.level - self.levels[label as usize]
    }

    fn typed(&self, locals: &[u32]) -> Vec<(u32, ValType)> {
        locals.iter().map(|local| (*local, self.locals[*local as usize])).collect()
    }

    fn code(&mut self) -> InstructionSink<'_> {
        InstructionSink::new(&mut self.body)
    }
}
