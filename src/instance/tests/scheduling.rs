//! The options that a guest passes to the scheduler, and the signals that its call sends there.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use faasm_types::errno::Errno;
use faasm_types::id::NodeId;
use faasm_wire::calls::cpus::Cpus;
use faasm_wire::calls::scheduling::{Near, SchedulingOptions};

use super::support::{FakeHost, FunctionFixture, TestCall, wait_until};
use crate::{TerminationReason, WaitKind};

/// Chains a call by name and by pointer, with its input as the options. It exits with the negated
/// error code, and writes the error's message.
const CHAINER: &str = r#"(module
    (import "faasm" "input_read" (func $input (param i32 i32) (result i32)))
    (import "faasm" "output_write" (func $output (param i32 i32) (result i32)))
    (import "faasm" "error_read" (func $error (param i32 i32 i32) (result i32)))
    (import "faasm" "chain_name_with" (func $name (param i32 i32 i32 i32 i32) (result i32)))
    (import "faasm" "chain_ptr_with" (func $ptr (param i32 i32 i32 i32) (result i32)))
    (memory (export "memory") 1) (data (i32.const 8) "label\ff") (data (i32.const 116) "\07")
    (table (export "__indirect_function_table") funcref (elem $main))
    (func $main (export "main") (result i32) (local $code i32)
        (drop (call $input (i32.const 1024) (i32.const 64)))
        (drop (call $name (i32.const 8) (i32.const 5) (i32.const 0) (i32.const 0) (i32.const 1024)))
        (local.set $code (call $ptr (i32.const 0) (i32.const 0) (i32.const 0) (i32.const 1024)))
        (if (local.get $code) (then (drop (call $output (i32.const 2048)
            (call $error (i32.const -1) (i32.const 2048) (i32.const 500))))))
        (i32.sub (i32.const 0) (local.get $code))))"#;

/// The options that reach the host, given the offsets and values of the fields that are set.
fn parse(world: &FunctionFixture, fields: &[(usize, u32)]) -> Result<SchedulingOptions, i32> {
    let mut bytes = vec![0; 64];
    for (offset, value) in [(0, 56)].iter().chain(fields) {
        bytes[*offset..][..4].copy_from_slice(&value.to_le_bytes());
    }
    let host = Arc::new(FakeHost::default());
    let call = TestCall { input: bytes.into(), ..TestCall::main(world.module(CHAINER)) };
    let outcome = world.run(call.host(host.clone()));
    if let [by_name, by_pointer] = &host.options.lock()[..] {
        assert_eq!(by_name, by_pointer);
        return Ok(by_name.clone());
    }
    assert!(String::from_utf8_lossy(&outcome.output).contains("option"), "{outcome:?}");
    Err(-i32::from(outcome.result.unwrap()))
}

#[test]
fn options_reach_the_host() {
    let world = FunctionFixture::new(2);
    assert_eq!(parse(&world, &[(0, 64)]), Ok(SchedulingOptions::default()));
    let all = [(4, 3), (12, 1), (16, 9), (24, 500), (28, 1), (32, 8), (36, 3), (40, 8), (44, 5)];
    let expected = SchedulingOptions {
        cpus: Cpus::from_millis(500).ok(),
        reserve_memory: Some(1 << 32),
        memory_estimate: Some(9),
        near: Some(Near::Value("lab".into())),
        batch: Some("label".into()),
    };
    assert_eq!(parse(&world, &all), Ok(expected));
    assert_eq!(parse(&world, &[(4, 1)]).unwrap().cpus, Cpus::from_millis(0).ok());
    let near = parse(&world, &[(28, 2), (32, 100), (36, 40)]).unwrap().near;
    assert_eq!(near, Some(Near::Object { holders: vec![NodeId(1)], len: 7 }));
}

