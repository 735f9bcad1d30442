//! A reused instance is indistinguishable from a new one.

use std::sync::Arc;

use faasm_types::errno::Errno;
use faasm_wire::function::FunctionEntry;
use parking_lot::Mutex;
use wasmtime::Caller;

use super::support::{FunctionFixture, TestCall, error, options, wait_until};
use crate::InstanceState;

/// Traps unless it finds its initial state, and then changes all of it. It writes to more pages
/// than a reset keeps resident.
fn program(ending: &str) -> String {
    format!(
        r#"(module (import "test" "note" (func $note))
            (import "wasi_snapshot_preview1" "proc_exit" (func $exit (param i32)))
            (memory (export "memory") 4) (data (i32.const 8192) "\07")
            (global $counter (mut i64) (i64.const 5))
            (func (export "_faasm_initialize"))
            (func $expect (param i32) (if (i32.eqz (local.get 0)) (then unreachable)))
            (func (export "_start") (local $at i32)
                (call $expect (i64.eq (global.get $counter) (i64.const 5)))
                (call $expect (i32.eq (memory.size) (i32.const 4)))
                (call $expect (i32.eq (i32.load8_u (i32.const 8192)) (i32.const 7)))
                (i32.store8 (i32.const 8192) (i32.const 0))
                (loop $words
                    (call $expect (i64.eqz (i64.load (local.get $at))))
                    (local.set $at (i32.add (local.get $at) (i32.const 8)))
                    (br_if $words (i32.lt_u (local.get $at) (i32.const 262144))))
                (memory.fill (i32.const 0) (i32.const 9) (i32.const 262144))
                (global.set $counter (i64.const 6))
                (call $note)
                {ending}))"#
    )
}

struct ReuseFixture {
    node: FunctionFixture,
    /// The instance of each call so far.
    instances: Arc<Mutex<Vec<Option<wasmtime::Instance>>>>,
}

impl ReuseFixture {
    fn new() -> Self {
        let instances = Arc::new(Mutex::new(Vec::new()));
        let node = FunctionFixture::with(options(16), |linker| {
            let instances = instances.clone();
            let note = move |caller: Caller<'_, InstanceState>| {
                instances.lock().push(caller.data().libraries.program);
            };
            linker.func_wrap("test", "note", note).map(drop)
        });
        Self { node, instances }
    }

    fn run(&self, user: &'static str, entry: &Arc<FunctionEntry>) {
        let outcome = self.node.run(TestCall { user, ..TestCall::main(entry.clone()) });
        assert_eq!(outcome.result, Ok(0));
    }

    /// Whether two calls whose positions differ by a multiple of `stride` plus `offset` have had
    /// the same instance.
    fn has_shared(&self, stride: usize, offset: usize) -> bool {
        let instances = self.instances.lock();
        (0..instances.len()).any(|first| {
            let mut later = instances.iter().skip(first + offset).step_by(stride);
            later.any(|other| *other == instances[first])
        })
    }
}

#[test]
fn a_call_that_returns_or_exits_leaves_its_instance_to_the_same_user_in_its_initial_state() {
    for ending in ["", "(call $exit (i32.const 0))"] {
        let fixture = ReuseFixture::new();
        let entry = fixture.node.module(&program(ending));
        for user in ["alice", "bob"].repeat(20) {
            fixture.run(user, &entry);
        }
        assert!(fixture.has_shared(2, 2), "no instance was reused");
        assert!(!fixture.has_shared(2, 1), "an instance served two users");
    }
}

#[test]
fn an_instance_that_has_grown_or_trapped_is_not_reused() {
    let fixture = ReuseFixture::new();
    let grows = fixture.node.module(&program("(drop (memory.grow (i32.const 1)))"));
    let traps = fixture.node.module(&program("unreachable"));
    for _ in 0..10 {
        fixture.run("alice", &grows);
        assert_eq!(error(fixture.node.run(TestCall::main(traps.clone()))).code, Errno::Failed);
    }
    assert_eq!(fixture.instances.lock().len(), 20, "a call has found leftovers");
    assert!(!fixture.has_shared(1, 1));
}

#[test]
fn an_unused_instance_is_dropped_and_leaves_a_clean_slot() {
    let fixture = ReuseFixture::new();
    let entry = fixture.node.module(&program(""));
    for user in ["alice", "bob"] {
        fixture.run(user, &entry);
        wait_until("the instance releases its function", || Arc::strong_count(&entry) == 1);
    }
}

#[test]
fn a_module_cannot_declare_itself_reusable() {
    let fixture = ReuseFixture::new();
    let text = program("").replace("_faasm_initialize", faasm_rewrite::snapshots::MARKER);
    let entry = fixture.node.module(&text);
    for _ in 0..10 {
        fixture.run("alice", &entry);
    }
}
