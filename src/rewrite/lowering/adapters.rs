//! Generates the functions between 64-bit code and the host, whose interface has 32 bits.
//!
//! An adapter converts only arguments and results. The SDK converts the structures to which they
//! point, in `sdk/c/src/lp64`.

use std::collections::HashMap;
use std::sync::LazyLock;

use wasm_encoder::{ExportKind, Function, InstructionSink, ValType};
use wasmparser::ExternalKind;

use crate::editor::ModuleEditor;
use crate::exports::{FLUSH, FREE, GENERATED_PREFIX, LP64_PREFIX, MALLOC};
use crate::index::ModuleIndex;
use crate::signature::{Scalar, Signature};

/// The functions of a program's libc that the host calls. Their 64-bit values are all unsigned.
const HOST_CALLS: [&str; 3] = [MALLOC, FREE, FLUSH];

/// The host's imports, by the module and the name under which 64-bit code imports them.
static HOST_IMPORTS: LazyLock<HashMap<(&str, &str), HostImport>> = LazyLock::new(|| {
    let rows = include_str!("imports.tsv").lines().filter(|line| !line.starts_with('#'));
    rows.map(HostImport::parse).collect()
});

struct HostImport {
    module: &'static str,
    name: &'static str,
    signature: Signature,
    has_unsigned_result: bool,
}

impl HostImport {
    fn parse(row: &'static str) -> ((&'static str, &'static str), Self) {
        let fields: Vec<_> = row.split('\t').collect();
        let (declared, types, linked) = match fields[..] {
            [declared, types] => (declared, types, declared),
            [declared, types, linked] => (declared, types, linked),
            _ => unreachable!("a row of the built-in table has two or three fields"),
        };
        let split = |text: &'static str| text.split_once(':').expect("the field has two parts");
        let scalar = |letter| match letter {
            'i' | 'u' => Scalar::I32,
            'I' => Scalar::I64,
            'f' => Scalar::F32,
            'F' => Scalar::F64,
            _ => unreachable!("the built-in table has no other letter"),
        };
        let (params, result) = split(types);
        let signature = Signature {
            params: params.chars().map(scalar).collect(),
            result: result.chars().next().map(scalar),
        };
        let (module, name) = split(linked);
        (split(declared), Self { module, name, signature, has_unsigned_result: result == "u" })
    }

    /// Whether code that declares the import with this type differs from the host only in widths.
    fn accepts(&self, declared: &Signature) -> bool {
        let converts = |(declared, host): (&Scalar, &Scalar)| {
            declared == host || (*declared, *host) == (Scalar::I64, Scalar::I32)
        };
        let host = &self.signature;
        declared.params.len() == host.params.len()
            && declared.result.is_some() == host.result.is_some()
            && declared.params.iter().zip(&host.params).all(converts)
            && declared.result.iter().zip(&host.result).all(converts)
    }
}

/// An import as the host provides it.
pub struct LinkedImport {
    pub module: &'static str,
    pub name: String,
    pub type_index: u32,
}

#[derive(Default)]
pub struct Adapters {
    /// By the index of the imported function.
    pub imports: HashMap<u32, LinkedImport>,
    /// The adapter that takes the place of each imported function in calls and in the table.
    callees: HashMap<u32, u32>,
    /// The adapter that is exported under each name.
    pub exports: HashMap<&'static str, u32>,
    types: HashMap<(Vec<ValType>, Option<ValType>), u32>,
}

impl Adapters {
    pub fn add(module: &ModuleIndex<'_>, editor: &mut ModuleEditor<'_>) -> Self {
        let mut adapters = Self::default();
        adapters.add_for_imports(module, editor);
        // The host calls no function of a library, which imports its memory and its table.
        if !module.imports_table {
            adapters.add_for_exports(module, editor);
        }
        adapters
    }

    /// The function that the module's code calls in place of this one.
    pub fn callee(&self, function: u32) -> u32 {
        self.callees.get(&function).copied().unwrap_or(function)
    }

