//! Memory from `mmap` and `brk` is part of an actor's image.

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::actor_host::{TestActor, message};
use super::snapshots::with_snapshot;
use super::support::FunctionFixture;

const PAGE: u32 = 64 << 10;
const MAP: u32 = 0;
const RELEASE: u32 = 1;
const DISCARD: u32 = 2;
const BREAK: u32 = 3;
const FILL: u32 = 4;
const READ: u32 = 5;
/// Takes one of those operations, an address and a length. It outputs the result or the bytes.
const PROGRAM: &str = r#"(module
    (import "faasm" "input_read" (func $input (param i32 i32) (result i32)))
    (import "faasm" "output_write" (func $output (param i32 i32) (result i32)))
    (import "faasm" "memory_map" (func $map (param i32) (result i64)))
    (import "faasm" "memory_release" (func $release (param i32 i32) (result i32)))
    (import "faasm" "memory_discard" (func $discard (param i32 i32) (result i32)))
    (import "faasm" "memory_break" (func $break (param i32) (result i64)))
    (memory (export "memory") 1)
    (func (export "malloc") (param i32) (result i32) (i32.const 0))
    (func (export "_faasm_initialize"))
    (func $is (param i32) (result i32) (i32.eq (i32.load (i32.const 0)) (local.get 0)))
    (func $reply (param i32) (result i32)
        (i32.store (i32.const 0) (local.get 0)) (call $output (i32.const 0) (i32.const 4)))
    (func (export "_faasm_turn") (param i32) (result i32) (local $at i32) (local $len i32)
        (drop (call $input (i32.const 0) (i32.const 12)))
        (local.set $at (i32.load (i32.const 4)))
        (local.set $len (i32.load (i32.const 8)))
        (if (call $is (i32.const 0))
            (then (return (call $reply (i32.wrap_i64 (call $map (local.get $len)))))))
        (if (call $is (i32.const 1))
            (then (return (call $reply (call $release (local.get $at) (local.get $len))))))
        (if (call $is (i32.const 2)) (then
            (call $reply (call $discard (local.get $at) (local.get $len)))
            (i32.store8 (local.get $at) (i32.const 2))
            return))
        (if (call $is (i32.const 3))
            (then (return (call $reply (i32.wrap_i64 (call $break (local.get $at)))))))
        (if (call $is (i32.const 4)) (then
            (memory.fill (local.get $at) (i32.const 1) (local.get $len))
            (return (call $reply (i32.const 0)))))
        (call $output (local.get $at) (local.get $len))))"#;

/// Runs an operation in an actor and in one that never moves, and returns its first four bytes.
#[track_caller]
fn compare(actors: [&mut TestActor; 2], operation: [u32; 3]) -> u32 {
    let input = operation.map(u32::to_le_bytes).concat();
    let [found, expected] = actors.map(|actor| actor.turn(message(&input)).output);
    assert!(found == expected, "{operation:?}");
    u32::from_le_bytes(*found.first_chunk().unwrap())
}

#[test]
fn random_mappings_are_restored_exactly() {
    let world = FunctionFixture::new(4);
    for seed in 0..4 {
        let [is_durable, has_snapshot] = [1, 2].map(|bit| seed & bit != 0);
        let entry = world.module(PROGRAM);
        let entry = if has_snapshot { with_snapshot(&world, &entry) } else { entry };
        let start = if is_durable { TestActor::durable } else { TestActor::volatile };
        let mut actor = start(&world, &entry, Vec::new());
        let mut model = TestActor::volatile(&world, &entry, Vec::new());
        let (mut random, mut mappings) = (StdRng::seed_from_u64(seed), [None; 2]);
        let heap = compare([&mut actor, &mut model], [BREAK, 0, 0]);
        for _ in 0..40 {
            let mut run = |operation| compare([&mut actor, &mut model], operation);
            let slot = &mut mappings[random.random_range(0..2)];
            let len = [2, 30][random.random_range(0..2)] * PAGE;
            let (at, len) = *slot.get_or_insert_with(|| (run([MAP, 0, len]), len));
            run([READ, at, len]);
            match random.random_range(0..4) {
                0 => {
                    assert_eq!(run([RELEASE, at, len]), 0);
                    *slot = None;
                }
                1 => assert_eq!(run([DISCARD, at + 4096, PAGE]), 0),
                _ => _ = run([FILL, at, len]),
            }
            let size = random.random_range(4..3 * PAGE);
            run([BREAK, 0, 0]);
            assert_eq!(run([BREAK, heap + size, 0]), heap + size);
            run([READ, heap, size]);
            run([FILL, heap, size]);
            if random.random_bool(0.25) {
                if !is_durable || random.random_bool(0.3) {
                    actor.records = actor.checkpoint();
                }
                actor = start(&world, &entry, actor.stop());
            }
        }
        actor.stop();
        model.stop();
        assert_eq!(world.functions.memory_used(), 0);
    }
}
