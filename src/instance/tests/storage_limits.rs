//! Modules whose memories or tables do not fit a slot of the pools.

use faasm_types::errno::Errno;
use faasm_wire::function::FunctionLimits;

use super::support::{FunctionFixture, TestCall, error};

/// A module with these definitions, which exits with the value of `code`.
fn program(definitions: &str, code: &str) -> String {
    format!(
        r#"(module (import "wasi_snapshot_preview1" "proc_exit" (func $exit (param i32)))
            (memory (export "memory") 1) {definitions}
            (func $seven (result i32) (i32.const 7))
            (func (export "_start") {code} (call $exit)))"#
    )
}

#[test]
fn modules_with_two_tables_two_memories_or_a_large_table_run() {
    let fixture = FunctionFixture::new(2);
    for (definitions, code) in [
        (
            "(table 1 funcref) (table $second funcref (elem $seven))",
            "(call_indirect $second (result i32) (i32.const 0))",
        ),
        (
            "(table 70000 funcref) (elem (i32.const 69999) $seven)",
            "(call_indirect (result i32) (i32.const 69999))",
        ),
        (
            r#"(memory $second 1) (data (memory $second) (i32.const 0) "\07")"#,
            "(memory.copy 0 $second (i32.const 8) (i32.const 0) (i32.const 4))
             (i32.store $second (i32.const 0) (i32.const 9))
             (i32.load (i32.const 8))",
        ),
    ] {
        let entry = fixture.module(&program(definitions, code));
        for _ in 0..2 {
            assert_eq!(fixture.run(TestCall::main(entry.clone())).result, Ok(7), "{definitions}");
        }
    }
}

#[test]
fn further_memories_and_large_tables_count_towards_the_memory_limit() {
    let fixture = FunctionFixture::new(2);
    for definitions in ["(memory 64)", "(table 1000000 funcref)"] {
        let limits = FunctionLimits { memory: 4 << 20, ..FunctionLimits::default() };
        let entry = fixture.module_with(&program(definitions, "(call $seven)"), limits);
        assert_eq!(error(fixture.run(TestCall::main(entry))).code, Errno::Limit, "{definitions}");
    }
}

#[test]
fn a_rejection_names_the_limit() {
    let fixture = FunctionFixture::new(2);
    for (definitions, expected) in [
        ("(memory 1)".repeat(4), "5 memories, but the limit is 4"),
        ("(table 1 funcref)".repeat(17), "17 tables, but the limit is 16"),
        ("(table 1048577 funcref)".into(), "elements in a table, but the limit is 1048576"),
        ("(memory 1 1 shared)".into(), "must import exactly one 32-bit memory and define none"),
    ] {
        let message = error(fixture.main(&program(&definitions, "(call $seven)"))).to_string();
        assert!(message.contains(expected), "{message}");
    }
}
