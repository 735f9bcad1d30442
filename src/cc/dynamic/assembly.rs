//! Writes a program's description, symbol table, stubs and copies as WebAssembly assembly. Pure.

use std::collections::BTreeMap;
use std::fmt::{self, Display, Formatter};

use wasmparser::{FuncType, ValType};

use super::library::LibraryExport;

/// Finds the target of a stub that has none yet.
pub const FIND_FUNCTION: &str = "faasm_linked_find";
/// The layout of `struct ProgramSymbol`, in bytes.
const ENTRY_SIZE: usize = 20;
const ADDRESS_OFFSET: usize = 8;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ProgramSymbolKind {
    Exported,
    /// Not exported, because the program was linked without `-rdynamic`.
    Private,
    Hidden,
    /// Defined by a library. The program gets a stub for a function, and a copy of a variable.
    Imported(LibraryExport),
}

pub struct ProgramSymbol {
    pub kind: ProgramSymbolKind,
    /// The name under which a system library's definition of the symbol is linked.
    pub system_name: Option<String>,
}

pub struct GlueAssembly<'a> {
    pub description: &'a [u8],
    pub symbols: &'a BTreeMap<String, ProgramSymbol>,
}

impl Display for GlueAssembly<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        writeln!(f, ".functype {FIND_FUNCTION} (i32) -> (i32)")?;
        writeln!(f, ".tabletype __indirect_function_table, funcref")?;
        let description = format!(".asciz \"{}\"", escape(self.description));
        write_variable(f, "faasm_program_description", &description, self.description.len() + 1)?;
        let count = self.symbols.len();
        write_variable(f, "faasm_program_symbol_count", &format!(".int32 {count}"), 4)?;
        self.write_table(f)?;
        for (index, (name, symbol)) in self.symbols.iter().enumerate() {
            match &symbol.kind {
                ProgramSymbolKind::Imported(LibraryExport::Function(ty)) => {
                    write_stub(f, name, ty, index * ENTRY_SIZE)?;
                }
                ProgramSymbolKind::Imported(LibraryExport::Data { size, alignment_log2 }) => {
                    writeln!(f, ".section .bss.copy{index},\"\",@\n.p2align {alignment_log2}")?;
                    writeln!(f, ".weak {name}\n.Lcopy{index}:\n{name}:\n.skip {}", (*size).max(1))?;
                    writeln!(f, ".size {name}, {size}\n.size .Lcopy{index}, {size}")?;
                }
                _ => {}
            }
        }
        Ok(())
    }
}

impl GlueAssembly<'_> {
    fn write_table(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let (mut names, mut entries) = (Vec::<u8>::new(), Vec::new());
        let mut intern = |name: &str| {
            let address = format!("faasm_program_names+{}", names.len());
            names.extend(name.bytes().chain([0]));
            address
        };
        for (index, (name, symbol)) in self.symbols.iter().enumerate() {
            let (kind, copy_size) = match symbol.kind {
                ProgramSymbolKind::Exported => (b'e', None),
                ProgramSymbolKind::Private => (b'p', None),
                ProgramSymbolKind::Hidden => (b'h', None),
                ProgramSymbolKind::Imported(LibraryExport::Function(_)) => (b'f', None),
                ProgramSymbolKind::Imported(LibraryExport::Data { size, .. }) => (b'c', Some(size)),
            };
            let fields = [
                intern(name),
                kind.to_string(),
                copy_size.map_or_else(|| "0".to_owned(), |_| format!(".Lcopy{index}")),
                copy_size.unwrap_or(0).to_string(),
                symbol.system_name.as_deref().map_or_else(|| "0".to_owned(), &mut intern),
            ];
            entries.extend(fields.map(|field| format!(".int32 {field}")));
        }
        // The padding keeps an empty table from being an empty section.
        entries.push(".int32 0".to_owned());
        let size = self.symbols.len() * ENTRY_SIZE + 4;
        write_variable(f, "faasm_program_symbols", &entries.join("\n"), size)?;
        let text = format!(".asciz \"{}\"", escape(&names));
        write_variable(f, "faasm_program_names", &text, names.len() + 1)
    }
}

fn write_variable(f: &mut Formatter<'_>, name: &str, contents: &str, size: usize) -> fmt::Result {
    writeln!(f, ".section .data.{name},\"\",@\n.globl {name}\n.p2align 2")?;
    writeln!(f, "{name}:\n{contents}\n.size {name}, {size}")
}

/// Writes a function that calls the target in the table entry at `offset`. It is weak, because
/// objects whose symbols are unknown may define the name too.
fn write_stub(f: &mut Formatter<'_>, name: &str, ty: &FuncType, offset: usize) -> fmt::Result {
    let list = |types: &[ValType]| types.iter().map(ToString::to_string).collect::<Vec<_>>();
    let signature =
        format!("({}) -> ({})", list(ty.params()).join(", "), list(ty.results()).join(", "));
    let target = ty.params().len();
    writeln!(f, ".section .text.{name},\"\",@\n.weak {name}\n.type {name},@function\n{name}:")?;
    writeln!(f, ".functype {name} {signature}\n.local i32")?;
    writeln!(f, "i32.const 0\ni32.load faasm_program_symbols+{}", offset + ADDRESS_OFFSET)?;
    writeln!(f, "local.tee {target}\ni32.eqz\nif\ni32.const faasm_program_symbols+{offset}")?;
    writeln!(f, "call {FIND_FUNCTION}\nlocal.set {target}\nend_if")?;
    for local in 0..=target {
        writeln!(f, "local.get {local}")?;
    }
    writeln!(f, "call_indirect {signature}\nend_function")
}

fn escape(bytes: &[u8]) -> String {
    let mut text = String::new();
    for &byte in bytes {
        if byte.is_ascii_alphanumeric() || byte == b'_' {
            text.push(char::from(byte));
        } else {
            text.push('\\');
            text.extend([6, 3, 0].map(|shift| char::from(b'0' + ((byte >> shift) & 7))));
        }
    }
    text
}
