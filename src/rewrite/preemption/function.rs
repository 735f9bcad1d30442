//! Inserts safepoints into one function.

use std::mem::take;

use wasm_encoder::{BlockType, BranchHint, InstructionSink};
use wasmparser::{FunctionBody, Operator, ValType};

use super::bulk::{BulkOperation, MAX_SMALL_LEN};
use super::call_costs::CallCosts;
use super::layout::{INTEGER_SLOTS, Layout, VECTOR_SLOTS};
use super::loops::{self, LocalSet, LoopInfo};
use super::placement::{PlacedSafepoint, place_safepoints};
use crate::error::Result;
use crate::offsets::RewrittenBody;
use crate::patch::ModulePatch;
use crate::validation::MAX_LOCALS;

#[derive(Default)]
pub struct InstrumentedFunction {
    pub body: RewrittenBody,
    /// Marks the branch of every safepoint, and the code for unwinding, as unlikely.
    pub hints: Vec<BranchHint>,
    /// The number of slots up to the last one that the function uses.
    pub slots: u32,
    pub uses_bulk_functions: bool,
}

pub struct FunctionInstrumenter<'a> {
    pub wasm: &'a [u8],
    pub layout: Layout,
    pub calls: CallCosts<'a>,
    /// The globals of a resumable module that are set only for a checkpoint.
    pub unwinding: [Option<u32>; 2],
}

struct Safepoint {
    charge: u32,
    saved: Vec<SavedLocal>,
    budget: BudgetLocation,
}

/// A loop without calls keeps the budget in a local, which spares it the latency of memory.
#[derive(Clone, Copy)]
enum BudgetLocation {
    Global,
    /// In this local, which is written back at the end of the loop.
    Local(u32),
    /// In this local and in the global, because the loop may be left anywhere.
    Both(u32),
}

/// A local that a safepoint keeps in a global while it yields.
struct SavedLocal {
    local: u32,
    ty: ValType,
    global: u32,
}

/// How an instruction that copies or fills memory is kept from running long without a safepoint.
#[derive(Clone, Copy)]
enum BoundedBulk {
    /// The length is a small constant, for which wasmtime generates loads and stores.
    Unchanged,
    Replaced(BulkOperation),
}

