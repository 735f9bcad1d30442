//! The settings that turn threads and the warm pool off.

use faasm_config::FunctionOptions;

use super::support::{FunctionFixture, TestCall, error, options};
use crate::engine;

const PLAIN: &str = r#"(module (memory (export "memory") 1) (func (export "_start")))"#;
const IMPORTS_SHARED: &str = r#"(module (import "env" "memory" (memory 1 1 shared))
    (export "memory" (memory 0)) (func (export "_start")))"#;
const DEFINES_SHARED: &str =
    r#"(module (memory (export "memory") 1 1 shared) (func (export "_start")))"#;

#[test]
fn without_threads_no_module_gets_a_shared_memory() {
    assert_eq!(FunctionFixture::new(4).main(IMPORTS_SHARED).result, Ok(0));
    let node = FunctionFixture::with(FunctionOptions { threads: false, ..options(4) }, |_| Ok(()));
    let reason = error(node.main(IMPORTS_SHARED)).detail;
    assert!(reason.contains("function.threads"), "{reason}");
    assert!(node.main(DEFINES_SHARED).result.is_err());
    assert_eq!(node.main(PLAIN).result, Ok(0));
}

#[test]
fn without_the_warm_pool_modules_run_in_the_cold_one() {
    for warm_pool in [true, false] {
        let node = FunctionFixture::with(FunctionOptions { warm_pool, ..options(4) }, |_| Ok(()));
        let entry = node.module(PLAIN);
        assert_eq!(node.run(TestCall::main(entry.clone())).result, Ok(0));
        let ready = node.functions.inner.runner.modules.cached(&entry.wasm).unwrap();
        assert_eq!(ready.warm.is_some(), warm_pool && engine::supports_warm_pool());
    }
}
