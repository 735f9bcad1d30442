//! An actor's records reproduce its memory exactly, and are no larger than its changes.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::actor_host::{TestActor, message};
use super::snapshots::with_snapshot;
use super::support::{FunctionFixture, error, wait_until};
use crate::activation::ActorCommand;

const PAGE: usize = 64 << 10;
const PLAIN: &str = r#"(memory (export "memory") 32) (data (i32.const 70000) "erased, kept")"#;
const SHARED: &str =
    r#"(import "env" "memory" (memory 32 999 shared)) (data (i32.const 70008) "kept")"#;

/// Performs a [`MemoryEdit`], and returns the number of turns so far.
fn program(memory: &str) -> String {
    format!(
        r#"(module
    (import "faasm" "input_read" (func $read (param i32 i32) (result i32)))
    (import "faasm" "output_write" (func $write (param i32 i32) (result i32)))
    {memory}
    (global $turns (mut i32) (i32.const 0))
    (func (export "_faasm_zygote")
        (memory.fill (i32.const 70000) (i32.const 0) (i32.const 8))
        (memory.fill (i32.const 700000) (i32.const 7) (i32.const 150000)))
    (func (export "_faasm_wake")
        (i32.store8 (i32.const 9000) (i32.add (i32.load8_u (i32.const 9000)) (i32.const 1))))
    (func (export "_faasm_turn") (param i32) (result i32)
        (drop (call $read (i32.const 0) (i32.const 20)))
        (drop (memory.grow (i32.load (i32.const 0))))
        (memory.fill (i32.load (i32.const 4)) (i32.load (i32.const 8)) (i32.load (i32.const 12)))
        (drop (call $write (i32.const 0) (i32.load (i32.const 16))))
        (global.set $turns (i32.add (global.get $turns) (i32.const 1)))
        (global.get $turns)))"#
    )
}

/// Grows the memory, fills a range, and outputs the first `output_len` bytes.
#[derive(Default)]
struct MemoryEdit {
    pages: usize,
    start: usize,
    byte: usize,
    len: usize,
    output_len: usize,
}

impl MemoryEdit {
    fn input(&self) -> Vec<u8> {
        let fields = [self.pages, self.start, self.byte, self.len, self.output_len];
        fields.map(|field| (field as u32).to_le_bytes()).concat()
    }

    /// Chooses an operation, and applies it to the model of the memory.
    fn random(random: &mut StdRng, model: &mut Vec<u8>) -> Self {
        let pages = usize::from(random.random_bool(0.2));
        model.resize(model.len() + pages * PAGE, 0);
        let len = [1, 100, 100, 9_000, 9_000, 1_700_000][random.random_range(0..6)];
        let start = random.random_range(10_000..model.len() + PAGE).min(model.len() - len);
        let output_len = if random.random_bool(0.3) { model.len() } else { 0 };
        let operation = Self { pages, start, byte: random.random_range(0..3), len, output_len };
        model[..20].copy_from_slice(&operation.input());
        model[start..][..len].fill(operation.byte as u8);
        operation
    }
}

#[test]
fn random_turns_are_restored_exactly() {
    let world = FunctionFixture::new(4);
    for seed in 0..8 {
        let [is_durable, has_snapshot, has_threads] = [1, 2, 4].map(|bit| seed & bit != 0);
        let entry = world.module(&program(if has_threads { SHARED } else { PLAIN }));
        let entry = if has_snapshot { with_snapshot(&world, &entry) } else { entry };
        let start = if is_durable { TestActor::durable } else { TestActor::volatile };
        let (mut random, mut model) = (StdRng::seed_from_u64(seed), vec![0; 32 * PAGE]);
        model[70_008..70_012].copy_from_slice(b"kept");
        model[700_000..850_000].fill(7);
        let mut actor = start(&world, &entry, Vec::new());
        for turn in 1..=40 {
            let operation = MemoryEdit::random(&mut random, &mut model);
            let reply = actor.turn(message(&operation.input()));
            assert_eq!(reply.result, Ok(turn), "seed {seed}");
            assert!(reply.output == model[..operation.output_len], "seed {seed}, turn {turn}");
            if random.random_bool(0.2) {
                if !is_durable || random.random_bool(0.3) {
                    actor.records = actor.checkpoint();
                }
                actor = start(&world, &entry, actor.stop());
                model[9000] += 1;
            }
            // A checkpoint that the node fails to store.
            if random.random_bool(0.2) {
                actor.checkpoint();
            }
        }
        actor.stop();
        assert_eq!(world.functions.memory_used(), 0);
    }
}

