use wasmtime::{Config, Engine, Linker, Module, Store, Trap};

use crate::preemption::{CHECK_IMPORT, IMPORT_MODULE, YIELD_IMPORT};
use crate::{access_examples, rewrite};

const GUARD: u32 = super::PROGRAM_GUARD;
const MARK: &str = r#"(@custom "faasm.null-checks" "")"#;

struct CheckedProgram {
    module: Module,
}

impl CheckedProgram {
    /// Exports each statement as a function, whose name is its index.
    fn new(statements: &[String], stack: u32, mark: &str) -> Self {
        let function = |(index, it)| format!(r#"(func (export "faasm.{index}") (param i32) {it})"#);
        let functions: String = statements.iter().enumerate().map(function).collect();
        // The import prevents pruning.
        let text = format!(
            r#"(module (import "faasm" "library_find" (func $find)) (memory (export "memory") 2)
            (global (export "__stack_pointer") (mut i32) (i32.const {stack}))
            (data (i32.const {valid}) "\01\02\83\04\05\06\07\08")
            (data (i32.const {aligned}) "\01\00\00\00\00\00\00\00\89\0a")
            (func (export "_start") (call $find)) {functions} {mark})"#,
            valid = 3 * GUARD,
            aligned = GUARD + 16,
        );
        let (wasm, _) = rewrite(&wat::parse_str(text).unwrap()).unwrap();
        let engine = Engine::new(Config::new().wasm_threads(true)).unwrap();
        Self { module: Module::new(&engine, wasm).unwrap() }
    }

    /// Returns the memory after the statement, or its trap.
    fn run(&self, statement: usize, address: u32) -> Result<Vec<u8>, Trap> {
        let mut linker = Linker::new(self.module.engine());
        linker.func_wrap("faasm", "library_find", || {}).unwrap();
        linker.func_wrap(IMPORT_MODULE, CHECK_IMPORT, || 0).unwrap();
        linker.func_wrap(IMPORT_MODULE, YIELD_IMPORT, || {}).unwrap();
        let mut store = Store::new(self.module.engine(), ());
        let instance = linker.instantiate(&mut store, &self.module).unwrap();
        let name = format!("faasm.{statement}");
        let function = instance.get_typed_func::<u32, ()>(&mut store, &name).unwrap();
        function.call(&mut store, address).map_err(|error| error.downcast::<Trap>().unwrap())?;
        Ok(instance.get_memory(&mut store, "memory").unwrap().data(&store).to_vec())
    }
}

#[test]
fn every_access_traps_below_the_guard_and_is_unchanged_above_it() {
    let statements = access_examples::statements("i32", GUARD, 3 * GUARD);
    let checked = CheckedProgram::new(&statements, 8 << 20, MARK);
    let plain = CheckedProgram::new(&statements, 8 << 20, "");
    for (index, statement) in statements.iter().enumerate() {
        for address in [0, 4096] {
            assert!(plain.run(index, address).is_ok(), "{statement}");
            assert_eq!(
                checked.run(index, address).err(),
                Some(Trap::MemoryOutOfBounds),
                "{statement}"
            );
        }
        assert!(checked.run(index, GUARD) == plain.run(index, GUARD), "{statement}");
    }
}

#[test]
fn empty_copies_and_fills_accept_null() {
    let statements = [
        "(memory.copy (local.get 0) (local.get 0) (i32.const 0))".to_owned(),
        "(memory.copy (local.get 0) (local.get 0) (local.get 0))".to_owned(),
        "(memory.fill (local.get 0) (local.get 0) (local.get 0))".to_owned(),
    ];
    let program = CheckedProgram::new(&statements, 8 << 20, MARK);
    assert!((0..statements.len()).all(|index| program.run(index, 0).is_ok()));
}

#[test]
fn a_small_stack_gets_a_small_guard() {
    let program = CheckedProgram::new(&["(drop (i32.load (local.get 0)))".into()], 64 << 10, MARK);
    assert_eq!(
        [0, 4095, 4096].map(|address| program.run(0, address).is_ok()),
        [false, false, true]
    );
}
