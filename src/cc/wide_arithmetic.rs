//! Uses the instructions for 128-bit sums and products where clang generates them correctly.
//!
//! These instructions have two results. Before version 23, LLVM may move one of them into an
//! expression that has already read the local in which its high result is then stored (LLVM issue
//! 199910). The driver looks for that pattern in each object, and compiles the source again without
//! the instructions if it finds it. Correct code rarely has the pattern, and is then only slower.

use std::ffi::OsStr;
use std::path::Path;

use wasmparser::{
    FuncValidator, FunctionBody, Operator, Parser, ValidPayload, Validator, ValidatorResources,
    WasmFeatures,
};

use super::error::CcResult;
use super::process::read_file;

pub const ENABLE: &str = "-mwide-arithmetic";
pub const DISABLE: &str = "-mno-wide-arithmetic";

/// LLVM bitcode cannot be checked, and precompiled headers and modules must have the same features
/// as all of their users.
const EXCLUDING_OPTIONS: [&str; 7] = [
    DISABLE,
    "-flto",
    "-emit-llvm",
    "-include-pch",
    "-fmodule",
    "-fprebuilt-module",
    "--precompile",
];
/// For `-include FILE`, clang uses a precompiled header with one of these extensions if it exists.
const PRECOMPILED_EXTENSIONS: [&str; 2] = ["pch", "gch"];

/// Whether an argument of clang rules out wide arithmetic.
pub fn is_excluded_by(argument: &OsStr) -> bool {
    let text = argument.to_string_lossy();
    let header = text.strip_prefix("-include").unwrap_or(&text);
    let is_precompiled = |extension| Path::new(&format!("{header}.{extension}")).exists();
    EXCLUDING_OPTIONS.iter().any(|option| text.starts_with(option))
        || !header.starts_with('-') && PRECOMPILED_EXTENSIONS.iter().any(is_precompiled)
}

/// Whether a file that clang wrote with [`ENABLE`] must be compiled again with [`DISABLE`].
pub fn must_recompile(output: &Path) -> CcResult<bool> {
    // The output may be `/dev/null`.
    Ok(output.is_file() && may_be_miscompiled(&read_file(output)?))
}

/// What cannot be checked, such as LLVM bitcode, counts as miscompiled.
fn may_be_miscompiled(object: &[u8]) -> bool {
    let check = || -> wasmparser::Result<bool> {
        let mut validator = Validator::new_with_features(WasmFeatures::all());
        for payload in Parser::new(0).parse_all(object) {
            if let ValidPayload::Func(function, body) = validator.payload(&payload?)?
                && has_wide_opcode(body.as_bytes())
                && reads_result_early(function.into_validator(Default::default()), &body)?
            {
                return Ok(true);
            }
        }
        Ok(false)
    };
    !Parser::is_core_wasm(object) || has_wide_opcode(object) && check().unwrap_or(true)
}

/// A quick test that may also match other bytes.
fn has_wide_opcode(code: &[u8]) -> bool {
    memchr::memchr_iter(0xfc, code).any(|at| matches!(code.get(at + 1), Some(0x13..=0x16)))
}

/// Whether a high result is stored in a local whose previous value is still on the operand stack.
fn reads_result_early(
    mut validator: FuncValidator<ValidatorResources>,
    body: &FunctionBody<'_>,
) -> wasmparser::Result<bool> {
    validator.read_locals(&mut body.get_binary_reader())?;
    // For each operand on the stack, the local from which it was read.
    let mut origins: Vec<Option<u32>> = Vec::new();
    let mut follows_wide_operator = false;
    for item in body.get_operators_reader()?.into_iter_with_offsets() {
        let (operator, offset) = item?;
        let Some((operands, _)) = operator.operator_arity(&validator.visitor(offset)) else {
            return Ok(true);
        };
        validator.op(offset, &operator)?;
        origins.truncate(origins.len().saturating_sub(operands as usize));
        match operator {
            Operator::LocalGet { local_index } => origins.push(Some(local_index)),
            Operator::LocalSet { local_index }
                if follows_wide_operator && origins.contains(&Some(local_index)) =>
            {
                return Ok(true);
            }
            _ => {}
        }
        origins.resize(validator.operand_stack_height() as usize, None);
        follows_wide_operator = matches!(
            operator,
            Operator::I64Add128
                | Operator::I64Sub128
                | Operator::I64MulWideS
                | Operator::I64MulWideU
        );
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use wasm_encoder::Instruction::{self, End, I64MulWideU, I64Sub, LocalGet, LocalSet};
    use wasm_encoder::{CodeSection, Function, FunctionSection, Module, TypeSection, ValType};

    use super::*;

    /// A module with one function from two `i64` values to one.
    fn object(instructions: &[Instruction<'_>]) -> Vec<u8> {
        let (mut types, mut functions) = (TypeSection::new(), FunctionSection::new());
        types.ty().function([ValType::I64; 2], [ValType::I64]);
        functions.function(0);
        let (mut code, mut function) = (CodeSection::new(), Function::new([]));
        for instruction in instructions.iter().chain([&End]) {
            function.instruction(instruction);
        }
        code.function(&function);
        let mut module = Module::new();
        module.section(&types).section(&functions).section(&code);
        module.finish()
    }

    #[test]
    fn only_a_high_result_that_is_read_before_it_is_stored_is_rejected() {
        let product = [LocalGet(0), LocalGet(1), I64MulWideU, LocalSet(1)];
        let early = [&[LocalGet(1)][..], &product, &[I64Sub]].concat();
        let other_local = [&[LocalGet(0)][..], &product, &[I64Sub]].concat();
        let late = [&product[..], &[LocalGet(1), I64Sub]].concat();
        assert!(may_be_miscompiled(&object(&early)));
        assert!(!may_be_miscompiled(&object(&other_local)));
        assert!(!may_be_miscompiled(&object(&late)));
        assert!(may_be_miscompiled(b"BC\xc0\xde"));
    }
}
