//! Generates programs that mix every kind of control flow with live values of every type.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};

const FUNCTIONS: usize = 5;
const MAX_NESTING: u32 = 3;
const ARGUMENTS: &str = "(local.get $i) (local.get $l) (local.get $d)";
const ADDRESS: &str = "(i32.and (local.get $i) (i32.const 0x1f8))";

/// Statements without control flow. `@` is an aligned address, and `#` a random number. The last
/// changes the table.
const SIMPLE: &[&str] = &[
    "(local.set $i (i32.add (i32.mul (local.get $i) (i32.const 69069)) (i32.const #)))",
    "(local.set $l (i64.add (i64.rotl (local.get $l) (i64.const 7)) (i64.extend_i32_s (local.get $i))))",
    "(local.set $d (f64.add (f64.mul (local.get $d) (f64.const 0.5)) (f64.convert_i32_s (local.get $i))))",
    "(local.set $f (f32.add (local.get $f) (f32.demote_f64 (local.get $d))))",
    "(local.set $v (i64x2.add (i32x4.replace_lane 3 (local.get $v) (local.get $i)) (i64x2.splat (local.get $l))))",
    "(local.set $l (i64.xor (local.get $l) (i64.load offset=# @)))",
    "(local.set $v (v128.load16_lane 2 @ (local.get $v)))",
    "(local.set $i (i32.add (local.get $i) (i32.atomic.rmw.add @ (i32.const #))))",
    "(local.set $i (i32.add (local.get $i) (memory.grow (i32.const 0))))",
    "(local.set $i (i32.add (local.get $i) (memory.size)))",
    "(f32.store offset=# @ (local.get $f))",
    "(v128.store @ (local.get $v))",
    "(memory.copy @ (i32.const #) (i32.and (local.get $i) (i32.const 0xff)))",
    "(memory.copy (i32.const #) @ (i32.const #))",
    "(memory.fill @ (local.get $i) (i32.const #))",
    "(memory.init $passive @ (i32.const 1) (i32.const 5))",
    "(table.copy (i32.const 5) (i32.const 0) (i32.const 1))",
];

/// Statements with stop points, beneath and among operands and in unreachable code.
const STOPPING: &[&str] = &[
    "(local.set $i (call $stop (local.get $i)))",
    "(local.set $i (call $stop (i32.const 5))) (local.set $f (f32.const 1))",
    "(local.set $d (f64.sub (local.get $d) (f64.convert_i32_s (call $stop (local.get $i)))))",
    "(local.set $i (i32.sub (local.get $i) (if (result i32) (i32.and (local.get $i) (i32.const 2))
        (then (i32.const 3)) (else (call $stop (call $stop (local.get $i)))))))",
    "(local.set $v (i32x4.replace_lane 2 (local.get $v) (block (result i32) (local.get $l)
        (br 0 (call $stop (local.get $i))) (loop (drop (call $stop (i32.const 0)))) (call $stop))))",
];

struct Generator {
    random: StdRng,
    /// Whether the program stops repeating itself after a fixed number of steps.
    is_bounded: bool,
    /// Whether it has stop points in place of tail calls and changes to its table.
    is_resumable: bool,
}

/// The program exports its `memory` and the function `run`, which returns an `i64`.
pub fn program(seed: u64, is_bounded: bool) -> Vec<u8> {
    generate(seed, is_bounded, false)
}

/// The same with `_start` in place of `run`. It imports `MPI_Stop`, from an `i32` to an `i32`.
pub fn resumable_program(seed: u64) -> Vec<u8> {
    generate(seed, true, true)
}

