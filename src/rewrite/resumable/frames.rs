//! Passes frames to the host and back.
//!
//! A function moves its live locals to *slots*, which are `i64` globals, so that a site needs no
//! further call and no linear memory. A generated function then pushes the slots in use, and a
//! header with their number and that of the site.

use wasm_encoder::{
    AbstractHeapType, BlockType, Catch, ConstExpr, Function, HeapType, InstructionSink, ValType,
};
use wasmparser::Payload;

use super::STATE_EXPORT;
use crate::editor::ModuleEditor;
use crate::error::{Result, RewriteError};
use crate::exports::{GENERATED_PREFIX, LP64_SECTION};
use crate::index::{ModuleIndex, payloads};

const EXCEPTION: HeapType = HeapType::Abstract { shared: false, ty: AbstractHeapType::Exn };

/// The indices of the added items.
pub struct FrameLayout {
    /// While a function is entered again, this global holds its site. The slots follow it.
    pub state: u32,
    /// Takes a header, and returns whether the host's stack is full.
    pub push_frame: u32,
    /// Fills the slots and the state.
    pub pop_frame: u32,
    pack_exception: u32,
    unpack_exception: u32,
    push: u32,
    pop: u32,
    /// The type of the pointer that each tag carries, like those of C++ and `longjmp`, if it has one.
    /// Even a 64-bit pointer is below 4 GiB.
    tags: Vec<Option<ValType>>,
}

pub fn frame_header(site: u32, slots: u32) -> i64 {
    i64::from(site) << 32 | i64::from(slots)
}

pub fn write_zero(code: &mut InstructionSink<'_>, ty: ValType) {
    match ty {
        ValType::I32 => code.i32_const(0),
        ValType::I64 => code.i64_const(0),
        ValType::F32 => code.f32_const(0.0.into()),
        ValType::F64 => code.f64_const(0.0.into()),
        ValType::V128 => code.v128_const(0),
        ValType::Ref(reference) => code.ref_null(reference.heap_type),
    };
}

impl FrameLayout {
    /// The last two imports of the module must be `push` and `pop`.
    pub fn new(module: &ModuleIndex<'_>) -> Result<Self> {
        let is_lowered = module.custom_section(LP64_SECTION).is_some();
        let mut tags = Vec::new();
        for payload in payloads(module.wasm) {
            let Payload::TagSection(section) = payload? else { continue };
            for tag in section {
                tags.push(match module.parameters(tag?.func_type_idx)? {
                    [] => None,
                    [wasmparser::ValType::I32] => Some(ValType::I32),
                    [wasmparser::ValType::I64] if is_lowered => Some(ValType::I64),
                    _ => return Err(RewriteError::NotResumable("throws more than a pointer")),
                });
            }
        }
        let first = u32::try_from(module.functions.len())?;
        Ok(Self {
            state: module.global_count(),
            push_frame: first,
            pop_frame: first + 1,
            pack_exception: first + 2,
            unpack_exception: first + 3,
            push: module.imported_functions - 2,
            pop: module.imported_functions - 1,
            tags,
        })
    }

    fn slot(&self, index: u32) -> u32 {
        self.state + 1 + index
    }

    /// Moves locals to the first slots, and returns the number of those.
    pub fn write_save(
        &self,
        code: &mut InstructionSink<'_>,
        locals: &[(u32, ValType)],
    ) -> Result<u32> {
        let mut used = 0;
        for &(local, ty) in locals {
            code.local_get(local);
            match ty {
                ValType::I32 => code.i64_extend_i32_u(),
                ValType::I64 => &mut *code,
                ValType::F32 => code.i32_reinterpret_f32().i64_extend_i32_u(),
                ValType::F64 => code.i64_reinterpret_f64(),
                ValType::V128 => {
                    code.i64x2_extract_lane(0).global_set(self.slot(used));
                    used += 1;
                    code.local_get(local).i64x2_extract_lane(1)
                }
                // A program may have handlers although it never throws.
                ValType::EXNREF if self.tags.is_empty() => code.drop().i64_const(0),
                ValType::EXNREF => code.call(self.pack_exception),
                ValType::Ref(_) => {
                    return Err(RewriteError::NotResumable("keeps a reference on its stack"));
                }
            };
            code.global_set(self.slot(used));
            used += 1;
        }
        Ok(used)
    }

