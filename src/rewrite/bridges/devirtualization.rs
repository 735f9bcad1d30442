//! Generates the functions that turn a function pointer into a direct call.
//!
//! An indirect call checks bounds, initializes the table's entry if necessary, checks the type, and
//! switches to the callee's instance. For the entries that the module itself puts into its table,
//! all of that is known at compile time. One selector per type therefore branches on the pointer
//! and makes a direct tail call, which takes about half as long.

use std::collections::BTreeMap;

use wasm_encoder::{BlockType, Function, InstructionSink};
use wasmparser::{ElementItems, ElementKind};

use crate::error::Result;
use crate::index::{ModuleIndex, i32_constant};
use crate::signature::Signature;

/// A type with more callees keeps its indirect calls, because a selector would compile slowly.
const MAX_CALLEES: usize = 4_096;
/// Up to this many callees are compared one by one.
const MAX_COMPARISONS: usize = 3;
/// A jump table has at most this many entries per callee.
const MAX_SPARSENESS: usize = 8;

/// The function at each index of table 0 after instantiation. Empty if that is unknown.
pub fn initial_table(module: &ModuleIndex<'_>) -> Result<BTreeMap<u32, u32>> {
    let mut slots = BTreeMap::new();
    for element in &module.elements {
        let ElementKind::Active { table_index: None | Some(0), offset_expr } = &element.kind else {
            continue;
        };
        match (i32_constant(offset_expr), element.items.clone()) {
            (Some(first), ElementItems::Functions(functions)) if !module.imports_table => {
                for (pointer, function) in (first.cast_unsigned()..=u32::MAX).zip(functions) {
                    slots.insert(pointer, function?);
                }
            }
            _ => return Ok(BTreeMap::new()),
        }
    }
    Ok(slots)
}

#[derive(Clone, Copy)]
struct Callee {
    pointer: u32,
    function: u32,
}

/// The functions of one type in the module's initial table, in ascending order of pointer.
pub struct KnownCallees {
    callees: Vec<Callee>,
    /// The selector's last parameter, which follows the call's arguments.
    pointer: u32,
}

impl KnownCallees {
    /// Returns `None` if a selector is not worthwhile.
    pub fn find(
        module: &ModuleIndex<'_>,
        slots: &BTreeMap<u32, u32>,
        signature: &Signature,
    ) -> Option<Self> {
        let callees: Vec<_> = slots
            .iter()
            .filter(|(_, function)| module.signature_of(**function) == Some(signature))
            .map(|(&pointer, &function)| Callee { pointer, function })
            .collect();
        let pointer = u32::try_from(signature.params.len()).ok()?;
        (1..=MAX_CALLEES).contains(&callees.len()).then_some(Self { callees, pointer })
    }

    /// The selector. It passes all other pointers to `fallback`, which has the same type.
    pub fn selector(&self, fallback: u32) -> Function {
        let mut function = Function::new([]);
        let code = &mut function.instructions();
        self.select(&self.callees, code);
        self.push_arguments(code).local_get(self.pointer).return_call(fallback).end();
        function
    }

    /// Writes code that calls the matching callee, and falls through if there is none.
    fn select(&self, callees: &[Callee], code: &mut InstructionSink<'_>) {
        let (first, last) = (callees[0].pointer, callees[callees.len() - 1].pointer);
        if callees.len() <= MAX_COMPARISONS {
            for callee in callees {
                code.local_get(self.pointer).i32_const(callee.pointer.cast_signed()).i32_eq();
                self.push_arguments(code.if_(BlockType::Empty)).return_call(callee.function).end();
            }
        } else if ((last - first) as usize) < callees.len() * MAX_SPARSENESS {
            let default = u32::try_from(callees.len()).expect("callees are limited");
            let mut labels = vec![default; (last - first) as usize + 1];
            code.block(BlockType::Empty);
            for (label, callee) in (0..).zip(callees) {
                labels[(callee.pointer - first) as usize] = label;
                code.block(BlockType::Empty);
            }
            code.local_get(self.pointer).i32_const(first.cast_signed()).i32_sub();
            code.br_table(labels, default).end();
            for callee in callees {
                self.push_arguments(code).return_call(callee.function).end();
            }
        } else {
            let (lower, upper) = callees.split_at(callees.len() / 2);
            code.local_get(self.pointer).i32_const(upper[0].pointer.cast_signed()).i32_lt_u();
            self.select(lower, code.if_(BlockType::Empty));
            self.select(upper, code.else_());
            code.end();
        }
    }

    pub fn push_arguments<'a, 'b>(
        &self,
        code: &'a mut InstructionSink<'b>,
    ) -> &'a mut InstructionSink<'b> {
        (0..self.pointer).fold(code, InstructionSink::local_get)
    }
}
