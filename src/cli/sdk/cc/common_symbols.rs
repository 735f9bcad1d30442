//! Implements `-fcommon`, with which several files may define a variable without an initializer.
//! WebAssembly has no common symbols, so zero-initialized variables are made weak. The linker then
//! keeps the definition that has an initializer, or else the first.

use wasmparser::{KnownCustom, Linking, Payload, Segment, SymbolFlags, SymbolInfo};

use super::objects::symbols::sections;

/// Makes the global, zero-initialized variables of an object weak.
pub fn weaken(object: &mut [u8]) -> wasmparser::Result<()> {
    let (mut variables, mut segments) = (Vec::new(), Vec::<Segment<'_>>::new());
    for payload in sections(object) {
        let Payload::CustomSection(section) = payload? else { continue };
        let KnownCustom::Linking(linking) = section.as_known() else { continue };
        for subsection in linking {
            match subsection? {
                Linking::SegmentInfo(table) => {
                    segments = table.into_iter().collect::<Result<_, _>>()?
                }
                Linking::SymbolTable(table) => {
                    for entry in table.into_iter_with_offsets() {
                        if let (offset, SymbolInfo::Data { flags, symbol: Some(symbol), .. }) =
                            entry?
                            && !flags.contains(SymbolFlags::BINDING_LOCAL)
                        {
                            variables.push((offset, symbol.index as usize));
                        }
                    }
                }
                _ => {}
            }
        }
    }
    variables
        .retain(|(_, index)| segments.get(*index).is_some_and(|it| it.name.starts_with(".bss")));
    for (offset, _) in variables {
        // An entry begins with its kind and its flags.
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
