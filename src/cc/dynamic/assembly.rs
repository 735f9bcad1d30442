//! Writes a program's description, symbol table, stubs and copies as WebAssembly assembly. Pure.

use std::collections::BTreeMap;
use std::fmt::{self, Display, Formatter};

use wasmparser::{FuncType, ValType};

use super::library::LibraryExport;
use crate::abi::Abi;

/// Finds the target of a stub that has none yet.
pub const FIND_FUNCTION: &str = "faasm_linked_find";
/// The layout of `struct ProgramSymbol`, in words of the size of a pointer.
const ENTRY_WORDS: usize = 5;
const ADDRESS_WORD: usize = 2;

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
    pub abi: Abi,
}

impl Display for GlueAssembly<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let pointer = self.abi.size_type();
        writeln!(f, ".functype {FIND_FUNCTION} ({pointer}) -> ({pointer})")?;
        writeln!(f, ".tabletype __indirect_function_table, funcref")?;
        let description = format!(".asciz \"{}\"", escape(self.description));
        write_variable(f, "faasm_program_description", &description, self.description.len() + 1)?;
        let count = self.word(&self.symbols.len().to_string());
        write_variable(f, "faasm_program_symbol_count", &count, self.word_bytes())?;
        self.write_table(f)?;
        for (index, (name, symbol)) in self.symbols.iter().enumerate() {
            match &symbol.kind {
                ProgramSymbolKind::Imported(LibraryExport::Function(ty)) => {
                    self.write_stub(f, name, ty, index)?;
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
    fn word_bytes(&self) -> usize {
        self.abi.pointer_bytes() as usize
    }

    fn word(&self, value: &str) -> String {
        format!(".int{} {value}", 8 * self.word_bytes())
    }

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
            entries.extend(fields.map(|field| self.word(&field)));
        }
        // The padding keeps an empty table from being an empty section.
        entries.push(self.word("0"));
        let size = entries.len() * self.word_bytes();
        write_variable(f, "faasm_program_symbols", &entries.join("\n"), size)?;
        let text = format!(".asciz \"{}\"", escape(&names));
        write_variable(f, "faasm_program_names", &text, names.len() + 1)
    }

    /// Writes a function that calls the target in the table entry with this index. It is weak,
    /// because objects whose symbols are unknown may define the name too.
    fn write_stub(
        &self,
        f: &mut Formatter<'_>,
        name: &str,
        ty: &FuncType,
        index: usize,
    ) -> fmt::Result {
        let list = |types: &[ValType]| types.iter().map(ToString::to_string).collect::<Vec<_>>();
        let signature =
            format!("({}) -> ({})", list(ty.params()).join(", "), list(ty.results()).join(", "));
        let pointer = self.abi.size_type();
        let target = ty.params().len();
        let entry = index * ENTRY_WORDS * self.word_bytes();
        let address = entry + ADDRESS_WORD * self.word_bytes();
        writeln!(f, ".section .text.{name},\"\",@\n.weak {name}\n.type {name},@function\n{name}:")?;
        writeln!(f, ".functype {name} {signature}\n.local {pointer}")?;
        writeln!(f, "{pointer}.const 0\n{pointer}.load faasm_program_symbols+{address}")?;
        writeln!(f, "local.tee {target}\n{pointer}.eqz\nif")?;
        writeln!(f, "{pointer}.const faasm_program_symbols+{entry}")?;
        writeln!(f, "call {FIND_FUNCTION}\nlocal.set {target}\nend_if")?;
        for local in 0..=target {
            writeln!(f, "local.get {local}")?;
        }
        writeln!(f, "call_indirect {signature}\nend_function")
    }
}

fn write_variable(f: &mut Formatter<'_>, name: &str, contents: &str, size: usize) -> fmt::Result {
    writeln!(f, ".section .data.{name},\"\",@\n.globl {name}\n.p2align 3")?;
    writeln!(f, "{name}:\n{contents}\n.size {name}, {size}")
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
