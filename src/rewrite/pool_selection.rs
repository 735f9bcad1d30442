//! Decides which programs may run in the warm pool: those whose memory the host can clean however
//! they terminate.

use wasmparser::{DataKind, ExternalKind, Operator, TypeRef, Validator, WasmFeatures};

use crate::error::Result;
use crate::index::{ModuleIndex, i32_constant};
use crate::validation::FEATURES;

/// The maximum table size in the warm pool: one page, which is cleared by overwriting it. For a
/// larger table, wasmtime would scan for dirty pages and miss those that the kernel is swapping out
/// or migrating.
pub const MAX_WARM_TABLE_ELEMENTS: usize = 512;

/// wasmtime maps a module's data into memory, instead of copying it, if the data spans less than
/// this or fills more than half of its span.
const MAX_SPARSE_DATA_SPAN: u64 = 16 << 20;
const WASM_PAGE_SIZE: u64 = 64 << 10;

/// Whether a program may run in the warm pool. It must:
/// - have mapped data and no start function, because the host cannot clean the memory of an
///   instance that is abandoned during instantiation;
/// - export its memory;
/// - have a small function table, which is cleared by overwriting it;
/// - not throw exceptions, or load libraries (which might), because exceptions are stored in a heap
///   that the host cannot reach.
pub fn is_warm_pool_eligible(module: &ModuleIndex<'_>) -> Result<bool> {
    let memory_size = match module.memories[..] {
        [] => 0,
        [memory] if memory.page_size_log2.is_none() => {
            memory.initial.saturating_mul(WASM_PAGE_SIZE)
        }
        _ => return Ok(false),
    };
    Ok(module.imports.iter().all(|it| matches!(it.ty, TypeRef::Func(_)))
        && has_mapped_data(module, memory_size)
        && module.start.is_none()
        && (module.memories.is_empty() || module.export("memory", ExternalKind::Memory).is_some())
        && module.tables.iter().all(|it| it.initial <= MAX_WARM_TABLE_ELEMENTS as u64)
        && !module.has_tags
        && !module.can_load_libraries()
        && !module.has_instruction(|it| matches!(it, Operator::TableGrow { .. }))?
        && Validator::new_with_features(features_without_gc_heap())
            .validate_all(module.wasm)
            .is_ok())
}

/// The WebAssembly features that do not need a GC heap.
fn features_without_gc_heap() -> WasmFeatures {
    let with_heap = WasmFeatures::GC_TYPES
        | WasmFeatures::GC
        | WasmFeatures::EXCEPTIONS
        | WasmFeatures::FUNCTION_REFERENCES;
    FEATURES.difference(with_heap)
}

fn has_mapped_data(module: &ModuleIndex<'_>, memory_size: u64) -> bool {
    let (mut start, mut end, mut size) = (u64::MAX, 0u64, 0);
    for segment in &module.data {
        let DataKind::Active { offset_expr, .. } = &segment.kind else { continue };
        let Some(offset) = i32_constant(offset_expr) else { return false };
        let (offset, len) = (u64::from(offset.cast_unsigned()), segment.data.len() as u64);
        (start, end, size) = (start.min(offset), end.max(offset + len), size + len);
    }
    end <= memory_size && end.saturating_sub(start) < MAX_SPARSE_DATA_SPAN.max(2 * size)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn is_eligible(text: &str) -> bool {
        is_warm_pool_eligible(&ModuleIndex::parse(&wat::parse_str(text).unwrap()).unwrap()).unwrap()
    }

    #[test]
    fn plain_programs_are_eligible() {
        assert!(is_eligible(r#"(module (func (export "_start")))"#));
        let text = r#"(module (import "faasm" "await" (func (param i32 i64) (result i32)))
            (memory (export "memory") 1) (table 512 funcref)
            (data (i32.const 8) "one") (data (i32.const 65000) "two"))"#;
        assert!(is_eligible(text));
    }

    #[test]
    fn programs_that_could_leave_data_behind_are_not_eligible() {
        assert!(ModuleIndex::parse(b"no module").is_err());
        let memory = r#"(memory (export "memory") 400)"#;
        for segment in [
            "(memory 1)",
            "(table 513 funcref)",
            "(table 1 funcref) (func (drop (table.grow (ref.null func) (i32.const 1))))",
            "(tag)",
            "(table 1 externref)",
            "(func (param externref))",
            "(func $f) (start $f)",
            r#"(import "faasm" "library_load" (func (param i32 i32 i32) (result i32)))"#,
            r#"(import "env" "memory" (memory 1))"#,
            r#"(import "env" "thrown" (tag))"#,
        ] {
            assert!(!is_eligible(&format!("(module {segment})")), "{segment}");
        }
        for data in [
            r#"(data (i32.const 26214400) "past the end")"#,
            r#"(data (i32.const 0) "far") (data (i32.const 20000000) "apart")"#,
            r#"(global $at i32 (i32.const 8)) (data (global.get $at) "somewhere")"#,
        ] {
            assert!(!is_eligible(&format!("(module {memory} {data})")), "{data}");
        }
    }
}
