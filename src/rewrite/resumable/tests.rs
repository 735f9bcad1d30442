//! Compares programs with themselves, moved to a new instance at every stop point.

use wasmtime::{Caller, Engine, Instance, Linker, Module, Store, Val};

use super::*;
use crate::generator::resumable_program;
use crate::snapshots::GLOBAL_PREFIX;
use crate::{make_resumable, preemption, rewrite};

const PRELUDE: &str = r#"(import "env" "MPI_Stop" (func $stop (param i32) (result i32)))
    (memory (export "memory") 1)"#;

#[derive(Default)]
struct StoppingHost {
    frames: Vec<i64>,
    is_stopped: bool,
    /// The words that `frames` accepts, if they are limited.
    capacity: Option<usize>,
    /// The argument of each completed stop point.
    trace: Vec<i32>,
    /// The number of completed polls.
    polls: usize,
}

/// Unwinds the first time that a stop point is called, and returns whether it does.
fn unwinds(caller: &mut Caller<'_, StoppingHost>) -> bool {
    assert_eq!(caller.data().frames, [0; 0]);
    let Some(state) = caller.get_export(STATE_EXPORT) else { return false };
    caller.data_mut().is_stopped ^= true;
    if caller.data().is_stopped {
        state.into_global().unwrap().set(&mut *caller, Val::I32(1)).unwrap();
    }
    caller.data().is_stopped
}

fn stop(mut caller: Caller<'_, StoppingHost>, argument: i32) -> i32 {
    if unwinds(&mut caller) {
        return -1;
    }
    caller.data_mut().trace.push(argument);
    argument.wrapping_mul(3).wrapping_add(1)
}

fn poll(mut caller: Caller<'_, StoppingHost>) {
    if !unwinds(&mut caller) {
        caller.data_mut().polls += 1;
    }
}

fn instantiate(module: &Module, host: StoppingHost) -> (Store<StoppingHost>, Instance) {
    let mut linker = Linker::new(module.engine());
    let push = |mut caller: Caller<'_, StoppingHost>, word: i64| {
        let host = caller.data_mut();
        host.frames.push(word);
        i32::from(host.capacity.is_some_and(|capacity| host.frames.len() > capacity))
    };
    let pop = |mut caller: Caller<'_, StoppingHost>| caller.data_mut().frames.pop().unwrap();
    linker.func_wrap("env", "MPI_Stop", stop).unwrap();
    linker.func_wrap(POLL_MODULE, POLL_IMPORT, poll).unwrap();
    linker.func_wrap(IMPORT_MODULE, PUSH_IMPORT, push).unwrap();
    linker.func_wrap(IMPORT_MODULE, POP_IMPORT, pop).unwrap();
    linker.func_wrap(preemption::IMPORT_MODULE, preemption::CHECK_IMPORT, || 0).unwrap();
    linker.func_wrap(preemption::IMPORT_MODULE, preemption::YIELD_IMPORT, || ()).unwrap();
    let mut store = Store::new(module.engine(), host);
    let instance = linker.instantiate(&mut store, module).unwrap();
    if let Some(is_requested) = instance.get_global(&mut store, POLL_EXPORT) {
        is_requested.set(&mut store, Val::I32(1)).unwrap();
    }
    (store, instance)
}

/// Returns the result, the trace and the memory.
fn run(wasm: &[u8], capacity: Option<usize>) -> (i64, Vec<i32>, Vec<u8>) {
    run_counting_polls(wasm, capacity).0
}

fn run_counting_polls(wasm: &[u8], capacity: Option<usize>) -> ((i64, Vec<i32>, Vec<u8>), usize) {
    let module = Module::new(&Engine::default(), rewrite(wasm).unwrap().0).unwrap();
    let (mut store, mut instance) =
        instantiate(&module, StoppingHost { capacity, ..StoppingHost::default() });
    loop {
        let start = instance.get_typed_func::<(), i64>(&mut store, "_start").unwrap();
        let result = start.call(&mut store, ()).unwrap();
        let memory = instance.get_memory(&mut store, "memory").unwrap().data(&store).to_vec();
        let host = std::mem::take(store.data_mut());
        if !host.is_stopped {
            return ((result, host.trace, memory), host.polls);
        }
        let (mut new_store, new) = instantiate(&module, host);
        new.get_memory(&mut new_store, "memory")
            .unwrap()
            .write(&mut new_store, 0, &memory)
            .unwrap();
        let globals =
            module.exports().map(|it| it.name()).filter(|it| it.starts_with(GLOBAL_PREFIX));
        for name in globals.chain([STATE_EXPORT]) {
            let value = instance.get_global(&mut store, name).unwrap().get(&mut store);
            new.get_global(&mut new_store, name).unwrap().set(&mut new_store, value).unwrap();
        }
        (store, instance) = (new_store, new);
    }
}

/// Returns the trace, which moving must not change.
fn compare(wasm: &[u8]) -> Vec<i32> {
    let (expected, moved) =
        (run(wasm, None), run(&make_resumable(wasm, PollScope::None).unwrap(), None));
    assert_eq!((moved.0, &moved.1), (expected.0, &expected.1));
    assert!(moved.2 == expected.2, "the memories differ");
    moved.1
}

