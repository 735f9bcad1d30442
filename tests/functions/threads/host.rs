//! The node's support for threads: waiting, termination, limits, fairness and host calls.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use faasm::errno::Errno;
use faasm::instance::TaskOutcome;
use faasm_testkit::guests::guest_bytes;
use faasm_testkit::ranks::Ranks;
use faasm_testkit::wait::wait_until;

use super::host_node::{Running, ThreadNode, Upload};

const SPIN: &str = "(loop (br 0))";
const SLEEP: &str = "(drop (memory.atomic.wait32 (i32.const 64) (i32.const 0) (i64.const -1)))";

/// A module whose threads run this code on their `$arg`. `$spawn_all` starts several with one
/// argument.
fn module(main: &str, thread: &str) -> Bytes {
    let text = format!(
        r#"(module
        (import "env" "memory" (memory 1 65536 shared))
        (import "wasi" "thread-spawn" (func $spawn (param i32) (result i32)))
        (import "faasm" "thread_exit" (func $thread_exit))
        (import "faasm" "thread_count" (func $thread_count (result i32)))
        (import "wasi_snapshot_preview1" "proc_exit" (func $exit (param i32)))
        (export "memory" (memory 0))
        (func $spawn_all (param $count i32) (param $arg i32)
            (loop
                (if (i32.le_s (call $spawn (local.get $arg)) (i32.const 0)) (then unreachable))
                (br_if 0 (local.tee $count (i32.sub (local.get $count) (i32.const 1))))))
        (func $expect (param i32 i32) (if (i32.ne (local.get 0) (local.get 1)) (then unreachable)))
        (func $worker (export "wasi_thread_start") (param $id i32) (param $arg i32) {thread})
        (func (export "_start") (local $n i32) {main}))"#
    );
    wat::parse_str(text).unwrap().into()
}

