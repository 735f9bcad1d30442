//! No user can exhaust a pool, or what its instances share, for the others.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use faasm_types::errno::Errno;
use faasm_wire::function::FunctionEntry;
use tokio::sync::watch;

use super::support::{FunctionFixture, TestCall, TestCallRun, error, options, wait_until};
use crate::engine::{self, SPARE_STACKS};
use crate::host::heap;

const INSTANCES: usize = 1_000;

/// Catches an exception, and then waits.
const THROWS: &str = r#"(module (import "test" "wait" (func $wait))
    (memory (export "memory") 1) (tag $error)
    (func (export "_start")
        (block $caught (try_table (catch_all $caught) (throw $error)))
        (call $wait)))"#;

/// A program that waits inside `depth` nested callbacks.
fn nesting(depth: u32) -> String {
    format!(
        r#"(module (import "test" "wait" (func $wait))
            (import "test" "call_back" (func $call_back (param i32)))
            (memory (export "memory") 1)
            (func $nest (export "malloc") (param $depth i32) (result i32)
                (if (local.get $depth)
                    (then (call $call_back (i32.sub (local.get $depth) (i32.const 1))))
                    (else (call $wait)))
                (i32.const 0))
            (func (export "_start") (drop (call $nest (i32.const {depth})))))"#
    )
}

/// A node whose calls can wait until the test releases them.
struct WaitingCalls {
    node: FunctionFixture,
    waiting: Arc<AtomicUsize>,
    release: watch::Sender<bool>,
}

impl WaitingCalls {
    fn new() -> Self {
        let waiting = Arc::new(AtomicUsize::new(0));
        let (release, released) = watch::channel(false);
        let node = FunctionFixture::with(options(INSTANCES), |linker| {
            let waiting = waiting.clone();
            let released = released.clone();
            linker.func_wrap_async("test", "wait", move |_, ()| {
                waiting.fetch_add(1, Ordering::SeqCst);
                let mut released = released.clone();
                Box::new(async move {
                    released.wait_for(|is_released| *is_released).await?;
                    Ok::<_, wasmtime::Error>(())
                })
            })?;
            linker.func_wrap_async("test", "call_back", |mut caller, (depth,): (u32,)| {
                Box::new(async move { heap::malloc(&mut caller, depth).await.map(drop) })
            })?;
            Ok(())
        });
        Self { node, waiting, release }
    }

    /// Starts calls, and returns when each of them waits or has failed.
    fn start(
        &self,
        user: &'static str,
        entry: &Arc<FunctionEntry>,
        count: usize,
    ) -> Vec<TestCallRun> {
        let before = self.waiting.load(Ordering::SeqCst);
        let start = |_| self.node.start(TestCall { user, ..TestCall::main(entry.clone()) });
        let calls: Vec<_> = (0..count).map(start).collect();
        wait_until("all calls wait or have failed", || {
            let failed = calls.iter().filter(|call| !call.pending()).count();
            self.waiting.load(Ordering::SeqCst) - before + failed == count
        });
        calls
    }

    fn assert_all_succeed(&self, calls: impl IntoIterator<Item = TestCallRun>) {
        self.release.send_replace(true);
        for call in calls {
            assert_eq!(call.wait().result, Ok(0));
        }
    }
}

#[test]
fn more_calls_than_the_pools_hold_have_exception_heaps_at_once() {
    let fixture = WaitingCalls::new();
    let entry = fixture.node.module(THROWS);
    let alice = fixture.start("alice", &entry, 700);
    let bob = fixture.start("bob", &entry, 1);
    fixture.assert_all_succeed(alice.into_iter().chain(bob));
}

#[test]
fn more_calls_than_the_pools_hold_wait_in_callbacks_at_once() {
    let fixture = WaitingCalls::new();
    let entry = fixture.node.module(&nesting(2));
    let calls = fixture.start("alice", &entry, 3 * engine::pool_slots(INSTANCES, 2));
    fixture.assert_all_succeed(calls);
}

#[test]
fn deeply_nested_callbacks_exhaust_only_their_users_share_of_the_stacks() {
    let fixture = WaitingCalls::new();
    let entry = fixture.node.module(&nesting(3));
    let alice = fixture.start("alice", &entry, SPARE_STACKS);
    let (running, failed): (Vec<_>, Vec<_>) = alice.into_iter().partition(TestCallRun::pending);
    assert_eq!(running.len(), SPARE_STACKS / 2);
    for call in failed {
        assert_eq!(error(call.wait()).code, Errno::Limit);
    }
    let bob = fixture.start("bob", &entry, 1);
    fixture.assert_all_succeed(running.into_iter().chain(bob));
}
