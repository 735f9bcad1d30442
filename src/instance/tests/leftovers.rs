//! An instance leaves no data for the next one in its pool slot, whatever it wrote and even if its
//! pages were swapped out.

use std::sync::Arc;

use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use rustix::mm::{Advice, madvise};
use wasmtime::{Caller, Linker};

use super::support::{FunctionFixture, TestCall, options};
use crate::InstanceState;

/// Pages of WebAssembly that the programs begin with, and that they grow by.
const INITIAL_PAGES: usize = 12;
const GROWN_PAGES: usize = 4;
const PAGE: usize = 64 << 10;

/// Looks at its memory, grows it, looks again, and writes over it.
fn program(data: &[(usize, &str)]) -> String {
    let data: String =
        data.iter().map(|(at, text)| format!(r#"(data (i32.const {at}) "{text}")"#)).collect();
    format!(
        r#"(module (import "test" "look" (func $look)) (import "test" "write" (func $write))
            (memory (export "memory") {INITIAL_PAGES}) {data}
            (func (export "_start")
                (call $look) (drop (memory.grow (i32.const {GROWN_PAGES}))) (call $look)
                (call $write)))"#
    )
}

/// The expected memory contents, and the mismatches that the programs found.
struct LeftoverChecker {
    random: StdRng,
    /// What the memory holds in the beginning.
    expected: Vec<u8>,
    mismatches: Vec<String>,
}

impl LeftoverChecker {
    fn check(&mut self, memory: &[u8]) {
        self.expected.resize(memory.len(), 0);
        if memory != self.expected {
            let differ = |at: &usize| memory[*at] != self.expected[*at];
            let at = (0..memory.len()).find(differ).unwrap();
            self.mismatches.push(format!("{} at {at} of {}", memory[at], memory.len()));
        }
    }

    /// Writes to all pages, to some, or over long ranges; then has the kernel swap them out, where it can.
    fn write(&mut self, memory: &mut [u8]) {
        let max_writes = [3, 40, 400][self.random.random_range(0..3)];
        for _ in 0..self.random.random_range(0..max_writes) {
            let at = self.random.random_range(0..memory.len());
            let len = if self.random.random_bool(0.1) { 100_000 } else { 10 };
            let end = memory.len().min(at + len);
            memory[at..end].fill(self.random.random());
        }
        if self.random.random_bool(0.5) {
            // SAFETY: this changes where the pages are, not what they hold.
            unsafe {
                madvise(memory.as_mut_ptr().cast(), memory.len(), Advice::LinuxPageOut).unwrap()
            };
        }
    }
}

fn extend(
    linker: &mut Linker<InstanceState>,
    checker: &Arc<Mutex<LeftoverChecker>>,
) -> wasmtime::Result<()> {
    let memory = |caller: &mut Caller<'_, InstanceState>| {
        caller.get_export("memory").and_then(|export| export.into_memory()).unwrap()
    };
    let shared = checker.clone();
    linker.func_wrap("test", "look", move |mut caller: Caller<'_, InstanceState>| {
        shared.lock().check(memory(&mut caller).data(&caller));
    })?;
    let shared = checker.clone();
    linker.func_wrap("test", "write", move |mut caller: Caller<'_, InstanceState>| {
        shared.lock().write(memory(&mut caller).data_mut(&mut caller));
    })?;
    Ok(())
}

#[test]
fn nothing_of_a_guest_reaches_the_next_one() {
    let checker = LeftoverChecker {
        random: StdRng::seed_from_u64(7),
        expected: Vec::new(),
        mismatches: Vec::new(),
    };
    let checker = Arc::new(Mutex::new(checker));
    // One slot, so that every instance has the memory of the one before.
    let world = FunctionFixture::with(options(1), |linker| extend(linker, &checker));
    let programs: [&[(usize, &str)]; 3] = [
        &[],
        &[(5_000, "some"), (70_000, "more"), (INITIAL_PAGES * PAGE - 4, "last")],
        &[(0, "first"), (4_094, "across pages")],
    ];
    let entries = programs.map(|data| world.module(&program(data)));
    for round in 0..120 {
        let which = checker.lock().random.random_range(0..3);
        let mut expected = vec![0; INITIAL_PAGES * PAGE];
        for (at, text) in programs[which] {
            expected[*at..at + text.len()].copy_from_slice(text.as_bytes());
        }
        checker.lock().expected = expected;
        assert_eq!(world.run(TestCall::main(entries[which].clone())).result, Ok(0));
        assert_eq!(checker.lock().mismatches, [""; 0], "program {which} in round {round}");
    }
    let ready = world.functions.inner.runner.modules.cached(&entries[0].wasm).unwrap();
    let module = ready.warm.as_ref().unwrap();
    let pool = module.module.engine().pooling_allocator_metrics().unwrap();
    assert!(pool.unused_memory_bytes_resident() > 0, "the slot did not stay warm");
}
