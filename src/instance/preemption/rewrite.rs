//! Assembles the instrumented module. Pure.

use rayon::prelude::*;
use wasm_encoder::{
    BranchHints, CodeSection, ConstExpr, Encode, EntityType, GlobalType, MemoryType, Module,
    NameMap, NameSection, RawSection, SectionId, ValType,
};
use wasmparser::{FunctionBody, KnownCustom, Parser, Payload, TypeRef};
use wasmtime::{Result, ensure};

use super::bulk::BulkOperation;
use super::call_costs::CallCosts;
use super::function::{FunctionInstrumenter, InstrumentedFunction};
use super::layout::{IMPORT_MODULE, INTEGER_SLOTS, Layout, TICKS_IMPORT, YIELD_IMPORT};
use crate::instance::appending::{AppendedItems, SectionAppender};
use crate::instance::exports::GENERATED_PREFIX;
use crate::instance::patch::ModulePatch;
use crate::instance::validation::validate;

/// Returns the module with safepoints, or an error if it is invalid. The caller must compile the
/// result unchanged, which validates it again.
pub fn add_safepoints(wasm: &[u8]) -> Result<Vec<u8>> {
    // An index that is out of range in the original could refer to an added item.
    let types = validate(wasm)?;
    let types = types.as_ref();
    let Outline { imported_functions, imported_memories, bodies } = Outline::parse(wasm)?;
    if bodies.is_empty() {
        return Ok(wasm.to_vec());
    }
    let layout = Layout::new(types, imported_functions, imported_memories);
    let calls = CallCosts::new(imported_functions, &bodies)?;
    let instrumenter = FunctionInstrumenter { wasm, layout, calls };
    let functions = (imported_functions..types.function_count()).into_par_iter().zip(&bodies);
    let functions = functions.map(|(index, body)| {
        let parameters = types[types.core_function_at(index)].unwrap_func().params();
        instrumenter.instrument(parameters, body)
    });
    let functions = functions.collect::<Result<Vec<_>>>()?;
    let uses_bulk_functions = functions.iter().any(|it| it.uses_bulk_functions);
    let bulk: &[_] = if uses_bulk_functions { &BulkOperation::ALL } else { &[] };
    ModuleAssembler { wasm, layout, functions, bulk }.assemble()
}

#[derive(Default)]
struct Outline<'a> {
    imported_functions: u32,
    imported_memories: u32,
    bodies: Vec<FunctionBody<'a>>,
}

impl<'a> Outline<'a> {
    fn parse(wasm: &'a [u8]) -> Result<Self> {
        let mut outline = Self::default();
        for payload in Parser::new(0).parse_all(wasm) {
            match payload? {
                Payload::ImportSection(imports) => {
                    for import in imports.into_imports() {
                        let import = import?;
                        ensure!(
                            import.module != IMPORT_MODULE,
                            "the import module `{IMPORT_MODULE}` is reserved for the host"
                        );
                        let is_function =
                            matches!(import.ty, TypeRef::Func(_) | TypeRef::FuncExact(_));
                        outline.imported_functions += u32::from(is_function);
                        outline.imported_memories +=
                            u32::from(matches!(import.ty, TypeRef::Memory(_)));
                    }
                }
                // A wait on such a memory would block the worker.
                Payload::MemorySection(memories) => {
                    for memory in memories {
                        ensure!(!memory?.shared, "a shared memory must be imported, not defined");
                    }
                }
                Payload::CodeSectionEntry(body) => outline.bodies.push(body),
                _ => {}
            }
        }
        Ok(outline)
    }
}

struct ModuleAssembler<'a> {
    wasm: &'a [u8],
    layout: Layout,
    functions: Vec<InstrumentedFunction>,
    /// The operations whose functions are added.
    bulk: &'a [BulkOperation],
}