fn generate(seed: u64, is_bounded: bool, is_resumable: bool) -> Vec<u8> {
    let (entry, import) = match is_resumable {
        true => ("_start", r#"(import "env" "MPI_Stop" (func $stop (param i32) (result i32)))"#),
        false => ("run", ""),
    };
    faasm_harness::announce_seed(seed);
    let mut generator = Generator { random: StdRng::seed_from_u64(seed), is_bounded, is_resumable };
    let functions: String = (0..FUNCTIONS).map(|index| generator.function(index)).collect();
    let text = format!(
        r#"(module (type $t (func (param i32 i64 f64) (result i64))) {import} (tag $e)
        (memory (export "memory") 1) (data (i32.const 9) "active data") (data $passive "passive")
        (table 6 funcref) (elem (i32.const 0) $f0 $f1 $f2 $f3 $f4)
        (global $steps (mut i32) (i32.const 0)) {functions}
        (func (export "{entry}") (result i64) (global.set $steps (i32.const 0))
            (block (try_table (catch_all 0)
                (return (call $f0 (i32.const {seed}) (i64.const 1) (f64.const 2)))))
            (i64.const -1)))"#
    );
    wat::parse_str(text).unwrap()
}

impl Generator {
    fn function(&mut self, index: usize) -> String {
        format!(
            "(func $f{index} (type $t) (param $i i32) (param $l i64) (param $d f64) (result i64)
            (local $f f32) (local $v v128) (block {})
            (i64.add (i64.add (local.get $l) (i64.extend_i32_u (local.get $i)))
                (i64.add (i64.add (i64.reinterpret_f64 (local.get $d)) (i64x2.extract_lane 1 (local.get $v)))
                    (i64.extend_i32_u (i32.reinterpret_f32 (local.get $f))))))",
            self.statements(0)
        )
    }

    fn statements(&mut self, nesting: u32) -> String {
        (0..self.random.random_range(1..5)).map(|_| self.statement(nesting)).collect()
    }

    /// Guards a statement that could make the program endless.
    fn step(&self, statement: &str) -> String {
        let increment = u32::from(self.is_bounded);
        format!(
            "(if (i32.lt_u (global.get $steps) (i32.const 300)) (then
                (global.set $steps (i32.add (global.get $steps) (i32.const {increment}))) {statement}))"
        )
    }

    /// Each level of nesting has one label, so `nesting + 1` of them are in scope.
    fn statement(&mut self, nesting: u32) -> String {
        let callee = self.random.random_range(0..FUNCTIONS);
        // One more, for the `if` of a step.
        let [label, other] = [(); 2].map(|()| 1 + self.random.random_range(0..=nesting));
        let condition = format!("(i32.and (local.get $i) (i32.const {}))", 1 << callee);
        let kinds = if nesting < MAX_NESTING { 24 } else { 17 };
        let repeating = match self.random.random_range(0..kinds) {
            0 => format!("(local.set $l (call $f{callee} {ARGUMENTS}))"),
            1 => {
                format!("(local.set $l (call_indirect (type $t) {ARGUMENTS} (i32.const {callee})))")
            }
            2..5 if self.is_resumable => {
                return (*STOPPING.choose(&mut self.random).unwrap()).to_owned();
            }
            2 => format!("(return_call $f{callee} {ARGUMENTS})"),
            3 => format!("(return_call_indirect (type $t) {ARGUMENTS} (i32.const {callee}))"),
            4 => format!("(return_call_ref $t {ARGUMENTS} (ref.func $f{callee}))"),
            5 => format!("(br_if {label} {condition})"),
            6 => format!("(br_table {label} {other} 0 {condition})"),
            7 => format!("(if {condition} (then (throw $e)))"),
            8..17 => {
                let number = self.random.random_range(0..200).to_string();
                let allowed = &SIMPLE[..SIMPLE.len() - usize::from(self.is_resumable)];
                let simple = allowed.choose(&mut self.random).unwrap();
                return simple.replace('@', ADDRESS).replace('#', &number);
            }
            kind => return self.nested(kind, nesting, &condition),
        };
        self.step(&repeating)
    }

    fn nested(&mut self, kind: u32, nesting: u32, condition: &str) -> String {
        let body = self.statements(nesting + 1);
        match kind {
            17 => format!("(block {body})"),
            18 => format!("(if {condition} (then {body}) (else {}))", self.statements(nesting + 1)),
            19 | 20 => {
                let label = self.random.random_range(0..=nesting);
                format!("(try_table (catch $e {label}) {body})")
            }
            _ => format!("(loop {body} {})", self.step("(br 1)")),
        }
    }
}
