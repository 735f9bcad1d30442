//! Calls wait for the memory of a full node. The guests do not touch what they allocate.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use faasm_types::errno::{CallError, Errno};
use faasm_wire::calls::endpoint::EndpointRequest;
use futures_util::future::BoxFuture;

use super::snapshots::with_snapshot;
use super::support::{
    FakeHost, FunctionFixture, TestCall, TestCallRun, error, options, wait_until,
};
use crate::task::EndpointStreams;
use crate::{TerminationReason, WaitKind};

const MIB: u64 = 1 << 20;
const PLAIN: &str = r#"(memory (export "memory") 1)"#;
const SHARED: &str =
    r#"(import "env" "memory" (memory 1 65536 shared)) (export "memory" (memory 0))"#;
const LARGE: &str = r#"(memory (export "memory") 1600)"#;
const GROW: &str = "(call $grow (i32.const 100))";
const MAP: &str = "(call $check (call $map (i32.const 0x6400000)))";
const BREAK: &str = "(call $check (call $break
    (i32.add (i32.wrap_i64 (call $break (i32.const 0))) (i32.const 0x6400000))))";
const SLEEP_AN_HOUR: &str = "(call $sleep (i64.const 3_600_000_000_000))";

/// A node whose budget of 164 MiB holds one call of 100 MiB.
fn small_node() -> FunctionFixture {
    let mut options = options(64);
    options.memory_percent = Some(1);
    FunctionFixture::with(options, |_| Ok(()))
}

/// A module that traps if it is denied memory.
fn program(memory: &str, steps: &[&str]) -> String {
    let steps = steps.concat();
    format!(
        r#"(module
        (import "wasi_snapshot_preview1" "poll_oneoff"
            (func $poll (param i32 i32 i32 i32) (result i32)))
        (import "wasi" "thread-spawn" (func $spawn (param i32) (result i32)))
        (import "faasm" "memory_map" (func $map (param i32) (result i64)))
        (import "faasm" "memory_break" (func $break (param i32) (result i64)))
        (import "faasm" "await_external" (func $await (param i32) (result i32)))
        {memory}
        (func (export "malloc") (param i32) (result i32) (i32.const 1024))
        (func $check (param i64) (if (i64.lt_s (local.get 0) (i64.const 0)) (then unreachable)))
        (func $grow (param $mib i32)
            (call $check (i64.extend_i32_s (memory.grow (i32.mul (local.get $mib) (i32.const 16))))))
        (func $sleep (param $nanoseconds i64)
            (i32.store (i32.const 16) (i32.const 1))
            (i64.store (i32.const 24) (local.get $nanoseconds))
            (drop (call $poll (i32.const 0) (i32.const 104) (i32.const 1) (i32.const 200))))
        (func (export "_start") {steps}))"#
    )
}

fn call(world: &FunctionFixture, memory: &str, steps: &[&str]) -> TestCall {
    TestCall::main(world.module(&program(memory, steps)))
}

/// Starts a call that holds 100 MiB during `wait`.
fn fill(world: &FunctionFixture, wait: &str) -> TestCallRun {
    let holder = world.start(call(world, LARGE, &[wait]));
    wait_until("the node is full", || world.functions.memory_used() > 90 * MIB);
    holder
}

fn cancel(call: TestCallRun) {
    call.control.terminate(TerminationReason::Cancelled);
    assert_eq!(error(call.wait()).code, Errno::Cancelled);
}

/// Checks that a call waits on a full node, and then succeeds.
fn assert_waits(world: &FunctionFixture, call: TestCall, host: Arc<FakeHost>) {
    let holder = fill(world, SLEEP_AN_HOUR);
    let waiter = world.start(call.host(host.clone()));
    wait_until("the wait is reported", || host.wait_kinds.lock().contains(&WaitKind::Memory));
    assert!(waiter.control.awaited_memory() > Some(90 * MIB));
    assert_eq!(world.functions.memory_waiters(), 1);
    cancel(holder);
    assert_eq!(waiter.wait().result, Ok(0));
    assert!(host.peak_memory.load(Ordering::SeqCst) > 90 * MIB);
    assert_eq!((world.functions.memory_used(), world.functions.memory_waiters()), (0, 0));
}

#[test]
fn every_kind_of_growth_waits_with_and_without_threads() {
    let world = small_node();
    for memory in [PLAIN, SHARED] {
        for growth in [GROW, MAP, BREAK] {
            assert_waits(&world, call(&world, memory, &[growth]), Arc::default());
        }
    }
}

