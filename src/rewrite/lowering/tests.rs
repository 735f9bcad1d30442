use wasmtime::{Config, Engine, Instance, Linker, Module, Store, Trap};

use super::{is_lowered, is_lowered_mpi_program, lower};
use crate::access_examples;
use crate::error::RewriteError;

const GIB: u64 = 1 << 30;

fn lowered(text: &str) -> Vec<u8> {
    lower(&wat::parse_str(text).unwrap()).unwrap()
}

fn compile(wasm: &[u8], allows_memory64: bool) -> Module {
    let engine = Engine::new(Config::new().wasm_threads(true).wasm_memory64(allows_memory64));
    Module::new(&engine.unwrap(), wasm).unwrap()
}

struct RunningModule {
    store: Store<()>,
    instance: Instance,
}

impl RunningModule {
    fn new(module: &Module) -> Self {
        let mut linker = Linker::new(module.engine());
        // It stands for any import that takes an address and a length, and returns a signed number.
        let report = |address: i32, length: i32| if length == 0 { address } else { length };
        linker.func_wrap("wasi_snapshot_preview1", "random_get", report).unwrap();
        let mut store = Store::new(module.engine(), ());
        Self { instance: linker.instantiate(&mut store, module).unwrap(), store }
    }

    fn lowered(text: &str) -> Self {
        Self::new(&compile(&lowered(text), false))
    }

    fn call<P: wasmtime::WasmParams, R: wasmtime::WasmResults>(
        &mut self,
        name: &str,
        arguments: P,
    ) -> Result<R, Trap> {
        let function = self.instance.get_typed_func(&mut self.store, name).unwrap();
        function.call(&mut self.store, arguments).map_err(|error| error.downcast().unwrap())
    }

    fn memory(&mut self) -> &[u8] {
        self.instance.get_memory(&mut self.store, "memory").unwrap().data(&self.store)
    }
}

/// The oracle is the engine's own implementation of 64-bit memories.
#[test]
fn every_access_does_what_it_does_in_a_64_bit_memory() {
    let statements = access_examples::statements("i64", 4096, 12288);
    let function = |(index, it)| format!(r#"(func (export "{index}") (param i64) {it})"#);
    let functions: String = statements.iter().enumerate().map(function).collect();
    let text = format!(
        r#"(module (memory (export "memory") i64 1) {functions}
        (data (i64.const 12288) "\01\02\83\04\05\06\07\08")
        (data (i64.const 1040) "\01\00\00\00\00\00\00\00\89\0a"))"#
    );
    let modules = [compile(&wat::parse_str(&text).unwrap(), true), compile(&lowered(&text), false)];
    for (index, statement) in statements.iter().enumerate() {
        for address in [1024, 65528, 3 * GIB] {
            let [expected, actual] = modules.each_ref().map(|module| {
                let mut program = RunningModule::new(module);
                let result = program.call::<u64, ()>(&index.to_string(), address);
                (result, program.memory().to_vec())
            });
            assert!(expected == actual, "{statement} at {address}");
        }
    }
}

#[test]
fn a_length_above_4_gib_is_never_truncated() {
    let mut program = RunningModule::lowered(
        r#"(module (memory i64 1)
        (func (export "fill") (param i64) (memory.fill (i64.const 8) (i32.const 1) (local.get 0)))
        (func (export "copy") (param i64) (memory.copy (i64.const 8) (i64.const 0) (local.get 0)))
        (func (export "grow") (param i64) (result i64) (memory.grow (local.get 0))))"#,
    );
    for name in ["fill", "copy"] {
        assert_eq!(program.call(name, 16_u64), Ok(()));
        assert_eq!(program.call::<_, ()>(name, 4 * GIB + 16), Err(Trap::MemoryOutOfBounds));
    }
    assert_eq!(program.call("grow", 4 * GIB + 1), Ok(-1_i64));
    assert_eq!(program.call("grow", 1_u64), Ok(1_i64));
}

#[test]
fn a_stack_pointer_below_zero_does_not_wrap_around_into_the_stack() {
    let mut program = RunningModule::lowered(
        r#"(module (memory i64 1) (global $top (export "__stack_pointer") (mut i64) (i64.const 4096))
        (func (export "allocate") (param i64) (result i64)
            (global.set $top (i64.sub (global.get $top) (local.get 0))) (global.get $top)))"#,
    );
    assert_eq!(program.call("allocate", 96_u64), Ok(4000_u64));
    assert_eq!(program.call("allocate", 4 * GIB + 16), Ok(u64::from(u32::MAX)));
}

#[test]
fn the_host_gets_32_bit_arguments_also_through_a_function_pointer() {
    let mut program = RunningModule::lowered(
        r#"(module (type $t (func (param i64 i64) (result i64)))
        (import "wasi_snapshot_preview1" "random_get" (func $host (type $t)))
        (memory i64 1) (table i64 2 funcref) (elem (i64.const 1) $host)
        (func (export "direct") (type $t) (call $host (local.get 0) (local.get 1)))
        (func (export "indirect") (type $t)
            (call_indirect (type $t) (local.get 0) (local.get 1) (i64.const 1))))"#,
    );
    for name in ["direct", "indirect"] {
        let mut received =
            |address: u64, length: u64| program.call::<_, i64>(name, (address, length)).unwrap();
        assert_eq!(received(8, 100), 100);
        assert_eq!(received(3 * GIB, 0), i64::from((3 * GIB) as i32));
        assert_eq!(received(8, (-5_i64).cast_unsigned()), -5);
        assert_eq!(received(8, 4 * GIB + 100), -1);
        assert_eq!(received(4 * GIB + 8, 0), -1);
    }
}

#[test]
fn the_host_allocates_above_2_gib_without_sign_extension() {
    let mut program = RunningModule::lowered(
        r#"(module (memory i64 1) (func (export "malloc") (param i64) (result i64)
            (i64.shr_u (local.get 0) (i64.const 1))))"#,
    );
    assert_eq!(program.call("malloc", 0x8000_0000_u32), Ok(0x4000_0000_u32));
}

#[test]
fn a_lowered_module_is_recognized() {
    let text =
        r#"(module (import "env" "PMPI_Barrier" (func (param i32) (result i32))) (memory i64 1))"#;
    let (original, without_mpi) =
        (wat::parse_str(text).unwrap(), lowered("(module (memory i64 1))"));
    assert!(!is_lowered(&original).unwrap() && is_lowered(&without_mpi).unwrap());
    assert!(is_lowered_mpi_program(&lowered(text)));
    assert!(!is_lowered_mpi_program(&original) && !is_lowered_mpi_program(&without_mpi));
}

#[test]
fn static_data_above_4_gib_is_an_error() {
    let result = lower(&wat::parse_str("(module (memory i64 81920))").unwrap());
    assert!(matches!(result, Err(RewriteError::TooMuchStaticData(5120))), "{result:?}");
}
