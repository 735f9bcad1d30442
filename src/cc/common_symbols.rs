//! Implements `-fcommon`, with which several files may define a variable without an initializer.
//! WebAssembly has no common symbols, so zero-initialized variables are made weak. The linker then
//! keeps the definition that has an initializer, or else the first.
//!
//! A common symbol also makes the linker search archives for an initializer, which a weak or an
//! initialized variable does not. A custom section therefore lists the true common symbols.

use std::path::Path;

use wasm_encoder::{CustomSection, Section};
use wasmparser::{Parser, SymbolFlags, SymbolInfo};

use super::error::CcResult;
use super::objects::symbols::{COMMON_SECTION, ObjectSymbols};
use super::objects::tables::ObjectTables;
use super::objects::{self, bitcode};
use super::process::{Invocation, read_file, write_file};

/// Lists the common symbols of a C source in its object. Only clang's IR tells `int a;` from
/// `int a = 0;`.
pub fn record_tentative_definitions(clang: Invocation, object: &mut Vec<u8>) -> CcResult<()> {
    let clang = clang.args(["-fcommon", "-w", "-Xclang", "-disable-llvm-passes"]);
    let output = clang.args(["-emit-llvm", "-c", "-o", "-"]).capture()?;
    output.report()?;
    let symbols = bitcode::global_symbols(&output.stdout).ok_or("it has no symbol table");
    let symbols = symbols.map_err(objects::invalid("the output of clang -emit-llvm"))?;
    record(symbols.into_iter().filter(|it| it.is_common).map(|it| it.name), object);
    Ok(())
}

/// Lists the common blocks of a Fortran object in it. They are its weak variables.
pub fn record_common_blocks(path: &Path) -> CcResult<()> {
    // The output may be `/dev/null` or assembly.
    let mut object = if path.is_file() { read_file(path)? } else { Vec::new() };
    if !Parser::is_core_wasm(&object) {
        return Ok(());
    }
    let symbols = ObjectSymbols::read(&object).map_err(objects::invalid(path.display()))?;
    let blocks =
        symbols.definitions.into_iter().filter(|it| it.data_size.is_some() && it.is_weak());
    // The compiler's own constants and type descriptors are weak too.
    record(blocks.map(|it| it.name).filter(|name| !name.starts_with("_Q")), &mut object);
    write_file(path, object)
}

fn record(names: impl Iterator<Item = String>, object: &mut Vec<u8>) {
    let data: String = names.map(|name| name + "\n").collect();
    if !data.is_empty() {
        CustomSection { name: COMMON_SECTION.into(), data: data.as_bytes().into() }
            .append_to(object);
    }
}

/// Makes the global, zero-initialized variables of an object weak.
pub fn weaken(object: &mut [u8]) -> wasmparser::Result<()> {
    let (tables, mut offsets) = (ObjectTables::parse(object)?, Vec::new());
    for &(offset, symbol) in &tables.symbols {
        if let SymbolInfo::Data { flags, symbol: Some(symbol), .. } = symbol
            && !flags.contains(SymbolFlags::BINDING_LOCAL)
            && tables.bss_segment(symbol.index).is_some()
        {
            offsets.push(offset);
        }
    }
    for offset in offsets {
        object[offset + 1] |= SymbolFlags::BINDING_WEAK.bits() as u8;
    }
    Ok(())
}

/// Returns C source that defines symbols with these names, sizes and alignments. It is linked
/// first, so that a symbol has the largest size that any file gives it.
pub fn largest_definitions(symbols: &[(&str, u32, u32)]) -> String {
    let define = |(index, (name, size, alignment))| {
        format!(
            "__attribute__((weak, aligned({alignment}))) char common_{index}[{size}] \
             __asm__(\"{name}\");\n"
        )
    };
    symbols.iter().copied().enumerate().map(define).collect()
}