    /// An import that the host lacks, or that has an unusable type, is left for the node to report.
    fn add_for_imports(&mut self, module: &ModuleIndex<'_>, editor: &mut ModuleEditor<'_>) {
        for (function, import) in module.function_imports() {
            // MPI's profiling interface has each function under a second name.
            let prefix = if import.name.starts_with("PMPI") { "P" } else { "" };
            let host = HOST_IMPORTS.get(&(import.module, &import.name[prefix.len()..]));
            let Some((host, declared)) = host.zip(module.signature_of(function)) else { continue };
            if !host.accepts(declared) {
                continue;
            }
            let declared_type = module.functions[function as usize];
            let mut type_index = declared_type;
            if *declared != host.signature {
                type_index = self.type_index(&host.signature, editor);
                let name = format!("{GENERATED_PREFIX}{}", import.name);
                let body = import_adapter(declared, host, function);
                self.callees
                    .insert(function, editor.add_named_function(name, declared_type, &body));
            }
            let name = format!("{prefix}{}", host.name);
            self.imports.insert(function, LinkedImport { module: host.module, name, type_index });
        }
    }

    fn add_for_exports(&mut self, module: &ModuleIndex<'_>, editor: &mut ModuleEditor<'_>) {
        for name in HOST_CALLS {
            let Some(function) = module.export(name, ExternalKind::Func) else { continue };
            let Some(defined) = module.signature_of(function) else { continue };
            let narrow = |ty: &Scalar| if *ty == Scalar::I64 { Scalar::I32 } else { *ty };
            let signature = Signature {
                params: defined.params.iter().map(narrow).collect(),
                result: defined.result.as_ref().map(narrow),
            };
            let type_index = self.type_index(&signature, editor);
            let body = export_adapter(defined, function);
            let label = format!("{GENERATED_PREFIX}{name}");
            self.exports.insert(name, editor.add_named_function(label, type_index, &body));
            editor.add_export(&format!("{LP64_PREFIX}{name}"), ExportKind::Func, function);
        }
    }

    fn type_index(&mut self, signature: &Signature, editor: &mut ModuleEditor<'_>) -> u32 {
        let params: Vec<_> = signature.params.iter().map(|ty| ty.encoded()).collect();
        let entry = self.types.entry((params, signature.result.map(Scalar::encoded)));
        *entry.or_insert_with_key(|(params, result)| editor.add_type(params, result.as_slice()))
    }
}

fn import_adapter(declared: &Signature, host: &HostImport, import: u32) -> Function {
    let mut body = Function::new([]);
    let mut code = body.instructions();
    for (local, (declared, host)) in (0..).zip(declared.params.iter().zip(&host.signature.params)) {
        if declared == host {
            code.local_get(local);
        } else {
            write_narrowing(&mut code, local);
        }
    }
    code.call(import);
    if declared.result != host.signature.result {
        if host.has_unsigned_result {
            code.i64_extend_i32_u();
        } else {
            code.i64_extend_i32_s();
        }
    }
    code.end();
    body
}

/// Pushes a local as an `i32` if it is a signed or an unsigned 32-bit number. Any other value becomes
/// the largest unsigned one, which the host rejects both as an address and as a length.
fn write_narrowing(code: &mut InstructionSink<'_>, local: u32) {
    code.local_get(local).i32_wrap_i64().i32_const(-1);
    code.local_get(local).i64_const(1 << 31).i64_add().i64_const(3 << 31).i64_lt_u().select();
}

fn export_adapter(defined: &Signature, function: u32) -> Function {
    let mut body = Function::new([]);
    let mut code = body.instructions();
    for (local, ty) in (0..).zip(&defined.params) {
        code.local_get(local);
        if *ty == Scalar::I64 {
            code.i64_extend_i32_u();
        }
    }
    code.call(function);
    if defined.result == Some(Scalar::I64) {
        code.i32_wrap_i64();
    }
    code.end();
    body
}