fn plain(main: &str) -> Bytes {
    wat::parse_str(format!(r#"(module (func (export "_start") {main}))"#)).unwrap().into()
}

/// Eight threads spin and eight block forever. One more runs `last`, and the first runs `main`.
fn crowd(main: &str, last: &str) -> Bytes {
    let main = format!(
        "(call $spawn_all (i32.const 8) (i32.const 0)) (call $spawn_all (i32.const 8) (i32.const 1))
        (call $spawn_all (i32.const 1) (i32.const 2)) {main}"
    );
    let thread = format!(
        "(if (i32.eqz (local.get $arg)) (then {SPIN}))
        (if (i32.eq (local.get $arg) (i32.const 1)) (then {SLEEP})) {last}"
    );
    module(&main, &thread)
}

#[track_caller]
fn fails(outcome: TaskOutcome, code: Errno, text: &str) {
    let error = outcome.result.unwrap_err();
    assert!(error.code == code && error.detail.contains(text), "{error}");
}

fn runs_long(call: &Running) {
    wait_until("the call is reported as long-running", || {
        call.host.long.load(Ordering::SeqCst) == 1
    });
}

#[test]
fn atomic_waits_follow_the_specification() {
    let main = "
        (call $expect (i32.const 1) (memory.atomic.wait32 (i32.const 0) (i32.const 5) (i64.const -1)))
        (call $expect (i32.const 2) (memory.atomic.wait32 (i32.const 0) (i32.const 0) (i64.const 2000000)))
        (i64.store (i32.const 16) (i64.const 0x100000000))
        (call $expect (i32.const 1) (memory.atomic.wait64 offset=8 (i32.const 8) (i64.const 0) (i64.const -1)))
        (call $expect (i32.const 0) (memory.atomic.notify (i32.const 0) (i32.const 9)))
        (call $spawn_all (i32.const 5) (i32.const 0))
        ;; One at a time, until all five were woken and have said so.
        (loop
            (if (i32.gt_u (local.tee $n (memory.atomic.notify offset=4 (i32.const 60) (i32.const 1))) (i32.const 1))
                (then unreachable))
            (drop (i32.atomic.rmw.add (i32.const 36) (local.get $n)))
            (br_if 0 (i32.lt_u (i32.atomic.load (i32.const 32)) (i32.const 5))))
        (call $exit (i32.atomic.load (i32.const 36)))";
    let thread = "
        (call $expect (i32.const 0) (memory.atomic.wait32 (i32.const 64) (i32.const 0) (i64.const -1)))
        (drop (i32.atomic.rmw.add (i32.const 32) (i32.const 1)))";
    let node = ThreadNode::new();
    for threads in [1, 2] {
        let upload = Upload { threads, ..Upload::default() };
        assert_eq!(node.run(&module(main, thread), &upload).result, Ok(5));
    }
}

#[test]
fn a_wait_at_a_bad_address_traps() {
    let node = ThreadNode::new();
    for (instruction, text) in [
        ("memory.atomic.wait32 (i32.const 2) (i32.const 0) (i64.const 0)", "unaligned"),
        ("memory.atomic.wait64 (i32.const 4) (i64.const 0) (i64.const 0)", "unaligned"),
        ("memory.atomic.wait32 (i32.const 65536) (i32.const 0) (i64.const 0)", "out of bounds"),
        ("memory.atomic.notify offset=8 (i32.const -4) (i32.const 1)", "out of bounds"),
    ] {
        let wasm = module(&format!("(drop ({instruction}))"), "");
        fails(node.run(&wasm, &Upload::default()), Errno::Failed, text);
    }
}

#[test]
fn terminating_a_call_terminates_all_its_threads() {
    let (node, upload) = (ThreadNode::new(), Upload::default());
    assert_eq!(node.run(&crowd("", SPIN), &upload).result, Ok(0));
    assert_eq!(node.run(&crowd(SLEEP, "(call $exit (i32.const 7))"), &upload).result, Ok(7));
    fails(node.run(&crowd(SPIN, "unreachable"), &upload), Errno::Failed, "in worker");
    let endless = "(call $worker (local.get $id) (local.get $arg))";
    fails(node.run(&crowd(SLEEP, endless), &upload), Errno::Limit, "stack");
    node.assert_no_leaks();
    let wasm = crowd(SLEEP, SPIN);
    for pause in 0..40 {
        let call = node.start(&wasm, &upload);
        std::thread::sleep(Duration::from_micros(pause * 300));
        let control = call.control.clone();
        call.cancel();
        node.assert_no_leaks();
        let ran = control.run_time();
        std::thread::sleep(Duration::from_millis(3));
        assert_eq!(control.run_time(), ran, "a thread is still running");
    }
}

#[test]
fn a_call_outlives_its_first_thread_until_the_last_one_exits() {
    let (node, upload) = (ThreadNode::new(), Upload::default());
    let main = "(call $spawn_all (i32.const 1) (i32.const 0)) (call $thread_exit) unreachable";
    let later = "(drop (memory.atomic.wait32 (i32.const 0) (i32.const 0) (i64.const 20000000)))";
    let exits = format!("{later} (call $exit (i32.const 3))");
    assert_eq!(node.run(&module(main, &exits), &upload).result, Ok(3));
    let leaves = format!("{later} (call $thread_exit) unreachable");
    assert_eq!(node.run(&module(main, &leaves), &upload).result, Ok(0));
}

#[test]
fn the_thread_count_follows_the_upload_or_the_number_of_workers() {
    let (node, wasm) = (ThreadNode::new(), module("(call $exit (call $thread_count))", ""));
    for (threads, count) in [(0, 2), (1, 1), (64, 64)] {
        assert_eq!(node.run(&wasm, &Upload { threads, ..Upload::default() }).result, Ok(count));
    }
    let node = Ranks::new();
    for (ranks, args, count) in [(1, &[][..], 2), (3, &[], 1), (3, &["\0FAASM_THREADS=5"], 5)] {
        assert_eq!(node.run_module("count", &wasm, ranks, args)[0].result, Ok(count));
    }
}

#[test]
fn the_memory_limit_and_the_budget_hold_for_all_threads_together() {
    let node = ThreadNode::new();
    let main = "(call $spawn_all (i32.const 4) (i32.const 0))
        (loop (br_if 0 (i32.lt_u (i32.atomic.load (i32.const 0)) (i32.const 4))))
        (call $expect (memory.size) (i32.const 256))";
    let grows = "(loop (br_if 0 (i32.ge_s (memory.grow (i32.const 1)) (i32.const 0))))
        (drop (i32.atomic.rmw.add (i32.const 0) (i32.const 1)))";
    let upload = Upload { memory: Some(16 << 20), ..Upload::default() };
    assert_eq!(node.run(&module(main, grows), &upload).result, Ok(0));
    let aborts = module(&format!("{main} unreachable"), grows);
    fails(node.run(&aborts, &upload), Errno::Limit, "--memory");
    fails(node.run(&aborts, &Upload { memory: Some(1), ..upload }), Errno::Limit, "--memory");
    let call = node.start(&module(&format!("{main} {SLEEP}"), grows), &upload);
    wait_until("the memory is charged", || node.pool.functions.memory_used() >= 11 << 20);
    call.cancel();
    node.assert_no_leaks();
}

#[test]
fn the_thread_limit_reserves_capacity_for_other_users() {
    let node = ThreadNode::new();
    let main = format!(
        "(loop (local.set $n (i32.add (local.get $n) (i32.const 1)))
            (br_if 0 (i32.gt_s (call $spawn (i32.const 0)) (i32.const 0))))
        (if (i32.gt_u (i32.sub (local.get $n) (i32.const 2000)) (i32.const 2096)) (then unreachable))
        {SLEEP}"
    );
    let greedy = node.start(&module(&main, SLEEP), &Upload::default());
    wait_until("all threads are waiting", || {
        greedy.host.is_waiting() || node.pool.functions.live() == 0
    });
    let other = Upload { user: Some("other"), ..Upload::default() };
    assert_eq!(node.run(&crowd("", SPIN), &other).result, Ok(0));
    assert_eq!(node.run(&plain(""), &other).result, Ok(0));
    greedy.cancel();
    node.assert_no_leaks();
}

#[test]
fn a_call_waits_only_while_all_of_its_threads_do() {
    let (node, upload) = (ThreadNode::new(), Upload::default());
    let main = format!("(call $spawn_all (i32.const 2) (i32.const 0)) {SLEEP}");
    let busy = node.start(&module(&main, SPIN), &upload);
    runs_long(&busy);
    assert_eq!(busy.host.waits.load(Ordering::SeqCst), 0);
    busy.cancel();
    let idle = node.start(&module(&main, SLEEP), &upload);
    wait_until("the call is waiting", || idle.host.is_waiting());
    idle.cancel();
}

/// How many workers each call has, on average.
fn workers_of<const N: usize>(calls: [&Running; N]) -> [f64; N] {
    let (started, before) = (Instant::now(), calls.map(|call| call.control.run_time()));
    std::thread::sleep(Duration::from_millis(700));
    let ran = std::array::from_fn(|at| calls[at].control.run_time().saturating_sub(before[at]));
    ran.map(|ran| ran.div_duration_f64(started.elapsed()))
}

#[test]
fn sixty_four_spinning_threads_get_only_their_calls_share() {
    let node = ThreadNode::new();
    let spinners = module(&format!("(call $spawn_all (i32.const 64) (i32.const 0)) {SPIN}"), SPIN);
    let narrow = node.start(&spinners, &Upload { threads: 1, ..Upload::default() });
    runs_long(&narrow);
    assert!(workers_of([&narrow])[0] < 1.2);
    narrow.cancel();

    let wide = node.start(&spinners, &Upload { threads: 64, ..Upload::default() });
    runs_long(&wide);
    wait_until("the call has both workers", || workers_of([&wide])[0] > 1.3);
    let other = Upload { user: Some("other"), ..Upload::default() };
    let single = node.start(&plain(SPIN), &other);
    runs_long(&single);
    // With plain round-robin over tasks, it would get twice the other's share.
    wait_until("both calls have equal shares", || {
        let [wide, single] = workers_of([&wide, &single]);
        wide < single * 1.2
    });
    assert_eq!(node.run(&plain(""), &other).result, Ok(0));
    single.cancel();
    wait_until("the call has both workers again", || workers_of([&wide])[0] > 1.3);
    wide.cancel();
}

#[test]
fn state_files_mappings_pipes_and_chained_calls_work_from_every_thread() {
    let node = ThreadNode::new();
    let wasm = guest_bytes("threads/host_calls").into();
    for (threads, user) in [(1, "one"), (4, "four")] {
        let outcome = node.run(&wasm, &Upload { threads, user: Some(user), ..Upload::default() });
        assert_eq!(outcome.result, Ok(0), "{}", String::from_utf8_lossy(&outcome.log));
    }
    let upload = Upload { args: &["forever"], ..Upload::default() };
    for pause in 0..20 {
        let call = node.start(&wasm, &upload);
        std::thread::sleep(Duration::from_millis(pause * 3));
        call.cancel();
        node.assert_no_leaks();
    }
}

#[test]
fn threads_of_a_rank_call_mpi_while_others_wait_in_it() {
    let mut node = Ranks::linked(2);
    for (on, threads) in [(&[1][..], 2), (&[1, 1], 1), (&[1, 1, 2], 4)] {
        node.place(on);
        let threads = format!("\0FAASM_THREADS={threads}");
        node.passes_with("threads/host_mpi", u32::try_from(on.len()).unwrap(), &[&threads]);
    }
    node.wait_until_idle();
}

#[test]
fn a_threaded_module_gets_clear_errors_for_libraries_and_mismatched_imports() {
    let (node, memory) = (ThreadNode::new(), r#"(import "env" "memory" (memory 1 1 shared))"#);
    let run = |text: String| node.run(&wat::parse_str(text).unwrap().into(), &Upload::default());
    let outcome = run(format!(
        r#"(module {memory}
        (import "faasm" "library_load" (func $load (param i32 i32 i32) (result i32)))
        (import "faasm" "library_said" (func $said (param i32 i32) (result i32)))
        (import "faasm" "output_write" (func $write (param i32 i32) (result i32)))
        (func (export "_start")
            (drop (call $load (i32.const 0) (i32.const 8) (i32.const 0)))
            (drop (call $write (i32.const 0) (call $said (i32.const 0) (i32.const 999))))))"#
    ));
    assert!(String::from_utf8_lossy(&outcome.output).contains("cannot load libraries"));
    let misfit = r#"(import "faasm" "input_size" (func (param i64))) (func (export "_start"))"#;
    fails(run(format!("(module {memory} {misfit})")), Errno::Failed, "faasm::input_size");
}
