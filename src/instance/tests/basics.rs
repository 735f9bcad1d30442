//! A call from its start to its outcome.

use faasm_types::errno::Errno;

use super::support::{FakeHost, FunctionFixture, TestCall, error};

#[test]
fn a_no_op_returns_zero_and_releases_its_instance() {
    let world = FunctionFixture::new(4);
    let entry = world.module(r#"(module (memory (export "memory") 1) (func (export "_start")))"#);
    for _ in 0..20 {
        let outcome = world.run(TestCall::main(entry.clone()));
        assert_eq!(outcome.result, Ok(0));
        assert!(outcome.times.started_us <= outcome.times.ended_us);
        assert_eq!(world.functions.live(), 0);
    }
    assert_eq!(world.functions.cached_modules(10).len(), 1);
}

#[test]
fn a_function_chains_another_by_name_and_reads_its_output() {
    let world = FunctionFixture::new(4);
    let echo = world.module(
        r#"(module
            (import "faasm" "input_size" (func $size (result i32)))
            (import "faasm" "input_read" (func $read (param i32 i32) (result i32)))
            (import "faasm" "output_write" (func $write (param i32 i32) (result i32)))
            (memory (export "memory") 1)
            (func (export "_start")
                (drop (call $read (i32.const 0) (call $size)))
                (drop (call $write (i32.const 0) (call $size)))))"#,
    );
    let parent = world.module(
        r#"(module
            (import "faasm" "chain_name" (func $chain (param i32 i32 i32 i32) (result i32)))
            (import "faasm" "await" (func $await (param i32 i64) (result i32)))
            (import "faasm" "output_size" (func $size (param i32) (result i64)))
            (import "faasm" "output_read" (func $read (param i32 i32 i32) (result i32)))
            (import "faasm" "output_write" (func $write (param i32 i32) (result i32)))
            (memory (export "memory") 1)
            (data (i32.const 0) "echohello")
            (func (export "_start") (local $call i32)
                (local.set $call
                    (call $chain (i32.const 0) (i32.const 4) (i32.const 4) (i32.const 5)))
                (if (call $await (local.get $call) (i64.const -1)) (then unreachable))
                (drop (call $read (local.get $call) (i32.const 100)
                    (i32.wrap_i64 (call $size (local.get $call)))))
                (drop (call $write (i32.const 100) (i32.const 5)))))"#,
    );
    let host = FakeHost::chaining(&world.functions, &parent, &[("echo", &echo)]);
    let outcome = world.run(TestCall::main(parent).host(host));
    assert_eq!(outcome.result, Ok(0));
    assert_eq!(outcome.output, "hello");
}

#[test]
fn a_node_at_capacity_rejects_calls_immediately() {
    let world = FunctionFixture::new(1);
    let endless = world.module(r#"(module (func (export "_start") (loop (br 0))))"#);
    let first = world.start(TestCall::main(endless.clone()));
    let rejected = error(world.run(TestCall::main(endless)));
    assert_eq!(rejected.code, Errno::Full);
    first.control.terminate(crate::TerminationReason::Cancelled);
    assert_eq!(error(first.wait()).code, Errno::Cancelled);
    assert_eq!(world.functions.live(), 0);
}
