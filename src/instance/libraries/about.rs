//! Parses a library's memory and table requirements, its dependencies and its data segments.

use std::collections::HashSet;

use wasmparser::{
    BinaryReader, DataKind, Dylink0Subsection, KnownCustom, Operator, Parser, Payload, SymbolFlags,
};

/// The maximum number of direct dependencies of a library.
const MAX_NEEDED: u32 = 256;
/// The base-2 logarithm of the largest alignment that a library may request.
const MAX_ALIGN: u32 = 16;

/// The contents of a library's `dylink.0` section, which must be its first.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct LibraryNeeds {
    /// The size of its data, in bytes.
    pub memory: u32,
    /// In bytes.
    pub align: u32,
    /// The number of function table entries.
    pub functions: u32,
    /// In table entries.
    pub functions_align: u32,
    /// The names of the libraries that it depends on.
    pub libraries: Vec<String>,
    /// Imports that may remain undefined.
    pub weak: HashSet<String>,
}

/// An offset from the library's memory base, and the bytes to place there.
pub type DataPart<'a> = (u32, &'a [u8]);

impl LibraryNeeds {
    /// Fails with a message for `dlerror` if `wasm` is not a shared library.
    pub fn of(wasm: &[u8]) -> Result<Self, String> {
        let mut parts = Parser::new(0).parse_all(wasm);
        let invalid = |error: wasmparser::BinaryReaderError| format!("invalid module: {error}");
        let no_module = "not a WebAssembly module; build the library with faasm-cc -shared";
        let not_shared = "not a shared library; build it with faasm-cc -shared";
        match parts.next() {
            Some(Ok(Payload::Version { .. })) => {}
            _ => return Err(no_module.into()),
        }
        let Some(Ok(Payload::CustomSection(first))) = parts.next() else {
            return Err(not_shared.into());
        };
        let needs = match first.as_known() {
            KnownCustom::Dylink0(parts) => {
                let mut needs = Self::default();
                for part in parts {
                    needs.add(part.map_err(invalid)?);
                }
                needs
            }
            _ if first.name() == "dylink" => {
                Self::older(BinaryReader::new(first.data(), 0)).map_err(invalid)?
            }
            _ => return Err(not_shared.into()),
        };
        needs.checked()
    }

    fn add(&mut self, part: Dylink0Subsection<'_>) {
        match part {
            Dylink0Subsection::MemInfo(info) => {
                (self.memory, self.align) = (info.memory_size, info.memory_alignment);
                (self.functions, self.functions_align) = (info.table_size, info.table_alignment);
            }
            Dylink0Subsection::Needed(names) => {
                self.libraries = names.into_iter().map(str::to_owned).collect();
            }
            Dylink0Subsection::ImportInfo(imports) => {
                let weak = imports.iter().filter(|it| it.flags.contains(SymbolFlags::BINDING_WEAK));
                self.weak = weak.map(|it| it.field.to_owned()).collect();
            }
            _ => {}
        }
    }

    /// Parses the `dylink` section that compilers before LLVM 13 emit.
    fn older(mut section: BinaryReader<'_>) -> wasmparser::Result<Self> {
        let mut needs = Self {
            memory: section.read_var_u32()?,
            align: section.read_var_u32()?,
            functions: section.read_var_u32()?,
            functions_align: section.read_var_u32()?,
            ..Self::default()
        };
        for _ in 0..section.read_var_u32()?.min(MAX_NEEDED + 1) {
            needs.libraries.push(section.read_string()?.to_owned());
        }
        Ok(needs)
    }

    /// Checks the limits, and converts the alignments from base-2 logarithms.
    fn checked(mut self) -> Result<Self, String> {
        if self.align > MAX_ALIGN || self.functions_align > MAX_ALIGN {
            return Err(format!(
                "the library requires an alignment of more than {} bytes",
                1 << MAX_ALIGN
            ));
        }
        if self.libraries.len() > MAX_NEEDED as usize {
            return Err(format!("the library has more than {MAX_NEEDED} dependencies"));
        }
        (self.align, self.functions_align) = (1 << self.align, 1 << self.functions_align);
        Ok(self)
    }
}

/// Returns a library's initial data, or `None` if the segments are not laid out as the linker emits
/// them.
pub fn data_of(wasm: &[u8]) -> Option<Vec<DataPart<'_>>> {
    let mut found = Vec::new();
    for payload in Parser::new(0).parse_all(wasm) {
        let Payload::DataSection(parts) = payload.ok()? else { continue };
        for part in parts {
            let part = part.ok()?;
            let DataKind::Active { offset_expr, .. } = part.kind else { return None };
            let mut at = 0;
            for step in offset_expr.get_operators_reader() {
                match step.ok()? {
                    // The global is `__memory_base`.
                    Operator::GlobalGet { .. } | Operator::I32Add | Operator::End => {}
                    Operator::I32Const { value } => at = value.cast_unsigned(),
                    _ => return None,
                }
            }
            found.push((at, part.data));
        }
    }
    Some(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the module `rest`, with a custom section inserted as its first.
    fn module(name: &str, data: &[u8], rest: &str) -> Vec<u8> {
        let rest = wat::parse_str(rest).unwrap();
        let mut wasm = rest[..8].to_vec();
        let section = [&[u8::try_from(name.len()).unwrap()], name.as_bytes(), data].concat();
        wasm.extend([0, u8::try_from(section.len()).unwrap()]);
        wasm.extend(section);
        wasm.extend(&rest[8..]);
        wasm
    }

    #[test]
    fn both_ways_to_say_what_is_needed_are_read() {
        let older = module("dylink", b"\x28\x04\x02\x00\x01\x07liby.so", "(module)");
        let newer = b"\x01\x04\x28\x04\x02\x00\x02\x09\x01\x07liby.so\x04\x08\x01\x03env\x01f\x01";
        let newer = module("dylink.0", newer, "(module)");
        let older = LibraryNeeds::of(&older).unwrap();
        let newer = LibraryNeeds::of(&newer).unwrap();
        assert_eq!((older.memory, older.align, older.functions), (40, 16, 2));
        assert_eq!(older.libraries, ["liby.so"]);
        assert!(newer.weak.contains("f"));
        assert_eq!(LibraryNeeds { weak: HashSet::new(), ..newer }, older);
    }

    #[test]
    fn what_is_no_library_is_an_error_that_says_so() {
        let says = |wasm: &[u8]| LibraryNeeds::of(wasm).unwrap_err();
        assert!(says(b"\x7fELF").contains("not a WebAssembly module"));
        assert!(says(b"").contains("not a WebAssembly module"));
        assert!(says(&wat::parse_str("(module)").unwrap()).contains("not a shared library"));
        assert!(says(&module("name", b"", "(module)")).contains("not a shared library"));
        assert!(says(&module("dylink", b"\x28\x40\x02\x00\x00", "(module)")).contains("alignment"));
        assert!(
            says(&module("dylink", b"\x28\x04\x02\x00\x01\x7fx", "(module)")).contains("invalid")
        );
    }

    #[test]
    fn data_is_found_where_the_library_has_it() {
        let text = r#"(module (import "env" "memory" (memory 1))
            (import "env" "__memory_base" (global $at i32))
            (data (global.get $at) "first")
            (data (offset (i32.add (global.get $at) (i32.const 32))) "second"))"#;
        let wasm = wat::parse_str(text).unwrap();
        assert_eq!(data_of(&wasm).unwrap(), [(0, &b"first"[..]), (32, &b"second"[..])]);
        assert!(data_of(b"nothing").is_none());
    }
}
