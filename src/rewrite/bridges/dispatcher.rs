//! Generates the slow path of indirect calls, which runs if the callee has another type.
//!
//! A bridge for every pair of types would need quadratic space. Instead, the bridge of each call
//! type moves its arguments into the "registers" of a single dispatcher, which has one case for
//! each type of callee.

use wasm_encoder::{BlockType, Function, HeapType, InstructionSink, RefType, ValType};

use crate::editor::ModuleEditor;
use crate::error::Result;
use crate::signature::{Scalar, Signature};

/// The exported global in which a bridge leaves the function pointer that it could not call. It is
/// not a `funcref`, whose initializer would make wasmtime run code at every instantiation.
pub const FAILED_POINTER: &str = "faasm:failed_pointer";
/// The functions in the table are exported under this prefix, their index, a colon and their name.
pub const NAME_EXPORT_PREFIX: &str = "faasm.function.";
/// The name of a bridge in a backtrace is this prefix and the type of its calls.
pub const BRIDGE_PREFIX: &str = "call as ";
const DISPATCHER_NAME: &str = "call dispatcher";
/// The number of cases that one mask covers.
const MASK_BITS: usize = u64::BITS as usize;

/// A function that calls a pointer to any of several types.
///
/// It takes the registers, bit masks of the cases that the caller accepts, and the pointer. It
/// returns an integer register, a floating-point register, and whether it made the call.
pub struct Dispatcher {
    function: u32,
    callees: Vec<Signature>,
    registers: Signature,
    failed_pointer: u32,
}

impl Dispatcher {
    /// Adds the dispatcher to a module. It tests for the types of `callees` in order.
    pub fn add(editor: &mut ModuleEditor<'_>, callees: Vec<Signature>) -> Result<Self> {
        let class = |register| {
            let counts = callees.iter().map(|callee| callee.params_in(register).count());
            vec![register; counts.max().unwrap_or(0)]
        };
        let params = [class(Scalar::I64), class(Scalar::F64)].concat();
        let registers = Signature { params, result: None };
        let mut params = encoded(&registers.params);
        params.extend(callees.chunks(MASK_BITS).map(|_| ValType::I64));
        params.push(ValType::I32);
        let ty = editor.add_type(&params, &[ValType::I64, ValType::F64, ValType::I32]);
        let body = dispatcher_body(editor, &callees, &registers)?;
        let function = editor.add_named_function(DISPATCHER_NAME.to_owned(), ty, &body);
        let failed_pointer = editor.add_exported_global(FAILED_POINTER, 0);
        Ok(Self { function, callees, registers, failed_pointer })
    }

    /// Adds a function that takes the arguments of a call of type `ty`, and then the pointer.
    pub fn add_bridge(
        &self,
        editor: &mut ModuleEditor<'_>,
        ty: u32,
        caller: &Signature,
        uses_result: bool,
    ) -> Result<u32> {
        let pointer = u32::try_from(caller.params.len())?;
        let float_result = pointer + 1;
        let mut body = Function::new([(1, ValType::F64)]);
        let code = &mut body.instructions();
        code.block(BlockType::Empty);
        caller.forward_arguments(&self.registers.params, code);
        for callees in self.callees.chunks(MASK_BITS) {
            let accepted = (0..).zip(callees).filter(|(_, it)| caller.can_call(it, uses_result));
            code.i64_const(accepted.fold(0, |mask, (bit, _): (u32, _)| mask | (1 << bit)));
        }
        code.local_get(pointer).call(self.function).i32_eqz().br_if(0).local_set(float_result);
        if let Some(result) = caller.result {
            if result.register() == Scalar::F64 {
                code.local_get(float_result);
            }
            result.register().convert(result, code);
        }
        code.return_().end();
        // Repeat the original call, so that it raises its trap.
        code.local_get(pointer).global_set(self.failed_pointer);
        caller.forward_arguments(&caller.params, code);
        code.local_get(pointer).call_indirect(0, ty).end();

        let params = [encoded(&caller.params), vec![ValType::I32]].concat();
        let bridge_type = editor.add_type(&params, &encoded(caller.result.as_slice()));
        Ok(editor.add_named_function(format!("{BRIDGE_PREFIX}{caller}"), bridge_type, &body))
    }
}

pub fn encoded(types: &[Scalar]) -> Vec<ValType> {
    types.iter().map(|ty| ty.encoded()).collect()
}

fn dispatcher_body(
    editor: &mut ModuleEditor<'_>,
    callees: &[Signature],
    registers: &Signature,
) -> Result<Function> {
    let first_mask = u32::try_from(registers.params.len())?;
    let pointer = first_mask + u32::try_from(callees.len().div_ceil(MASK_BITS))?;
    let (reference, integer_result, float_result) = (pointer + 1, pointer + 2, pointer + 3);
    let non_null = ValType::Ref(RefType { nullable: false, ..RefType::FUNCREF });
    let mut body = Function::new_with_locals_types([non_null, ValType::I64, ValType::F64]);
    let finish = |code: &mut InstructionSink<'_>, called: bool| {
        code.end().local_get(integer_result).local_get(float_result);
        code.i32_const(called.into()).return_();
    };
    let code = &mut body.instructions();
    // A branch to the outer block reports a call, and one to the inner block a failure.
    code.block(BlockType::Empty).block(BlockType::Empty);
    code.local_get(pointer).table_get(0).br_on_null(0).local_set(reference);
    for (mask, callees) in (first_mask..).zip(callees.chunks(MASK_BITS)) {
        for (bit, callee) in (0u32..).zip(callees) {
            let results = encoded(callee.result.as_slice());
            let ty = editor.add_type(&encoded(&callee.params), &results);
            code.local_get(reference).ref_test_non_null(HeapType::Concrete(ty));
            code.if_(BlockType::Empty);
            code.local_get(mask).i64_const(1 << bit).i64_and().i64_eqz().br_if(1);
            registers.forward_arguments(&callee.params, code);
            code.local_get(reference).ref_cast_non_null(HeapType::Concrete(ty)).call_ref(ty);
            if let Some(result) = callee.result {
                result.convert(result.register(), code);
                let is_float = result.register() == Scalar::F64;
                code.local_set(if is_float { float_result } else { integer_result });
            }
            code.br(2).end();
        }
    }
    finish(code, false);
    finish(code, true);
    code.end();
    Ok(body)
}
