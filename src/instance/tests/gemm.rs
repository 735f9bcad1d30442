//! The host's matrix product, as a guest calls it.

use faasm_types::errno::Errno;

use super::support::{FunctionFixture, TestCall, error};
use crate::TerminationReason;

/// A module that computes the largest tile until the host rejects it.
fn multiplier(result_address: u32) -> String {
    let matrix = |address: u32| format!("(i32.const {address}) (i32.const 1) (i32.const 256)");
    let (operand, result) = (matrix(0), matrix(result_address));
    format!(
        r#"(module
            (import "faasm" "gemm" (func $gemm
                (param i32 i32 i32 i32 f64 i32 i32 i32 i32 i32 i32 i32 i32 i32) (result i32)))
            (memory (export "memory") 16)
            (func (export "_start")
                (loop (br_if 0 (i32.eqz (call $gemm
                    (i32.const 8) (i32.const 256) (i32.const 256) (i32.const 256) (f64.const 1)
                    {operand} {operand} {result}))))))"#
    )
}

/// A result at this address ends with the memory.
const LAST_RESULT: u32 = 8 << 16;

#[test]
fn a_matrix_outside_the_memory_traps() {
    let failed = error(FunctionFixture::new(2).main(&multiplier(LAST_RESULT + 8)));
    assert!(failed.detail.contains("out of bounds"), "{failed}");
}

#[test]
fn an_endless_product_lets_others_run_and_can_be_cancelled() {
    let world = FunctionFixture::new(2);
    let endless = world.start(TestCall::main(world.module(&multiplier(LAST_RESULT))));
    endless.running();
    let misaligned = multiplier(4);
    assert_eq!(world.main(&misaligned).result, Ok(0));
    endless.control.terminate(TerminationReason::Cancelled);
    assert_eq!(error(endless.wait()).code, Errno::Cancelled);
}