#[test]
fn initial_memories_snapshots_and_reservations_wait() {
    let world = small_node();
    assert_waits(&world, call(&world, LARGE, &[]), Arc::default());
    assert_waits(&world, call(&world, PLAIN, &[]), FakeHost::reserving(100 * MIB));
    for memory in [PLAIN, SHARED] {
        let parts = format!(r#"{memory} (func (export "_faasm_zygote") {GROW})"#);
        let entry = with_snapshot(&world, &world.module(&program(&parts, &[])));
        assert_waits(&world, TestCall::main(entry), Arc::default());
    }
}

#[test]
fn a_waiting_call_can_be_cancelled() {
    let world = small_node();
    let holder = fill(&world, SLEEP_AN_HOUR);
    for memory in [PLAIN, SHARED, LARGE] {
        let waiter = world.start(call(&world, memory, &[GROW]));
        wait_until("it waits", || world.functions.memory_waiters() == 1);
        cancel(waiter);
        assert_eq!(world.functions.memory_waiters(), 0);
    }
    cancel(holder);
    assert_eq!(world.functions.memory_used(), 0);
}

#[test]
fn other_threads_make_host_calls_while_one_waits() {
    let world = small_node();
    let holder = fill(&world, SLEEP_AN_HOUR);
    let parts = format!(r#"{SHARED} (func (export "wasi_thread_start") (param i32 i32) {MAP})"#);
    let steps = ["(drop (call $spawn (i32.const 0)))", "(call $sleep (i64.const 50_000_000))"];
    assert_eq!(world.run(call(&world, &parts, &steps)).result, Ok(0));
    cancel(holder);
}

#[test]
fn what_can_never_fit_fails_at_once_with_both_sizes() {
    let world = small_node();
    let holder = fill(&world, SLEEP_AN_HOUR);
    let growth =
        call(&world, r#"(memory (export "memory") 80)"#, &["(call $grow (i32.const 200))"]);
    for call in [growth, call(&world, PLAIN, &[]).host(FakeHost::reserving(200 * MIB))] {
        let failed = error(world.run(call));
        assert_eq!(failed.code, Errno::NoMem);
        for size in [200 * MIB, world.functions.memory_capacity()] {
            assert!(failed.detail.contains(&size.to_string()), "{failed}");
        }
    }
    cancel(holder);
}

#[test]
fn a_guest_that_handles_the_failure_finds_the_sizes_in_its_log_once() {
    let world = small_node();
    let outcome = world.run(call(&world, PLAIN, &["(drop (memory.grow (i32.const 3200)))"; 2]));
    let capacity = world.functions.memory_capacity().to_string();
    assert_eq!(String::from_utf8_lossy(&outcome.log).matches(&capacity).count(), 1);
}

#[test]
fn sixty_calls_that_grow_in_small_steps_all_complete() {
    let world = small_node();
    let steps = ["(call $grow (i32.const 2)) (call $sleep (i64.const 1000))"; 15];
    let entry = world.module(&program(PLAIN, &steps));
    let calls: Vec<_> = (0..60).map(|_| world.start(TestCall::main(entry.clone()))).collect();
    calls.into_iter().for_each(|call| assert_eq!(call.wait().result, Ok(0)));
}

#[test]
fn beside_a_waiting_parent_a_child_starts_unreserved_and_its_growth_fails() {
    let world = small_node();
    let parent = fill(&world, "(drop (call $await (i32.const 3_600_000)))");
    let outcome = world.run(call(&world, PLAIN, &[GROW]).host(FakeHost::reserving(100 * MIB)));
    assert!(String::from_utf8_lossy(&outcome.log).contains("without its memory reservation"));
    assert_eq!(error(outcome).code, Errno::NoMem);
    cancel(parent);
}

#[test]
fn a_rank_does_not_wait() {
    let world = small_node();
    let holder = fill(&world, SLEEP_AN_HOUR);
    let rank = TestCall { rank: Some(Box::new(())), ..call(&world, PLAIN, &[GROW]) };
    assert_eq!(error(world.run(rank)).code, Errno::NoMem);
    cancel(holder);
}

struct DiscardedResponse(EndpointRequest);

impl EndpointStreams for DiscardedResponse {
    fn request(&self) -> &EndpointRequest {
        &self.0
    }
    fn has_written(&self) -> bool {
        false
    }
    fn is_disconnected(&self) -> bool {
        false
    }
    fn try_write(&self, bytes: &[u8]) -> Result<usize, CallError> {
        Ok(bytes.len())
    }
    fn writable(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }
    fn close(&self) {}
}

#[test]
fn an_endpoint_does_not_wait() {
    let world = small_node();
    let holder = fill(&world, SLEEP_AN_HOUR);
    let (method, path) = ("GET".into(), "/".into());
    let request = EndpointRequest { method, path, variables: Vec::new(), has_more_body: false };
    let host = FakeHost::serving(Box::new(DiscardedResponse(request)));
    for call in [call(&world, PLAIN, &[GROW]), call(&world, LARGE, &[])] {
        assert_eq!(error(world.run(call.host(host.clone()))).code, Errno::NoMem);
    }
    cancel(holder);
}

#[test]
fn idle_instances_are_dropped_for_a_waiter() {
    // Only the pool limits this budget.
    let mut options = options(4);
    options.memory_percent = Some(90);
    let world = FunctionFixture::with(options, |_| Ok(()));
    let budget = &world.functions.inner.runner.budget;
    let parts = format!(r#"{PLAIN} (func (export "_faasm_zygote"))"#);
    let writer = program(&parts, &["(i32.store (i32.const 0) (i32.const 1))"]);
    let entry = with_snapshot(&world, &world.module(&writer));
    let capacity = budget.capacity();
    assert_eq!(world.run(TestCall::main(entry)).result, Ok(0));
    wait_until("the idle instance takes from the pool", || budget.capacity() < capacity);
    let _others = budget.share(capacity - 100 * MIB).unwrap();
    let waiter = call(&world, r#"(memory (export "memory") 80)"#, &[GROW]);
    assert_eq!(world.run(waiter).result, Ok(0));
}