fn program(items: &str, start: &str) -> Vec<u8> {
    let start = format!(r#"(func (export "_start") (result i64) {start} (i64.const 0))"#);
    wat::parse_str(format!("(module {PRELUDE} {items} {start})")).unwrap()
}

#[test]
fn random_programs_compute_the_same_when_they_move_at_every_stop_point() {
    let stops: usize = (0..24).map(|seed| compare(&resumable_program(seed)).len()).sum();
    assert!(stops > 500, "only {stops} stops");
}

#[test]
fn random_programs_compute_the_same_when_they_move_at_every_poll() {
    for scope in [PollScope::OuterLoops, PollScope::Anywhere] {
        let mut polls = 0;
        for seed in 0..8 {
            let wasm = resumable_program(seed);
            let (moved, count) = run_counting_polls(&make_resumable(&wasm, scope).unwrap(), None);
            assert!(moved == run(&wasm, None), "{scope:?}, seed {seed}");
            polls += count;
        }
        assert!(polls > 20, "{scope:?} has only {polls} polls");
    }
}

#[test]
fn the_scope_selects_the_loops_that_poll() {
    let items = "(func $nothing) (func $compute (loop (loop (loop))))";
    let stop = "(drop (call $stop (i32.const 0)))";
    for (start, outer, anywhere) in [
        ("(loop)", 0, 1),
        ("(loop (call $nothing))", 1, 1),
        ("(loop (block (loop (loop))))", 1, 2),
        ("(call $compute)", 0, 2),
        ("(i32.const 0) (block (param i32) drop (loop (loop)))", 0, 0),
    ] {
        let wasm = program(items, &format!("{stop} {start}"));
        let polls = |scope| run_counting_polls(&make_resumable(&wasm, scope).unwrap(), None).1;
        let scopes = [PollScope::None, PollScope::OuterLoops, PollScope::Anywhere];
        assert_eq!(scopes.map(polls), [0, outer, anywhere], "{start}");
    }
}

#[test]
fn random_programs_compute_the_same_when_the_host_cannot_take_all_frames() {
    for seed in 0..8 {
        let (wasm, capacity) = (resumable_program(seed), Some(4 * seed as usize));
        assert!(
            run(&make_resumable(&wasm, PollScope::None).unwrap(), capacity) == run(&wasm, None),
            "seed {seed}"
        );
    }
}

#[test]
fn a_program_that_never_throws_can_have_stop_points_in_its_handlers() {
    let start = "(block $done
        (block (result exnref)
            (try_table (catch_all_ref 0) (drop (call $stop (i32.const 1)))) (br $done))
        (drop (call $stop (i32.const 2))) throw_ref)";
    assert_eq!(compare(&program("", start)), [1]);
}

#[test]
fn a_caught_exception_keeps_its_tag_and_payload() {
    let start = "(local $first exnref) (local $second exnref) (local $null exnref)
        (local.set $first (block (result exnref)
            (try_table (catch_all_ref 0) (throw $pointer (i32.const -7))) unreachable))
        (local.set $second (block (result exnref)
            (try_table (catch_all_ref 0) (throw $empty)) unreachable))
        (drop (call $stop (i32.const 5)))
        (drop (call $stop (ref.is_null (local.get $null))))
        (block (try_table (catch $empty 0) (throw_ref (local.get $second))))
        (drop (call $stop (block (result i32)
            (try_table (catch $pointer 0) (throw_ref (local.get $first))) unreachable)))";
    assert_eq!(compare(&program("(tag $empty) (tag $pointer (param i32))", start)), [5, 1, -7]);
}

#[test]
fn imports_in_the_table_and_calls_of_the_wrong_type_can_stop() {
    let items = r#"(global (export "_faasm_begins_in_pwd") i32 (i32.const 0))
        (table 2 funcref) (elem (i32.const 0) $stop $twice)
        (func $twice (param i32) (drop (call $stop (call $stop (local.get 0)))))
        (func $signature_mismatch:twice (param i32 i32) unreachable)"#;
    let start = "(drop (call_indirect (param i32) (result i32) (i32.const 9) (i32.const 0)))
        (drop (call_indirect (param i64) (result f64) (i64.const 2) (i32.const 1)))
        (call $signature_mismatch:twice (i32.const 3) (i32.const 0))";
    assert_eq!(compare(&program(items, start)), [9, 2, 7, 3, 10]);
}

#[test]
fn the_size_is_linear_in_the_nesting_of_blocks() {
    let start = "block ".repeat(5_000) + &"(drop (call $stop (i32.const 1))) end ".repeat(5_000);
    let wasm = program("", &start);
    assert!(make_resumable(&wasm, PollScope::None).unwrap().len() < 10 * wasm.len());
}

#[test]
fn programs_whose_state_cannot_be_saved_are_rejected() {
    for (items, cause) in [
        ("(func (result i32) (return_call $stop (i32.const 0)))", "tail calls"),
        ("(table 1 funcref) (func (table.set (i32.const 0) (ref.null func)))", "its tables"),
        ("(func (i32.const 0) (block (param i32) (drop (call $stop))))", "parameters"),
        ("(func (ref.null func) (drop (call $stop (i32.const 0))) drop)", "reference"),
        ("(tag (param f64))", "throws"),
    ] {
        let error =
            make_resumable(&program(items, ""), PollScope::OuterLoops).unwrap_err().to_string();
        assert!(error.contains(cause), "{items}: {error}");
    }
}

#[test]
fn damaged_programs_never_cause_a_panic() {
    let start = "(i32.const 1) (if (result i32) (i32.const 2)
        (then (loop (result i32) (br_if 0 (call $stop (i32.const 3))) (i32.const 4)))
        (else (block (try_table (catch_all 0) (br 2 (call $stop (i32.const 5))))) unreachable))
        drop drop";
    let wasm = program("(tag (param i32)) (table 1 funcref) (elem (i32.const 0) $stop)", start);
    make_resumable(&wasm, PollScope::None).unwrap();
    for (at, byte) in wasm.iter().enumerate() {
        for byte in [byte ^ 1, 0, 0x0f, 0x20] {
            drop(make_resumable(
                &[&wasm[..at], &[byte], &wasm[at + 1..]].concat(),
                PollScope::Anywhere,
            ));
        }
    }
}
