//! Lowers the instructions of a function. An opcode determines the types of its operands, so this
//! needs scratch locals but no analysis.

use std::ops::Range;

use wasm_encoder::ValType::{self, I32, I64};
use wasm_encoder::{Encode, InstructionSink};
use wasmparser::{FunctionBody, Operator};

use super::NarrowGlobals;
use super::adapters::Adapters;
use crate::accesses::{MemoryAccess, TEMPORARIES, first_temporary_of};
use crate::error::Result;
use crate::index::ModuleIndex;
use crate::offsets::RewrittenBody;
use crate::patch::ModulePatch;

pub struct CodeLowering<'a> {
    pub module: &'a ModuleIndex<'a>,
    pub globals: &'a NarrowGlobals,
    pub adapters: &'a Adapters,
}

/// What matters about an instruction to those that follow it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Preceding {
    /// An `i64.const` that is a non-negative `i32`.
    SmallConstant(i32),
    /// Any other instruction that only pushes a value.
    Value,
    Addition,
    Other,
}

impl Preceding {
    fn of(instruction: &Operator<'_>) -> Self {
        match *instruction {
            Operator::I64Const { value } => match i32::try_from(value) {
                Ok(value @ 0..) => Self::SmallConstant(value),
                _ => Self::Value,
            },
            Operator::LocalGet { .. }
            | Operator::I32Const { .. }
            | Operator::F32Const { .. }
            | Operator::F64Const { .. } => Self::Value,
            Operator::I64Add => Self::Addition,
            _ => Self::Other,
        }
    }
}

struct FunctionLowering<'a> {
    lowering: &'a CodeLowering<'a>,
    patch: ModulePatch<'a>,
    first_temporary: u32,
    /// The last two instructions and their offsets, the latest first.
    preceding: [(Preceding, usize); 2],
}

impl CodeLowering<'_> {
    pub fn lower(&self, function: u32, body: &FunctionBody<'_>) -> Result<RewrittenBody> {
        let mut lowering = FunctionLowering {
            lowering: self,
            patch: ModulePatch::new(self.module.wasm, body.range()),
            first_temporary: u32::try_from(self.module.local_count(function, body)?)?,
            preceding: [(Preceding::Other, 0); 2],
        };
        lowering.patch.add_locals(body, &TEMPORARIES)?;
        let mut reader = body.get_operators_reader()?;
        while !reader.eof() {
            let (instruction, start) = reader.read_with_offset()?;
            lowering.instruction(&instruction, start..reader.original_position())?;
            lowering.preceding = [(Preceding::of(&instruction), start), lowering.preceding[0]];
        }
        lowering.patch.finish_body()
    }
}

