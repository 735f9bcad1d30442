//! Decides which programs may run in the warm pool: those whose memory the host can clean however
//! they terminate. Pure.

use wasmparser::{
    DataKind, ExternalKind, Operator, Parser, Payload, Result, TypeRef, Validator, WasmFeatures,
};

use super::engine::MAX_WARM_TABLE_ELEMENTS;
use super::validation::FEATURES;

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
pub fn is_warm_pool_eligible(program: &[u8]) -> bool {
    let fits = ProgramMemoryInfo::parse(program)
        .is_ok_and(|parts| parts.is_some_and(|parts| parts.is_cleanable()));
    fits && Validator::new_with_features(features_without_gc_heap()).validate_all(program).is_ok()
}

/// The WebAssembly features that do not need a GC heap.
fn features_without_gc_heap() -> WasmFeatures {
    let with_heap = WasmFeatures::GC_TYPES
        | WasmFeatures::GC
        | WasmFeatures::EXCEPTIONS
        | WasmFeatures::FUNCTION_REFERENCES;
    FEATURES.difference(with_heap)
}

#[derive(Default)]
struct ProgramMemoryInfo {
    memory: Option<u64>,
    exported: bool,
    /// The start, end and total size of the data segments.
    data: Option<(u64, u64, u64)>,
}

impl ProgramMemoryInfo {
    /// Returns `None` if the program has a construct that rules out the warm pool.
    fn parse(program: &[u8]) -> Result<Option<Self>> {
        let mut parts = Self::default();
        for payload in Parser::new(0).parse_all(program) {
            if !parts.add(payload?)? {
                return Ok(None);
            }
        }
        Ok(Some(parts))
    }

    fn add(&mut self, payload: Payload<'_>) -> Result<bool> {
        match payload {
            Payload::ImportSection(imports) => {
                for import in imports.into_imports() {
                    let import = import?;
                    let is_function = matches!(import.ty, TypeRef::Func(_));
                    if !is_function || (import.module, import.name) == ("faasm", "library_load") {
                        return Ok(false);
                    }
                }
            }
            Payload::TableSection(tables) => {
                for table in tables {
                    if table?.ty.initial > MAX_WARM_TABLE_ELEMENTS as u64 {
                        return Ok(false);
                    }
                }
            }
            Payload::MemorySection(memories) => {
                for memory in memories {
                    let memory = memory?;
                    if memory.page_size_log2.is_some() || self.memory.is_some() {
                        return Ok(false);
                    }
                    self.memory = Some(memory.initial.saturating_mul(WASM_PAGE_SIZE));
                }
            }
            Payload::ExportSection(exports) => {
                for export in exports {
                    let export = export?;
                    self.exported |= export.name == "memory" && export.kind == ExternalKind::Memory;
                }
            }
            Payload::DataSection(parts) => {
                for segment in parts {
                    let segment = segment?;
                    let DataKind::Active { offset_expr, .. } = segment.kind else { continue };
                    let mut operators = offset_expr.get_operators_reader();
                    let (Operator::I32Const { value }, Operator::End) =
                        (operators.read()?, operators.read()?)
                    else {
                        return Ok(false);
                    };
                    self.add_data(value.cast_unsigned().into(), segment.data.len() as u64);
                }
            }
            Payload::CodeSectionEntry(body) => {
                for operator in body.get_operators_reader()? {
                    if matches!(operator?, Operator::TableGrow { .. }) {
                        return Ok(false);
                    }
                }
            }
            Payload::TagSection(_) | Payload::StartSection { .. } => return Ok(false),
            _ => {}
        }
        Ok(true)
    }

    fn add_data(&mut self, offset: u64, len: u64) {
        let (start, end, size) = self.data.unwrap_or((offset, offset, 0));
        self.data = Some((start.min(offset), end.max(offset + len), size + len));
    }

    fn is_cleanable(&self) -> bool {
        let (start, end, size) = self.data.unwrap_or_default();
        let is_mapped = end - start < MAX_SPARSE_DATA_SPAN || end - start < 2 * size;
        is_mapped && end <= self.memory.unwrap_or(0) && self.exported == self.memory.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn is_eligible(text: &str) -> bool {
        is_warm_pool_eligible(&wat::parse_str(text).unwrap())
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
        assert!(!is_warm_pool_eligible(b"no module"));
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