impl ModuleAssembler<'_> {
    fn assemble(&self) -> Result<Vec<u8>> {
        let (mut module, mut names) = (Module::new(), NameMap::new());
        let mut appender = SectionAppender::new(vec![
            (SectionId::Type, self.types()),
            (SectionId::Import, self.imports()),
            (SectionId::Function, self.declarations()),
            (SectionId::Global, self.globals()),
        ]);
        for payload in Parser::new(0).parse_all(self.wasm) {
            let payload = payload?;
            let Some((id, range)) = payload.as_section() else { continue };
            match payload {
                // Other custom sections may contain code offsets, which have changed.
                Payload::CustomSection(custom) => {
                    // A malformed name section does not make a module invalid.
                    if let KnownCustom::Name(section) = custom.as_known()
                        && self.layout.renumbering.names(section, 0, &mut names).is_err()
                    {
                        names = NameMap::new();
                    }
                }
                Payload::CodeSectionStart { .. } => {
                    appender.add_missing_sections(id, &mut module);
                    module.section(&self.hints()).section(&self.code());
                }
                other => {
                    appender.add_missing_sections(id, &mut module);
                    let mut patch = ModulePatch::new(self.wasm, range.clone());
                    appender.extend_section(id, range, &mut patch, |patch| {
                        self.layout.renumbering.section(other, patch)
                    })?;
                    module.section(&RawSection { id, data: &patch.finish()? });
                }
            }
        }
        names.append(self.layout.poll, &format!("{GENERATED_PREFIX}poll"));
        let operations = self.bulk.iter().chain(self.bulk);
        for (index, operation) in (self.layout.poll + 1..).zip(operations) {
            names.append(index, operation.name());
        }
        let mut section = NameSection::new();
        section.functions(&names);
        module.section(&section);
        Ok(module.finish())
    }

    fn types(&self) -> AppendedItems {
        let mut types = AppendedItems::default();
        types.add_function_type(&[], &[ValType::I32]);
        types.add_function_type(&[], &[]);
        if !self.bulk.is_empty() {
            types.add_function_type(&[ValType::I32; 3], &[]);
        }
        types
    }

    fn imports(&self) -> AppendedItems {
        let ticks = MemoryType {
            minimum: 1,
            maximum: Some(1),
            memory64: false,
            shared: true,
            page_size_log2: None,
        };
        let mut imports = AppendedItems::default();
        for (name, ty) in [
            (TICKS_IMPORT, EntityType::Memory(ticks)),
            (YIELD_IMPORT, EntityType::Function(self.layout.first_type)),
        ] {
            let bytes = imports.add();
            IMPORT_MODULE.encode(bytes);
            name.encode(bytes);
            ty.encode(bytes);
        }
        imports
    }

    fn declarations(&self) -> AppendedItems {
        let mut functions = AppendedItems::default();
        (self.layout.first_type + 1).encode(functions.add());
        for _ in 0..2 * self.bulk.len() {
            (self.layout.first_type + 2).encode(functions.add());
        }
        functions
    }

    fn globals(&self) -> AppendedItems {
        let slots = self.functions.iter().map(|it| it.slots).max().unwrap_or(0);
        let mut globals = AppendedItems::default();
        for index in 0..=slots {
            let (val_type, zero) = match index {
                0 => (ValType::I32, ConstExpr::i32_const(0)),
                1..=INTEGER_SLOTS => (ValType::I64, ConstExpr::i64_const(0)),
                _ => (ValType::V128, ConstExpr::v128_const(0)),
            };
            let bytes = globals.add();
            GlobalType { val_type, mutable: true, shared: false }.encode(bytes);
            zero.encode(bytes);
        }
        globals
    }

    fn hints(&self) -> BranchHints {
        let mut hints = BranchHints::new();
        let first = self.layout.renumbering.functions.index + 1;
        for (index, function) in (first..).zip(&self.functions) {
            if !function.hints.is_empty() {
                hints.function_hints(index, function.hints.iter().copied());
            }
        }
        hints
    }

    fn code(&self) -> CodeSection {
        let mut code = CodeSection::new();
        for function in &self.functions {
            code.raw(&function.body);
        }
        code.function(&self.layout.poll_function());
        for operation in self.bulk {
            code.function(&operation.function(&self.layout));
        }
        for operation in self.bulk {
            code.function(&operation.general_function(&self.layout));
        }
        code
    }
}