#[test]
fn invalid_and_unknown_options_are_rejected_with_a_message() {
    let world = FunctionFixture::new(2);
    for (what, fields, code) in [
        ("a small struct", &[(0, 55)][..], Errno::Inval),
        ("a large struct", &[(0, 4097)], Errno::Inval),
        ("cpus without the flag", &[(24, 1)], Errno::Inval),
        ("too many cpus", &[(4, 1), (24, u32::MAX)], Errno::Inval),
        ("an empty key", &[(28, 1)], Errno::Inval),
        ("a truncated reference", &[(28, 2), (36, 39)], Errno::Inval),
        ("a long label", &[(44, 257)], Errno::Inval),
        ("a binary label", &[(40, 8), (44, 6)], Errno::Inval),
        ("a newer flag", &[(4, 4)], Errno::NoSys),
        ("a newer kind of data", &[(28, 3)], Errno::NoSys),
        ("a newer field", &[(0, 64), (60, 1)], Errno::NoSys),
    ] {
        assert_eq!(parse(&world, fields), Err(code.code()), "{what}");
    }
}

/// A parent whose child 0 loops. `main` continues with `rest`.
fn parent(world: &FunctionFixture, memory: &str, rest: &str) -> (TestCall, Arc<FakeHost>) {
    let entry = world.module(&format!(
        r#"(module
        (import "faasm" "chain_ptr" (func $chain (param i32 i32 i32) (result i32)))
        (import "faasm" "await" (func $await (param i32 i64) (result i32)))
        (import "faasm" "call_limit" (func $limit (param i32) (result i32)))
        {memory} (export "memory" (memory 0))
        (table (export "__indirect_function_table") funcref (elem $child))
        (func $child (result i32) (loop (br 0)) (i32.const 0))
        (func (export "main") (result i32)
            (drop (call $chain (i32.const 0) (i32.const 0) (i32.const 0))) {rest}))"#
    ));
    let host = FakeHost::chaining(&world.functions, &entry, &[]);
    (TestCall::main(entry).host(host.clone()), host)
}

#[test]
fn a_parent_with_threads_waits_for_its_child_and_learns_of_its_run_time_limit() {
    let world = FunctionFixture::new(4);
    for (reason, code) in [(TerminationReason::RunLimit, 1), (TerminationReason::TimedOut, 0)] {
        let rest = "(drop (call $await (i32.const 0) (i64.const -1))) (call $limit (i32.const 0))";
        let (call, host) = parent(&world, r#"(import "env" "memory" (memory 1 1 shared))"#, rest);
        let call = world.start(call);
        wait_until("the parent waits", || host.wait_kinds.lock().contains(&WaitKind::Child));
        host.terminate_children(reason);
        assert_eq!(call.wait().result, Ok(code));
    }
}

#[test]
fn a_call_that_polls_its_child_may_be_spinning() {
    let world = FunctionFixture::new(4);
    let rest = "(loop (br_if 0 (i32.eq (call $await (i32.const 0) (i64.const 0)) (i32.const -6))))
        (i32.const 0)";
    let (call, host) = parent(&world, "(memory 1)", rest);
    let call = world.start(call);
    wait_until("it is reported", || host.may_spin.load(Ordering::SeqCst));
    host.terminate_children(TerminationReason::Cancelled);
    assert_eq!(call.wait().result, Ok(0));
}

#[test]
fn computing_threads_are_counted_up_to_the_workers_and_are_not_spinning() {
    let world = FunctionFixture::new(2);
    let entry = world.module(
        r#"(module (import "wasi" "thread-spawn" (func $spawn (param i32) (result i32)))
        (import "env" "memory" (memory 1 1 shared))
        (func (export "wasi_thread_start") (param i32 i32) (loop (br 0)))
        (func (export "_start") (drop (call $spawn (call $spawn (i32.const 0)))) (loop (br 0))))"#,
    );
    let host = Arc::new(FakeHost::default());
    let call = world.start(TestCall::main(entry).host(host.clone()));
    wait_until("it has used many slices", || host.slices.load(Ordering::SeqCst) > 64);
    wait_until("its threads are reported", || host.runnable.load(Ordering::SeqCst) == 2);
    assert!(!host.may_spin.load(Ordering::SeqCst));
    call.control.terminate(TerminationReason::Cancelled);
    call.wait();
}
