//! Copies into and out of instances that end at any moment.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use faasm_harness::seed;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use wasmtime::{Caller, Linker};

use super::support::{FunctionFixture, TestCall, options};
use crate::host::heap;
use crate::memory::handle::{MAX_PIN, MemoryHandle, PinError};
use crate::{InstanceState, TerminationReason};

const ROUNDS: usize = 300;
/// Where the copies go, in the guest.
const AT: u64 = 128 << 10;

/// Checks that nobody writes to its memory before it makes the handle, makes it, and traps or
/// loops.
const MODULE: &str = r#"(module
    (import "test" "open" (func $open))
    (import "faasm" "input_read" (func $input (param i32 i32) (result i32)))
    (import "wasi_snapshot_preview1" "proc_exit" (func $exit (param i32)))
    (memory (export "memory") 32)
    (func (export "_start") (local $at i32)
        (local.set $at (i32.const 131072))
        (loop $check
            (if (i64.ne (i64.load (local.get $at)) (i64.const 0)) (then (call $exit (i32.const 1))))
            (local.set $at (i32.add (local.get $at) (i32.const 4096)))
            (br_if $check (i32.lt_u (local.get $at) (i32.const 1179648))))
        (call $open)
        (drop (call $input (i32.const 0) (i32.const 1)))
        (if (i32.load8_u (i32.const 0)) (then unreachable))
        (loop (br 0))))"#;

#[derive(Default)]
struct PinFixtures {
    open: Mutex<Option<Arc<MemoryHandle>>>,
    opened: AtomicUsize,
    copies: AtomicUsize,
    over: AtomicBool,
}

fn extend(linker: &mut Linker<InstanceState>, fixtures: &Arc<PinFixtures>) -> wasmtime::Result<()> {
    let fixtures = fixtures.clone();
    linker.func_wrap("test", "open", move |mut caller: Caller<'_, InstanceState>| {
        *fixtures.open.lock() = Some(heap::memory_handle(&mut caller)?);
        fixtures.opened.fetch_add(1, Ordering::SeqCst);
        Ok(())
    })?;
    Ok(())
}

fn copy(fixtures: &PinFixtures, mut random: StdRng) {
    let mut buffer = vec![0xab; MAX_PIN];
    while !fixtures.over.load(Ordering::SeqCst) {
        let Some(handle) = fixtures.open.lock().clone() else {
            std::thread::yield_now();
            continue;
        };
        let len = random.random_range(1..=MAX_PIN);
        match handle.pin(AT, len) {
            Ok(pin) => {
                buffer.fill(0xab);
                assert_eq!(pin.write(&buffer), len);
                pin.read(&mut buffer[..len]);
                fixtures.copies.fetch_add(1, Ordering::SeqCst);
            }
            Err(error) => assert_eq!(error, PinError::Closed),
        }
    }
}

#[test]
fn copies_never_meet_an_unmapped_memory() {
    let fixtures = Arc::new(PinFixtures::default());
    let world = FunctionFixture::with(options(1), |linker| extend(linker, &fixtures));
    let entry = world.module(MODULE);
    let mut random = StdRng::seed_from_u64(seed("FAASM_SEED"));
    let copiers: Vec<_> = (0..2)
        .map(|_| {
            let fixtures = fixtures.clone();
            let lengths = StdRng::seed_from_u64(random.random());
            std::thread::spawn(move || copy(&fixtures, lengths))
        })
        .collect();
    for round in 1..=ROUNDS {
        let trap = random.random_bool(0.5);
        let call = TestCall::main(entry.clone()).input(if trap { &[1] } else { &[0] });
        let call = world.start(call);
        while fixtures.opened.load(Ordering::SeqCst) < round && call.pending() {
            std::thread::yield_now();
        }
        call.control.terminate(TerminationReason::Cancelled);
        let result = call.wait().result;
        assert!(result.is_err(), "a copy reached the next instance: {result:?}");
    }
    fixtures.over.store(true, Ordering::SeqCst);
    copiers.into_iter().for_each(|copier| copier.join().unwrap());
    assert!(fixtures.copies.load(Ordering::SeqCst) > 0, "no copy was made");
}