    /// Reverses [`Self::write_save`].
    pub fn write_restore(&self, code: &mut InstructionSink<'_>, locals: &[(u32, ValType)]) {
        let mut used = 0;
        for &(local, ty) in locals {
            code.global_get(self.slot(used));
            match ty {
                ValType::I32 => code.i32_wrap_i64(),
                ValType::I64 => &mut *code,
                ValType::F32 => code.i32_wrap_i64().f32_reinterpret_i32(),
                ValType::F64 => code.f64_reinterpret_i64(),
                ValType::V128 => {
                    used += 1;
                    code.i64x2_splat().global_get(self.slot(used)).i64x2_replace_lane(1)
                }
                ValType::Ref(_) if self.tags.is_empty() => code.drop().ref_null(EXCEPTION),
                ValType::Ref(_) => code.call(self.unpack_exception),
            };
            code.local_set(local);
            used += 1;
        }
    }

    /// Adds the items in the order of their indices.
    pub fn add_items(&self, editor: &mut ModuleEditor<'_>, slots: u32) {
        editor.add_exported_global(STATE_EXPORT, 0);
        for _ in 0..slots {
            editor.add_global(ValType::I64, &ConstExpr::i64_const(0));
        }
        let mut add = |name: &str, parameters: &[ValType], results: &[ValType], body| {
            let ty = editor.add_type(parameters, results);
            editor.add_named_function(format!("{GENERATED_PREFIX}{name}"), ty, &body);
        };
        add("push frame", &[ValType::I64], &[ValType::I32], self.push_function(slots));
        add("pop frame", &[], &[], self.pop_function(slots));
        if !self.tags.is_empty() {
            add("pack exception", &[ValType::EXNREF], &[ValType::I64], self.pack_function());
            add("unpack exception", &[ValType::I64], &[ValType::EXNREF], self.unpack_function());
        }
    }

    fn push_function(&self, slots: u32) -> Function {
        let mut body = Function::new([]);
        let code = &mut body.instructions();
        for index in (0..slots).rev() {
            code.local_get(0).i32_wrap_i64().i32_const(index.cast_signed()).i32_gt_u();
            code.if_(BlockType::Empty).global_get(self.slot(index)).call(self.push).drop().end();
        }
        code.local_get(0).call(self.push).end();
        body
    }

    fn pop_function(&self, slots: u32) -> Function {
        let mut body = Function::new([(1, ValType::I64)]);
        let code = &mut body.instructions();
        code.call(self.pop).local_tee(0).i64_const(32).i64_shr_u().i32_wrap_i64();
        code.global_set(self.state);
        for index in 0..slots {
            code.local_get(0).i32_wrap_i64().i32_const(index.cast_signed()).i32_eq().br_if(0);
            code.call(self.pop).global_set(self.slot(index));
        }
        code.end();
        body
    }

    /// Catches an exception again, and returns its tag plus one above its payload. Null is 0.
    fn pack_function(&self) -> Function {
        let mut body = Function::new([]);
        let code = &mut body.instructions();
        code.i64_const(0).local_get(0).ref_is_null().br_if(0).drop();
        for (tag, &payload) in (0..).zip(&self.tags) {
            let caught = payload.map_or(BlockType::Empty, BlockType::Result);
            code.block(BlockType::Empty).block(caught);
            code.try_table(caught, [Catch::One { tag, label: 0 }, Catch::All { label: 1 }]);
            code.local_get(0).throw_ref().end().end();
            match payload {
                None => code.i32_const(0),
                Some(ValType::I64) => code.i32_wrap_i64(),
                Some(_) => &mut *code,
            };
            code.i64_extend_i32_u().i64_const(i64::from(tag + 1) << 32).i64_or().return_().end();
        }
        code.unreachable().end();
        body
    }

    fn unpack_function(&self) -> Function {
        let mut body = Function::new([]);
        let code = &mut body.instructions();
        code.try_table(BlockType::Empty, [Catch::AllRef { label: 0 }]);
        for (tag, &payload) in (0_u32..).zip(&self.tags) {
            code.local_get(0).i64_const(32).i64_shr_u().i64_const((tag + 1).into()).i64_eq();
            code.if_(BlockType::Empty).local_get(0).i32_wrap_i64();
            if payload == Some(ValType::I64) {
                code.i64_extend_i32_u();
            }
            code.throw(tag).end();
        }
        code.end().ref_null(EXCEPTION).end();
        body
    }
}
