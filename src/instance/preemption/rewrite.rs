//! Assembles the instrumented module. Pure.

use rayon::prelude::*;
use wasm_encoder::{
    BranchHints, CodeSection, ConstExpr, Encode, EntityType, ExportKind, GlobalType, Module,
    NameMap, NameSection, RawSection, SectionId, ValType,
};
use wasmparser::{FunctionBody, KnownCustom, Parser, Payload, TypeRef};
use wasmtime::{Result, ensure};

use super::bulk::BulkOperation;
use super::call_costs::CallCosts;
use super::function::{FunctionInstrumenter, InstrumentedFunction};
use super::layout::{BUDGET, BUDGET_EXPORT, IMPORT_MODULE, IMPORTS, INTEGER_SLOTS, Layout};
use crate::appending::{AppendedItems, SectionAppender};
use crate::exports::GENERATED_PREFIX;
use crate::patch::ModulePatch;
use crate::validation::validate;

/// Returns the module with safepoints, or an error if it is invalid. The caller must compile the
/// result unchanged, which validates it again.
pub fn add_safepoints(wasm: &[u8]) -> Result<Vec<u8>> {
    // An index that is out of range in the original could refer to an added item.
    let types = validate(wasm)?;
    let types = types.as_ref();
    let Outline { imported_functions, bodies } = Outline::parse(wasm)?;
    if bodies.is_empty() {
        return Ok(wasm.to_vec());
    }
    let layout = Layout::new(types, imported_functions);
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
                    }
                }
                Payload::ExportSection(exports) => {
                    for export in exports {
                        ensure!(
                            export?.name != BUDGET_EXPORT,
                            "the export `{BUDGET_EXPORT}` is reserved for the host"
                        );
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
            (SectionId::Export, self.exports()),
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
        let mut imports = AppendedItems::default();
        for (ty, name) in (self.layout.first_type..).zip(IMPORTS) {
            let bytes = imports.add();
            IMPORT_MODULE.encode(bytes);
            name.encode(bytes);
            EntityType::Function(ty).encode(bytes);
        }
        imports
    }

    fn exports(&self) -> AppendedItems {
        let mut exports = AppendedItems::default();
        let bytes = exports.add();
        BUDGET_EXPORT.encode(bytes);
        ExportKind::Global.encode(bytes);
        self.layout.budget.encode(bytes);
        exports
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
            let (val_type, initial) = match index {
                0 => (ValType::I32, ConstExpr::i32_const(BUDGET.cast_signed())),
                1..=INTEGER_SLOTS => (ValType::I64, ConstExpr::i64_const(0)),
                _ => (ValType::V128, ConstExpr::v128_const(0)),
            };
            let bytes = globals.add();
            GlobalType { val_type, mutable: true, shared: false }.encode(bytes);
            initial.encode(bytes);
        }
        globals
    }

    fn hints(&self) -> BranchHints {
        let mut hints = BranchHints::new();
        let first = self.layout.renumbering.index + self.layout.renumbering.count;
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
