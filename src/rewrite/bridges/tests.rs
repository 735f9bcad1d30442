//! The calls that C programs make are tested against Linux, in `tests/guests/linux/casts`.

use wasmtime::{Engine, Instance, Module, Result, Store, Trap, WasmBacktrace};

use super::{bridge_direct_calls, bridge_indirect_calls, is_from_c};
use crate::index::ModuleIndex;

const CLANG: &str = r#"(@producers (processed-by "clang" "22"))"#;

fn module(parts: &str) -> Vec<u8> {
    wat::parse_str(format!("(module {parts})")).unwrap()
}

fn bridged(parts: &str) -> Option<Vec<u8>> {
    let wasm = module(parts);
    let module = ModuleIndex::parse(&wasm).unwrap();
    bridge_indirect_calls(&module, is_from_c(&module).unwrap()).unwrap()
}

fn call(wasm: &[u8], name: &str, argument: i32) -> Result<i32> {
    let engine = Engine::default();
    let mut store = Store::new(&engine, ());
    let instance = Instance::new(&mut store, &Module::from_binary(&engine, wasm)?, &[])?;
    instance.get_typed_func::<i32, i32>(&mut store, name)?.call(&mut store, argument)
}

fn trap(result: Result<i32>) -> Trap {
    *result.unwrap_err().downcast_ref::<Trap>().unwrap()
}

#[test]
fn direct_calls_convert_integers_and_other_mismatches_name_both_types() {
    let plain = module(
        r#"(func $stub (@name "signature_mismatch:time") (param i32 i32) (result i32) unreachable)
        (func $other (@name "signature_mismatch:real") (result i32) unreachable)
        (func $within (@name ".Ltime_bitcast_invalid.2") (param i32) (result i32) unreachable)
        (func (export "time") (param i64) (result i64)
            (i64.add (local.get 0) (i64.const 0x700000001)))
        (func (export "real") (result f64) (f64.const 1))
        (func (export "calls") (param i32) (result i32) (call $stub (local.get 0) (i32.const 9)))
        (func (export "within") (param i32) (result i32) (call $within (local.get 0)))
        (func (export "fails") (param i32) (result i32) (call $other))"#,
    );
    let add_bridges =
        |wasm: &[u8]| bridge_direct_calls(&ModuleIndex::parse(wasm).unwrap()).unwrap();
    let bridged = add_bridges(&plain).unwrap();
    assert_eq!(call(&bridged, "calls", -3).unwrap(), -2);
    assert_eq!(call(&bridged, "within", 4).unwrap(), 5);
    let error = call(&bridged, "fails", 0).unwrap_err();
    let stub = &error.downcast_ref::<WasmBacktrace>().unwrap().frames()[0];
    assert_eq!(stub.func_name(), Some("`real`, which has type () -> f64, called as () -> i32"));
    assert!(add_bridges(&module("")).is_none());
    assert!(ModuleIndex::parse(b"nothing").is_err());
}

const POINTERS: &str = r#"(table 5 funcref) (elem (i32.const 1) $same $fewer $real $single)
    (func $same (param i32) (result i32) (local.get 0))
    (func $fewer (result i64) (i64.const 2))
    (func $real (param f64) (result i32) (i32.const 3))
    (func $single (param i32) (result f32) (f32.const 4))
    (func (export "call") (param i32) (result i32)
        (call_indirect (param i32) (result i32) (i32.const 1) (local.get 0)))
    (func (export "tail") (param i32) (result i32)
        (return_call_indirect (param i32) (result i32) (i32.const 1) (local.get 0)))"#;

#[test]
fn indirect_calls_that_cannot_work_raise_their_usual_traps() {
    let wasm = bridged(&format!("{POINTERS} {CLANG}")).unwrap();
    for name in ["call", "tail"] {
        assert_eq!(trap(call(&wasm, name, 0)), Trap::IndirectCallToNull);
        assert_eq!(call(&wasm, name, 1).unwrap(), 1);
        assert_eq!(call(&wasm, name, 2).unwrap(), 2);
        assert_eq!(trap(call(&wasm, name, 3)), Trap::BadSignature);
        assert_eq!(trap(call(&wasm, name, 4)), Trap::BadSignature);
        assert_eq!(trap(call(&wasm, name, 5)), Trap::TableOutOfBounds);
    }
}

#[test]
fn only_c_modules_get_bridges() {
    let rust = r#"(@producers (language "Rust" "") (processed-by "clang" "22"))"#;
    for producers in ["", rust] {
        let wasm = bridged(&format!("{POINTERS} {producers}")).unwrap();
        assert_eq!(trap(call(&wasm, "call", 0)), Trap::IndirectCallToNull);
        assert_eq!(call(&wasm, "call", 1).unwrap(), 1);
        assert_eq!(trap(call(&wasm, "call", 2)), Trap::BadSignature);
        assert_eq!(trap(call(&wasm, "call", 5)), Trap::TableOutOfBounds);
    }
    assert_eq!(bridged(&format!("(table 1 funcref) (func) {CLANG}")), None);
}

const CALL: &str = r#"(func (export "call") (param i32) (result i32)
    (call_indirect (param i32) (result i32) (i32.const 1000) (local.get 0)))"#;

#[test]
fn selectors_find_every_callee_in_dense_and_sparse_tables() {
    let pointers = (3..12).chain([14, 90, 91, 200, 201, 203, 204, 205, 299]);
    let entries = pointers.clone().map(|it| {
        format!(
            "(elem (i32.const {it}) $f{it})
            (func $f{it} (param i32) (result i32) (i32.add (local.get 0) (i32.const {it})))"
        )
    });
    let parts = format!("(table 300 funcref) {} {CALL}", entries.collect::<String>());
    let engine = Engine::default();
    let module = Module::from_binary(&engine, &bridged(&parts).unwrap()).unwrap();
    let mut store = Store::new(&engine, ());
    let instance = Instance::new(&mut store, &module, &[]).unwrap();
    let call = instance.get_typed_func::<i32, i32>(&mut store, "call").unwrap();
    for pointer in -2..302 {
        let expected = pointers.clone().any(|it| it == pointer).then_some(1000 + pointer);
        assert_eq!(call.call(&mut store, pointer).ok(), expected);
    }
}

#[test]
fn a_module_that_changes_its_table_gets_no_selector() {
    let parts = format!(
        "(table 2 funcref) (elem (i32.const 1) $old) (elem declare func $new) (start $change)
        (func $old (param i32) (result i32) (i32.const 1))
        (func $new (param i32) (result i32) (i32.const 2))
        (func $change (table.set (i32.const 1) (ref.func $new))) {CALL} {CLANG}"
    );
    assert_eq!(call(&bridged(&parts).unwrap(), "call", 1).unwrap(), 2);
}