impl FunctionLowering<'_> {
    fn instruction(&mut self, instruction: &Operator<'_>, at: Range<usize>) -> Result<()> {
        let CodeLowering { module, globals, adapters } = self.lowering;
        let scratch = self.temporary(I64);
        match *instruction {
            Operator::GlobalGet { global_index } if globals.contains(global_index) => {
                self.insert(at.end)?.i64_extend_i32_u();
            }
            Operator::GlobalSet { global_index } if globals.contains(global_index) => {
                self.set_global(global_index, at.start)?;
            }
            Operator::CallIndirect { table_index, .. }
            | Operator::ReturnCallIndirect { table_index, .. } => {
                if module.tables[table_index as usize].table64 {
                    self.insert(at.start)?.i32_wrap_i64();
                }
            }
            Operator::MemorySize { .. } => {
                self.insert(at.end)?.i64_extend_i32_u();
            }
            Operator::MemoryGrow { .. } => {
                write_saturation(self.insert(at.start)?.local_set(scratch), scratch);
                self.insert(at.end)?.i64_extend_i32_s();
            }
            Operator::MemoryCopy { .. } => self.bulk_operation(at.start, I64)?,
            Operator::MemoryFill { .. } => self.bulk_operation(at.start, I32)?,
            Operator::MemoryInit { .. } => self.wrap_address(at.start, &[I32, I32])?,
            Operator::MemoryAtomicNotify { memarg } => {
                self.wrap_address(at.start, &[I32])?;
                self.replace(at)?.memory_atomic_notify(narrow_memarg(memarg));
            }
            Operator::MemoryAtomicWait32 { memarg } => {
                self.wrap_address(at.start, &[I32, I64])?;
                self.replace(at)?.memory_atomic_wait32(narrow_memarg(memarg));
            }
            Operator::MemoryAtomicWait64 { memarg } => {
                self.wrap_address(at.start, &[I64, I64])?;
                self.replace(at)?.memory_atomic_wait64(narrow_memarg(memarg));
            }
            _ => match MemoryAccess::read(module.wasm, at.start)? {
                Some(access) => {
                    let operands = &[access.operand_type; 2][..access.operands as usize];
                    self.wrap_address(at.start, operands)?;
                    narrow_offset(access.offset).encode(self.patch.replace(access.offset_bytes)?);
                }
                None => self.patch.renumber(instruction, at.start, |it| adapters.callee(it))?,
            },
        }
        Ok(())
    }

    fn temporary(&self, ty: ValType) -> u32 {
        self.first_temporary + first_temporary_of(ty)
    }

    fn replace(&mut self, range: Range<usize>) -> Result<InstructionSink<'_>> {
        Ok(InstructionSink::new(self.patch.replace(range)?))
    }

    fn insert(&mut self, at: usize) -> Result<InstructionSink<'_>> {
        self.replace(at..at)
    }

    /// Narrows the address below operands of these types.
    fn wrap_address(&mut self, at: usize, operands: &[ValType]) -> Result<()> {
        if let ([_], (Preceding::SmallConstant(_) | Preceding::Value, value)) =
            (operands, self.preceding[0])
        {
            self.insert(value)?.i32_wrap_i64();
            return Ok(());
        }
        let local = |(position, ty): (usize, &ValType)| {
            self.temporary(*ty) + u32::from(operands[..position].contains(ty))
        };
        let locals: Vec<_> = operands.iter().enumerate().map(local).collect();
        let mut code = self.insert(at)?;
        for local in locals.iter().rev() {
            code.local_set(*local);
        }
        code.i32_wrap_i64();
        for local in locals {
            code.local_get(local);
        }
        Ok(())
    }

    /// Narrows a target, a source or a value of type `second`, and a length. A constant length stays
    /// directly before the instruction, where the node's passes and the engine look for it.
    fn bulk_operation(&mut self, at: usize, second: ValType) -> Result<()> {
        let second_local = self.temporary(second);
        let length_local = self.temporary(I64) + 1;
        let (length, start) = match self.preceding[0] {
            (Preceding::SmallConstant(length), start) => (Some(length), start),
            _ => (None, at),
        };
        let mut code = self.replace(start..at)?;
        if length.is_none() {
            code.local_set(length_local);
        }
        code.local_set(second_local).i32_wrap_i64().local_get(second_local);
        if second == I64 {
            code.i32_wrap_i64();
        }
        if let Some(length) = length {
            code.i32_const(length);
        } else {
            write_saturation(&mut code, length_local);
        }
        Ok(())
    }

    /// A stack pointer that does not fit must fail the node's check, instead of wrapping around into
    /// the stack. An epilogue keeps the form by which the node recognizes that it needs no check.
    fn set_global(&mut self, global: u32, at: usize) -> Result<()> {
        let scratch = self.temporary(I64);
        if self.lowering.globals.stack_pointer != Some(global) {
            self.insert(at)?.i32_wrap_i64();
        } else if let [(Preceding::Addition, _), (Preceding::SmallConstant(size), start)] =
            self.preceding
        {
            self.replace(start..at)?.i32_wrap_i64().i32_const(size).i32_add();
        } else {
            write_saturation(self.insert(at)?.local_set(scratch), scratch);
        }
        Ok(())
    }
}

/// Pushes the unsigned number in a local as an `i32`, or the largest one if it does not fit.
fn write_saturation(code: &mut InstructionSink<'_>, local: u32) {
    code.local_get(local).i32_wrap_i64().i32_const(-1);
    code.local_get(local).i64_const(32).i64_shr_u().i64_eqz().select();
}

fn narrow_offset(offset: u64) -> u32 {
    u32::try_from(offset).unwrap_or(u32::MAX)
}

fn narrow_memarg(memarg: wasmparser::MemArg) -> wasm_encoder::MemArg {
    wasm_encoder::MemArg {
        offset: narrow_offset(memarg.offset).into(),
        align: memarg.align.into(),
        memory_index: memarg.memory,
    }
}
