//! On a node with many instances, the pages that a call touches at the start of its memory count.

use faasm_types::errno::Errno;

use super::support::{FunctionFixture, TestCall, TestCallRun, error, options, wait_until};
use crate::TerminationReason;

const MIB: u64 = 1 << 20;
const ONE_PAGE: &str = r#"(memory (export "memory") 1)"#;
/// Memories of 4 MiB, without and with threads.
const MEMORIES: [&str; 2] = [
    r#"(memory (export "memory") 64)"#,
    r#"(import "env" "memory" (memory 64 64 shared)) (export "memory" (memory 0))"#,
];
const SLEEP_BRIEFLY: &str = "(call $sleep (i64.const 20_000_000))";
const SLEEP_AN_HOUR: &str = "(call $sleep (i64.const 3_600_000_000_000))";
const TOUCH_3_MIB: &str = "(memory.fill (i32.const 0x10000) (i32.const 1) (i32.const 0x300000))";

fn program(memory: &str, steps: &[&str]) -> String {
    let steps = steps.concat();
    format!(
        r#"(module
        (import "wasi_snapshot_preview1" "poll_oneoff"
            (func $poll (param i32 i32 i32 i32) (result i32)))
        {memory}
        (func $sleep (param $nanoseconds i64)
            (i32.store (i32.const 16) (i32.const 1))
            (i64.store (i32.const 24) (local.get $nanoseconds))
            (if (call $poll (i32.const 0) (i32.const 104) (i32.const 1) (i32.const 200))
                (then unreachable)))
        (func (export "_start") {steps}))"#
    )
}

fn cancel(call: TestCallRun) {
    assert!(call.pending(), "the call should still be blocked");
    call.control.terminate(TerminationReason::Cancelled);
    assert!(call.wait().result.is_err());
}

/// Runs `test` while so many small calls are blocked that further ones are measured.
fn with_blocked_calls(memory_percent: u8, test: impl FnOnce(&FunctionFixture)) {
    let mut options = options(80);
    options.memory_percent = Some(memory_percent);
    let world = FunctionFixture::with(options, |_| Ok(()));
    let entry = world.module(&program(ONE_PAGE, &[SLEEP_AN_HOUR]));
    let blocked: Vec<_> = (0..64).map(|_| world.start(TestCall::main(entry.clone()))).collect();
    blocked.iter().for_each(TestCallRun::running);
    test(&world);
    blocked.into_iter().for_each(cancel);
}

#[test]
fn touched_pages_are_charged_while_their_call_is_blocked() {
    with_blocked_calls(50, |world| {
        for memory in MEMORIES {
            let text = program(memory, &[SLEEP_BRIEFLY, SLEEP_BRIEFLY, TOUCH_3_MIB, SLEEP_AN_HOUR]);
            let call = world.start(TestCall::main(world.module(&text)));
            wait_until("the pages are charged", || world.functions.memory_used() > 5 * MIB / 2);
            cancel(call);
            wait_until("the charge is released", || world.functions.memory_used() == 0);
        }
    });
}

#[test]
fn only_small_calls_can_block_when_the_budget_is_exhausted() {
    with_blocked_calls(0, |world| {
        for memory in MEMORIES {
            let outcome = world.main(&program(memory, &[TOUCH_3_MIB, SLEEP_AN_HOUR]));
            assert_eq!(error(outcome).code, Errno::NoMem, "{memory}");
        }
        assert_eq!(world.main(&program(ONE_PAGE, &[SLEEP_BRIEFLY])).result, Ok(0));
    });
}
