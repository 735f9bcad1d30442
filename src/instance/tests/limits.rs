//! A guest that exceeds a limit fails with an error that names the limit.

use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicUsize, Ordering};

use faasm_types::errno::Errno;
use faasm_wire::function::FunctionLimits;

use super::support::{FunctionFixture, TestCall, error, options, wait_until};
use crate::{InstanceState, TerminationReason};

const PAGE: u64 = 64 << 10;

#[test]
fn a_trap_after_denied_growth_names_the_memory_limit() {
    let world = FunctionFixture::new(2);
    let wat = r#"(module (memory (export "memory") 1)
        (func (export "_start")
            (if (i32.ne (memory.grow (i32.const 2)) (i32.const 1)) (then unreachable))
            (if (i32.ne (memory.grow (i32.const 2)) (i32.const -1)) (then (return)))
            unreachable))"#;
    let limits = FunctionLimits { memory: 4 * PAGE, ..FunctionLimits::default() };
    let failed = error(world.run(TestCall::main(world.module_with(wat, limits))));
    assert_eq!(failed.code, Errno::Limit);
    assert!(failed.detail.contains("memory limit of 262144 bytes"), "{failed}");
}

#[test]
fn a_guest_can_continue_after_denied_growth() {
    let world = FunctionFixture::new(2);
    let wat = r#"(module (memory (export "memory") 1)
        (func (export "_start") (drop (memory.grow (i32.const 100)))))"#;
    let limits = FunctionLimits { memory: 4 * PAGE, ..FunctionLimits::default() };
    assert_eq!(world.run(TestCall::main(world.module_with(wat, limits))).result, Ok(0));
}

#[test]
fn an_initial_memory_over_the_limit_does_not_start() {
    let world = FunctionFixture::new(2);
    let limits = FunctionLimits { memory: PAGE, ..FunctionLimits::default() };
    let entry = world
        .module_with(r#"(module (memory (export "memory") 2) (func (export "_start")))"#, limits);
    assert_eq!(error(world.run(TestCall::main(entry))).code, Errno::Limit);
}

#[test]
fn the_node_budget_denies_growth_and_is_restored() {
    let mut options = options(2);
    options.memory_percent = Some(0);
    let world = FunctionFixture::with(options, |_| Ok(()));
    let failed = error(world.main(
        r#"(module (memory (export "memory") 1) (func (export "_start")
            (if (i32.eq (memory.grow (i32.const 100)) (i32.const -1)) (then unreachable))))"#,
    ));
    assert_eq!(failed.code, Errno::NoMem);
    assert_eq!(world.functions.memory_used(), 0);
}

/// A map of much more than the machine may have takes what was touched of it, and nothing once it is gone.
#[test]
fn mapped_memory_is_zeros_counts_against_the_limit_and_goes_back() {
    let world = FunctionFixture::new(2);
    let wat = r#"(module
        (import "faasm" "memory_map" (func $map (param i32) (result i64)))
        (import "faasm" "memory_unmap" (func $unmap (param i32) (result i32)))
        (memory (export "memory") 1)
        (func (export "malloc") (param i32) (result i32) (i32.const 1024))
        (func (export "_start") (local $at i32) (local $rounds i32)
            (loop $again
                (local.set $at (i32.wrap_i64 (call $map (i32.const 0x20000000))))
                (if (i32.ne (local.get $at) (i32.const 0x10000)) (then unreachable))
                (if (i32.load offset=0x1ffffffc (local.get $at)) (then unreachable))
                (i32.store offset=0x1ffffffc (local.get $at) (i32.const 1))
                ;; Another mapping would exceed the limit.
                (if (i64.ge_s (call $map (i32.const 0x20000000)) (i64.const 0)) (then unreachable))
                (if (call $unmap (local.get $at)) (then unreachable))
                (if (i32.eqz (call $unmap (local.get $at))) (then unreachable))
                (if (i32.load offset=0x1ffffffc (local.get $at)) (then unreachable))
                (local.set $rounds (i32.add (local.get $rounds) (i32.const 1)))
                (br_if $again (i32.lt_u (local.get $rounds) (i32.const 100))))))"#;
    let limits = FunctionLimits { memory: (768 << 20) + PAGE, ..FunctionLimits::default() };
    assert_eq!(world.run(TestCall::main(world.module_with(wat, limits))).result, Ok(0));
    assert_eq!(world.functions.memory_used(), 0);
}