#[test]
fn records_hold_neither_the_snapshot_nor_the_changes_of_earlier_turns() {
    let world = FunctionFixture::new(4);
    let entry = with_snapshot(&world, &world.module(&program(PLAIN)));
    let actor = TestActor::durable(&world, &entry, Vec::new());
    let recorded = |byte, len| {
        let operation = MemoryEdit { start: PAGE, byte, len, ..MemoryEdit::default() };
        actor.execute(message(&operation.input())).unwrap().concat().len()
    };
    assert!(recorded(1, 1) < 256);
    assert!((30 * PAGE..31 * PAGE).contains(&recorded(2, 30 * PAGE)));
    assert!(recorded(2, 30 * PAGE) < 256);
    assert!(recorded(3, 1) < 256);
}

#[test]
fn an_image_is_rejected_by_other_code() {
    let world = FunctionFixture::new(4);
    let entry = world.module(&program(PLAIN));
    let actor = TestActor::volatile(&world, &entry, Vec::new());
    assert!(actor.execute(ActorCommand::Save).unwrap_err().detail.contains("has no save hook"));
    let other = TestActor::volatile(&world, &with_snapshot(&world, &entry), actor.checkpoint());
    assert!(error(other.run.wait()).detail.contains("another module or snapshot"));
}

#[test]
fn a_streamed_checkpoint_waits_for_its_receiver_outside_the_run_time_limit() {
    let world = FunctionFixture::new(4);
    let entry = world.module(&program(PLAIN));
    let mut actor = TestActor::volatile(&world, &entry, Vec::new());
    let fill =
        MemoryEdit { pages: 32, start: PAGE, byte: 1, len: 63 * PAGE, output_len: 64 * PAGE };
    let filled = actor.turn(message(&fill.input())).output;
    let (abandoned, _) = tokio::sync::mpsc::channel(1);
    actor.execute(ActorCommand::StreamCheckpoint(abandoned)).unwrap();

    let ((sink, mut full), control) = (tokio::sync::mpsc::channel(1), actor.run.control.clone());
    let receiver = std::thread::spawn(move || {
        wait_until("a record is full", || !full.is_empty());
        assert!(control.is_exempt_from_run_limit(Duration::from_nanos(1)));
        std::iter::from_fn(|| full.blocking_recv()).collect()
    });
    let rest = actor.execute(ActorCommand::StreamCheckpoint(sink)).unwrap();
    assert_eq!(rest.len(), 1);
    let mut woken = TestActor::volatile(&world, &entry, [receiver.join().unwrap(), rest].concat());
    let read = MemoryEdit { output_len: 64 * PAGE, ..MemoryEdit::default() };
    assert!(woken.turn(message(&read.input())).output[PAGE..] == filled[PAGE..]);
    assert!(!actor.run.control.is_exempt_from_run_limit(Duration::from_nanos(1)));
}

#[test]
fn waking_does_not_charge_twice_for_untouched_memory() {
    let world = FunctionFixture::new(4);
    let entry = with_snapshot(&world, &world.module(&program(PLAIN)));
    let mut actor = TestActor::durable(&world, &entry, Vec::new());
    actor.turn(message(&MemoryEdit { pages: 500, ..MemoryEdit::default() }.input()));
    let before = world.functions.memory_used();
    let mut woken = TestActor::durable(&world, &entry, actor.stop());
    woken.turn(message(&MemoryEdit::default().input()));
    assert!(world.functions.memory_used() < before + (2 << 20));
}
