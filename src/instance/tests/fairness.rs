//! Fairness between endless CPU-bound guests and other calls.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use faasm_config::FunctionOptions;
use faasm_types::errno::Errno;

use super::support::{FakeHost, FunctionFixture, TestCall, options, wait_until};
use crate::{Guest, TerminationReason};

const LOOP: &str = r#"(module (func (export "_start") (loop (br 0))))"#;

#[test]
fn a_long_running_call_is_reported_once() {
    let world = FunctionFixture::new(2);
    let host = Arc::new(FakeHost::default());
    let call = world.start(TestCall::main(world.module(LOOP)).host(host.clone()));
    wait_until("it is reported", || host.long.load(Ordering::SeqCst) == 1);
    // It goes on in turns: after many more it was still reported but once.
    let other = Arc::new(FakeHost::default());
    let second = world.start(TestCall::main(world.module(LOOP)).host(other.clone()));
    wait_until("the other is reported", || other.long.load(Ordering::SeqCst) == 1);
    assert_eq!(host.long.load(Ordering::SeqCst), 1);
    assert_eq!(host.starts.load(Ordering::SeqCst), 1);
    for call in [call, second] {
        call.control.terminate(TerminationReason::Cancelled);
        call.wait();
    }
}

#[test]
fn a_short_computation_does_not_queue_behind_a_hundred_loops() {
    let world = FunctionFixture::new(128);
    let hosts: Vec<_> = (0..100).map(|_| Arc::new(FakeHost::default())).collect();
    let endless = world.module(LOOP);
    let loops: Vec<_> = hosts
        .iter()
        .map(|host| world.start(TestCall::main(endless.clone()).host(host.clone())))
        .collect();
    wait_until("all of them run long", || {
        hosts.iter().all(|host| host.long.load(Ordering::SeqCst) == 1)
    });
    // Several slices long.
    let short = world.module(
        r#"(module (func (export "_start") (local $left i32)
            (local.set $left (i32.const 5000000))
            (loop
                (local.set $left (i32.sub (local.get $left) (i32.const 1)))
                (br_if 0 (local.get $left)))))"#,
    );
    world.run(TestCall::main(short.clone()));
    // Counted in turns of the loops, not in time: the machine may be busy.
    let turns = || world.functions.inner.runner.gate.turns.load(Ordering::SeqCst);
    let mut waited: Vec<u64> = (0..15)
        .map(|_| {
            let before = turns();
            assert_eq!(world.run(TestCall::main(short.clone())).result, Ok(0));
            turns() - before
        })
        .collect();
    waited.sort();
    // Behind all of them it would wait for a hundred turns at each of its slices. It usually takes
    // a few in all, but the loops also take turns while the kernel has descheduled its worker.
    assert!(waited[7] < 100, "median {}, all {waited:?}", waited[7]);
    for call in &loops {
        call.control.terminate(TerminationReason::Cancelled);
    }
    loops.into_iter().for_each(|call| drop(call.wait()));
}