/// The kernel has it back at once, though the instance goes on.
#[test]
fn discarded_memory_is_returned_to_the_kernel() {
    let resident = |linker: &mut wasmtime::Linker<InstanceState>| {
        linker.func_wrap("test", "resident_mib", || {
            let text = std::fs::read_to_string("/proc/self/statm").unwrap();
            let pages: i32 = text.split(' ').nth(1).unwrap().parse().unwrap();
            pages / 256
        })?;
        Ok(())
    };
    let world = FunctionFixture::with(options(2), resident);
    // It touches 512 MiB, and then gives back: as pages that stay mapped, or by moving its break.
    let text = |take: &str, give: &str| {
        format!(
            r#"(module
            (import "test" "resident_mib" (func $resident (result i32)))
            (import "faasm" "memory_map" (func $map (param i32) (result i64)))
            (import "faasm" "memory_discard" (func $discard (param i32 i32) (result i32)))
            (import "faasm" "memory_break" (func $break (param i32) (result i64)))
            (memory (export "memory") 1)
            (func (export "malloc") (param i32) (result i32) (i32.const 1024))
            (func (export "_start") (local $at i32) (local $most i32)
                (local.set $at (i32.wrap_i64 {take}))
                (memory.fill (local.get $at) (i32.const 7) (i32.const 0x20000000))
                (local.set $most (call $resident))
                {give}
                (if (i32.load (local.get $at)) (then unreachable))
                ;; Others may take some meanwhile.
                (if (i32.lt_s (i32.sub (local.get $most) (call $resident)) (i32.const 300))
                    (then unreachable))))"#
        )
    };
    let size = "(i32.const 0x20000000)";
    let pages = text(
        &format!("(call $map {size})"),
        &format!("(if (call $discard (local.get $at) {size}) (then unreachable))"),
    );
    let moved = text("(call $break (i32.const 0))", "(drop (call $break (local.get $at)))")
        .replace(
            "(memory.fill",
            &format!("(drop (call $break (i32.add (local.get $at) {size}))) (memory.fill"),
        );
    for wat in [pages, moved] {
        assert_eq!(world.main(&wat).result, Ok(0));
    }
    assert_eq!(world.functions.memory_used(), 0);
}

#[test]
fn a_recursion_without_end_names_the_stack() {
    let world = FunctionFixture::new(2);
    let failed = error(world.main(r#"(module (func $down (export "_start") (call $down)))"#));
    assert_eq!(failed.code, Errno::Limit);
    assert!(failed.detail.contains("stack of 67108864 bytes"), "{failed}");
}

/// A module that recurses 500,000 times, in frames of at least 16 bytes, and then loops forever.
const DEEP_LOOP: &str = r#"(module (import "test" "note_address" (func $note_address))
    (func $down (param $depth i32)
        (if (local.get $depth)
            (then (call $down (i32.sub (local.get $depth) (i32.const 1))))
            (else (call $note_address) (loop $forever (br $forever)))))
    (func (export "_start") (call $down (i32.const 500000))))"#;

/// Whether the page at an address of this process is resident.
fn is_resident(address: usize) -> bool {
    let (mut entry, page) = ([0; 8], address / rustix::param::page_size());
    let pagemap = std::fs::File::open("/proc/self/pagemap").unwrap();
    pagemap.read_exact_at(&mut entry, page as u64 * 8).unwrap();
    u64::from_ne_bytes(entry) >> 63 == 1
}

#[test]
fn a_deep_stack_is_charged_until_its_call_is_aborted() {
    static DEEPEST: AtomicUsize = AtomicUsize::new(0);
    let world = FunctionFixture::with(options(2), |linker| {
        linker.func_wrap("test", "note_address", || {
            let local = 0u8;
            DEEPEST.store(std::ptr::from_ref(&local).addr(), Ordering::SeqCst);
        })?;
        Ok(())
    });
    let call = world.start(TestCall::main(world.module(DEEP_LOOP)));
    wait_until("the stack is charged", || {
        DEEPEST.load(Ordering::SeqCst) != 0 && world.functions.memory_used() >= 7 << 20
    });
    assert!(is_resident(DEEPEST.load(Ordering::SeqCst)));
    call.control.terminate(TerminationReason::Cancelled);
    assert!(call.wait().result.is_err());
    assert!(!is_resident(DEEPEST.load(Ordering::SeqCst)));
    assert_eq!(world.functions.memory_used(), 0);
}

#[test]
fn a_deep_stack_fails_its_call_if_the_node_budget_is_exhausted() {
    let mut options = options(2);
    options.memory_percent = Some(0);
    let world = FunctionFixture::with(options, |linker| {
        linker.func_wrap("test", "note_address", || ())?;
        Ok(())
    });
    assert_eq!(error(world.main(DEEP_LOOP)).code, Errno::NoMem);
}

#[test]
fn a_trap_names_its_cause_and_function() {
    let world = FunctionFixture::new(2);
    let failed = error(world.main(
        r#"(module (func $divide (drop (i32.div_u (i32.const 1) (i32.const 0))))
            (func $main (export "_start") (call $divide)))"#,
    ));
    assert_eq!(failed.code, Errno::Failed);
    assert!(failed.detail.contains("integer divide by zero in divide < main"), "{failed}");
}