impl FunctionInstrumenter<'_> {
    /// The function must be valid.
    pub fn instrument(
        &self,
        parameters: &[ValType],
        body: &FunctionBody<'_>,
    ) -> Result<InstrumentedFunction> {
        let reader = body.get_operators_reader()?;
        let instructions = reader.into_iter_with_offsets().collect::<Result<Vec<_>, _>>()?;
        let bulk = |position| self.bounded_bulk(&instructions, position);
        let placed = place_safepoints(&self.calls, &instructions, |it| bulk(it).is_some())?;
        let mut placed = placed.into_iter().peekable();
        let loops = loops::analyze(&instructions)?;
        let mut patch = ModulePatch::new(self.wasm, body.range());
        let (locals, local_count) = local_types(parameters, body)?;
        let mut budget_local = None;
        if loops.iter().any(|it| !it.has_call) && local_count < MAX_LOCALS {
            patch.add_locals(body, &[wasm_encoder::ValType::I32])?;
            budget_local = Some(u32::try_from(local_count)?);
        }
        // Keeps the size of the result proportional to that of the function.
        let mut savable = instructions.len();
        let mut result = InstrumentedFunction::default();
        let (mut loops, mut saved) = (loops.iter(), Vec::new());
        // The end and the location of the budget for each enclosing loop without calls.
        let mut caching: Vec<(usize, BudgetLocation)> = Vec::new();
        for (position, (instruction, at)) in instructions.iter().enumerate() {
            if let Some((_, BudgetLocation::Local(local))) = caching.pop_if(|it| it.0 < position) {
                let mut code = InstructionSink::new(patch.replace(*at..*at)?);
                code.local_get(local).global_set(self.layout.budget);
            }
            if let Some(PlacedSafepoint { charge, .. }) =
                placed.next_if(|it| it.position == position)
            {
                let budget = caching.last().map_or(BudgetLocation::Global, |it| it.1);
                let safepoint = Safepoint { charge, saved: take(&mut saved), budget };
                self.write_safepoint(patch.replace(*at..*at)?, &safepoint, &mut result);
            }
            if let [.., (Operator::GlobalGet { global_index }, _), (Operator::If { .. }, _)] =
                instructions[..=position]
                && self.unwinding.contains(&Some(global_index))
            {
                result.hints.push(unlikely_after(patch.replace(*at..*at)?));
            }
            if let Some(BoundedBulk::Replaced(operation)) = bulk(position) {
                // The function's last instruction is `end`, so another one follows.
                let bytes = patch.replace(*at..instructions[position + 1].1)?;
                InstructionSink::new(bytes).call(operation.index(&self.layout));
                result.uses_bulk_functions = true;
            } else {
                patch.renumber(instruction, *at, |it| self.layout.renumbering.apply(it))?;
            }
            if matches!(instruction, Operator::Loop { .. }) {
                let found = loops.next().expect("every loop was analyzed");
                if let Some(local) = budget_local.filter(|_| !found.has_call) {
                    if caching.is_empty() {
                        let mut code = InstructionSink::new(patch.replace(*at..*at)?);
                        code.global_get(self.layout.budget).local_set(local);
                    }
                    let location = if found.has_side_exit() {
                        BudgetLocation::Both
                    } else {
                        BudgetLocation::Local
                    };
                    caching.push((found.end, location(local)));
                }
                saved = self.saved_locals(found, &locals);
                saved.truncate(savable);
                savable -= saved.len();
            }
        }
        result.body = patch.finish_body()?;
        Ok(result)
    }

    fn bounded_bulk(
        &self,
        instructions: &[(Operator<'_>, usize)],
        position: usize,
    ) -> Option<BoundedBulk> {
        let is_small = || {
            matches!(instructions[..position], [.., (Operator::I32Const { value }, _)]
                if value.cast_unsigned() <= MAX_SMALL_LEN)
        };
        let operation = match instructions[position].0 {
            Operator::MemoryCopy { .. } if is_small() => return Some(BoundedBulk::Unchanged),
            Operator::MemoryCopy { dst_mem: 0, src_mem: 0 } => BulkOperation::Copy,
            Operator::MemoryFill { mem: 0 } => BulkOperation::Fill,
            _ => return None,
        };
        self.layout.has_memory32.then_some(BoundedBulk::Replaced(operation))
    }

    /// Assigns slots to the live locals, first to those that the loop reads.
    fn saved_locals(&self, found: &LoopInfo, types: &[ValType]) -> Vec<SavedLocal> {
        let mut live: Vec<_> =
            (0..).zip(types).filter(|(it, _)| found.live.contains(*it)).collect();
        live.sort_by_key(|(local, _)| !found.read.contains(*local));
        let (mut integers, mut vectors) = (0..INTEGER_SLOTS, 0..VECTOR_SLOTS);
        let saved = live.into_iter().filter_map(|(local, &ty)| {
            let global = match ty {
                ValType::I32 | ValType::I64 => self.layout.integer_slot(integers.next()?),
                ValType::Ref(_) => return None,
                _ => self.layout.vector_slot(vectors.next()?),
            };
            Some(SavedLocal { local, ty, global })
        });
        saved.collect()
    }

    /// Appends a safepoint to the function's code so far.
    fn write_safepoint(
        &self,
        bytes: &mut Vec<u8>,
        safepoint: &Safepoint,
        result: &mut InstrumentedFunction,
    ) {
        let (budget, charge) = (self.layout.budget, safepoint.charge.cast_signed());
        let test = &mut InstructionSink::new(bytes);
        match safepoint.budget {
            BudgetLocation::Global => {
                self.layout.write_charge(test.global_get(budget).i32_const(charge))
            }
            BudgetLocation::Local(local) | BudgetLocation::Both(local) => {
                test.local_get(local).i32_const(charge).i32_sub().local_tee(local);
                if matches!(safepoint.budget, BudgetLocation::Both(_)) {
                    test.global_set(budget).local_get(local);
                }
                test.i32_const(0).i32_le_s();
            }
        }
        result.hints.push(unlikely_after(bytes));
        let code = &mut InstructionSink::new(bytes);
        code.if_(BlockType::Empty);
        for &SavedLocal { local, ty, global } in &safepoint.saved {
            match ty {
                ValType::I32 => code.local_get(local).i64_extend_i32_u(),
                ValType::F32 => code.local_get(local).f32x4_splat(),
                ValType::F64 => code.local_get(local).f64x2_splat(),
                _ => code.local_get(local),
            };
            code.global_set(global);
            result.slots = result.slots.max(global - budget);
        }
        // The host runs no code of this instance while it yields, so the slots keep their values.
        code.call(self.layout.poll);
        for &SavedLocal { local, ty, global } in &safepoint.saved {
            match ty {
                ValType::I32 => code.global_get(global).i32_wrap_i64(),
                ValType::F32 => code.global_get(global).f32x4_extract_lane(0),
                ValType::F64 => code.global_get(global).f64x2_extract_lane(0),
                _ => code.global_get(global),
            };
            code.local_set(local);
        }
        if let BudgetLocation::Local(local) | BudgetLocation::Both(local) = safepoint.budget {
            code.global_get(budget).local_set(local);
        }
        code.end();
    }
}

/// The hint for the branch that follows this code.
fn unlikely_after(code: &[u8]) -> BranchHint {
    let branch_func_offset = u32::try_from(code.len()).unwrap_or(u32::MAX);
    BranchHint { branch_func_offset, branch_hint_value: 0 }
}

/// The types of the locals that liveness analysis tracks, and the number of all locals.
fn local_types(parameters: &[ValType], body: &FunctionBody<'_>) -> Result<(Vec<ValType>, usize)> {
    let (mut types, mut total) = (parameters.to_vec(), parameters.len());
    for declaration in body.get_locals_reader()? {
        let (count, ty) = declaration?;
        total += count as usize;
        types.resize(total.min(LocalSet::CAPACITY), ty);
    }
    Ok((types, total))
}