#[test]
fn users_get_equal_turns_however_many_calls_they_have() {
    // With one worker, the order of the turns does not depend on the kernel.
    let world = FunctionFixture::with(FunctionOptions { workers: 1, ..options(32) }, |_| Ok(()));
    let threaded = LOOP.replace("(func", r#"(import "env" "memory" (memory 1 1 shared)) (func"#);
    let modules = [world.module(LOOP), world.module(&threaded)];
    let mut calls = Vec::new();
    let hosts = [("alice", 2), ("bob", 12)].map(|(user, count)| {
        let host = Arc::new(FakeHost::default());
        for module in modules.iter().cycle().take(count) {
            let call = TestCall { user, ..TestCall::main(module.clone()) };
            calls.push(world.start(call.host(host.clone())));
        }
        wait_until("they run long", || host.long.load(Ordering::SeqCst) == count);
        host
    });
    hosts.iter().for_each(|host| host.slices.store(0, Ordering::SeqCst));
    let slices = || hosts.each_ref().map(|host| host.slices.load(Ordering::SeqCst));
    wait_until("they have had many turns", || slices()[1] >= 200);
    let [few, many] = slices();
    assert!(few * 100 >= (few + many) * 40, "{few} slices against {many}");
    calls.iter().for_each(|call| call.control.terminate(TerminationReason::Cancelled));
    calls.into_iter().for_each(|call| drop(call.wait()));
}

#[test]
fn calls_that_block_often_take_turns_with_those_of_another_user() {
    let world = FunctionFixture::with(FunctionOptions { workers: 1, ..options(32) }, |_| Ok(()));
    let bursts = world.module(
        r#"(module (import "faasm" "await_external" (func $sleep (param i32) (result i32)))
        (func (export "_start") (local $i i32)
            (loop
                (local.set $i (i32.add (local.get $i) (i32.const 1)))
                (br_if 0 (i32.and (local.get $i) (i32.const 0x3fffff)))
                (drop (call $sleep (i32.const 1)))
                (br 0))))"#,
    );
    let mut calls = Vec::new();
    let users = [("alice", world.module(LOOP), 2), ("bob", bursts, 20)];
    let hosts = users.map(|(user, module, count)| {
        let host = Arc::new(FakeHost::default());
        let call = || TestCall { user, ..TestCall::main(module.clone()) }.host(host.clone());
        calls.extend((0..count).map(|_| world.start(call())));
        wait_until("they run", || host.slices.load(Ordering::SeqCst) >= 50);
        host
    });
    hosts.iter().for_each(|host| host.slices.store(0, Ordering::SeqCst));
    let slices = || hosts.each_ref().map(|host| host.slices.load(Ordering::SeqCst));
    wait_until("they have had many turns", || slices()[1] >= 200);
    let [few, many] = slices();
    assert!(few * 100 >= (few + many) * 40, "{few} slices against {many}");
    calls.iter().for_each(|call| call.control.terminate(TerminationReason::Cancelled));
    calls.into_iter().for_each(|call| drop(call.wait()));
}

#[test]
fn every_kind_of_endless_computation_can_be_cancelled() {
    let world = FunctionFixture::new(2);
    for parts in [
        "(func $run (return_call $run))",
        "(func $run (return_call $other)) (func $other (return_call $run))",
        "(table funcref (elem $run)) (func $run (return_call_indirect (i32.const 0)))",
        "(tag $e) (func $run (loop (try_table (catch_all 0) (throw $e))))",
        "(memory 16) (func $run (memory.fill (i32.const 0) (i32.const 1) (i32.const 1000000))
            (return_call $run))",
        "(func $spin (loop (br 0))) (start $spin) (func $run)",
        r#"(import "env" "memory" (memory 1 1 shared)) (func $run (loop (br 0)))"#,
    ] {
        let host = Arc::new(FakeHost::default());
        let module = world.module(&format!(r#"(module {parts} (export "_start" (func $run)))"#));
        let call = world.start(TestCall::main(module).host(host.clone()));
        wait_until("it runs long", || host.long.load(Ordering::SeqCst) == 1);
        call.control.terminate(TerminationReason::Cancelled);
        assert_eq!(call.wait().result.unwrap_err().code, Errno::Cancelled, "{parts}");
    }
}

#[test]
fn a_slice_that_ends_in_a_host_call_yields_before_the_next_iteration() {
    let calls = Arc::new(AtomicU32::new(0));
    let world = FunctionFixture::with(options(2), |linker| {
        let calls = calls.clone();
        let slow = move |caller: Guest<'_>| {
            calls.fetch_add(1, Ordering::SeqCst);
            wait_until("the slice ends", || caller.data().is_slice_over());
        };
        linker.func_wrap("test", "slow", slow).map(drop)
    });
    let module = world.module(
        r#"(module (import "test" "slow" (func $slow)) (func (export "_start") (local i32)
            (loop (call $slow)
                (br_if 0 (i32.ne (local.tee 0 (i32.add (local.get 0) (i32.const 1))) (i32.const 30))))))"#,
    );
    let host = Arc::new(FakeHost::default());
    assert_eq!(world.run(TestCall::main(module).host(host.clone())).result, Ok(0));
    // Thirty iterations use a tiny part of the budget, but thirty slices.
    assert_eq!((calls.load(Ordering::SeqCst), host.long.load(Ordering::SeqCst)), (30, 1));
}