#[test]
fn an_output_over_the_limit_ends_the_call() {
    let world = FunctionFixture::new(2);
    let wat = r#"(module
        (import "faasm" "output_write" (func $write (param i32 i32) (result i32)))
        (memory (export "memory") 1)
        (func (export "_start")
            (drop (call $write (i32.const 0) (i32.const 10)))
            (drop (call $write (i32.const 0) (i32.const 11)))))"#;
    let limits = FunctionLimits { output: 10, ..FunctionLimits::default() };
    let failed = error(world.run(TestCall::main(world.module_with(wat, limits))));
    assert_eq!(failed.code, Errno::Limit);
    assert!(failed.detail.contains("output of 11 bytes"), "{failed}");
}

#[test]
fn the_last_output_wins() {
    let world = FunctionFixture::new(2);
    let outcome = world.main(
        r#"(module
            (import "faasm" "output_write" (func $write (param i32 i32) (result i32)))
            (memory (export "memory") 1) (data (i32.const 0) "firstsecond")
            (func (export "_start")
                (drop (call $write (i32.const 0) (i32.const 5)))
                (drop (call $write (i32.const 5) (i32.const 6)))))"#,
    );
    assert_eq!(outcome.output, "second");
    assert_eq!(world.functions.memory_used(), 0);
}

#[test]
fn endless_logging_ends_the_call_and_keeps_the_beginning() {
    let world = FunctionFixture::new(2);
    let wat = r#"(module
        (import "wasi_snapshot_preview1" "fd_write"
            (func $write (param i32 i32 i32 i32) (result i32)))
        (memory (export "memory") 1)
        (data (i32.const 0) "\10\00\00\00\04\00\00\00")
        (data (i32.const 16) "abc\n")
        (func (export "_start") (loop
            (drop (call $write (i32.const 1) (i32.const 0) (i32.const 1) (i32.const 8)))
            (br 0))))"#;
    let limits = FunctionLimits { log: 10, ..FunctionLimits::default() };
    let outcome = world.run(TestCall::main(world.module_with(wat, limits)));
    assert_eq!(outcome.log, "abc\nabc\nab");
    let failed = error(outcome);
    assert_eq!(failed.code, Errno::Limit);
    assert!(failed.detail.contains("log exceeded the function's limit of 10 bytes"), "{failed}");
}

#[test]
fn a_write_of_a_gibibyte_to_the_log_copies_no_more_than_fits() {
    let world = FunctionFixture::new(2);
    let outcome = world.main(
        r#"(module
            (import "wasi_snapshot_preview1" "fd_write"
                (func $write (param i32 i32 i32 i32) (result i32)))
            (memory (export "memory") 16384)
            (func (export "_start")
                (i32.store (i32.const 4) (i32.const 1073741824))
                (loop (drop (call $write (i32.const 2) (i32.const 0) (i32.const 1) (i32.const 8)))
                    (br 0))))"#,
    );
    assert_eq!(outcome.log.len() as u64, FunctionLimits::default().log);
    assert_eq!(error(outcome).code, Errno::Limit);
}

#[test]
fn a_bad_pointer_traps_that_instance() {
    let world = FunctionFixture::new(2);
    for (at, len) in [(65_536, 1), (65_535, 2), (-1, -1), (0, -1)] {
        let failed = error(world.main(&format!(
            r#"(module
                (import "faasm" "output_write" (func $write (param i32 i32) (result i32)))
                (memory (export "memory") 1)
                (func (export "_start")
                    (drop (call $write (i32.const {at}) (i32.const {len})))))"#
        )));
        assert_eq!(failed.code, Errno::Failed);
        assert!(failed.detail.contains("out of bounds"), "{failed}");
    }
}
