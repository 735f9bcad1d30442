//! Parses a library's memory and table requirements, its dependencies and its data segments.
//!
//! `dlopen` does this on a guest worker, so it reads single sections instead of building an index.

use std::collections::HashSet;

use wasmparser::{
    BinaryReader, DataKind, Dylink0Subsection, KnownCustom, Operator, Payload, SymbolFlags,
};

use crate::index::payloads;

/// The maximum number of direct dependencies of a library.
const MAX_DEPENDENCIES: u32 = 256;
/// The base-2 logarithm of the largest alignment that a library may request.
const MAX_ALIGN_LOG2: u32 = 16;

/// Why a file cannot be loaded as a shared library. The messages are for `dlerror`.
#[derive(Debug, thiserror::Error)]
pub enum DylinkError {
    #[error("not a WebAssembly module; build the library with faasm-cc -shared")]
    NotWasm,
    #[error("not a shared library; build it with faasm-cc -shared")]
    NotShared,
    #[error("invalid module: {0}")]
    Invalid(#[from] wasmparser::BinaryReaderError),
    #[error("the library requires an alignment of more than {} bytes", 1 << MAX_ALIGN_LOG2)]
    Alignment,
    #[error("the library has more than {MAX_DEPENDENCIES} dependencies")]
    TooManyDependencies,
}

/// The contents of a library's `dylink.0` section, which must be its first.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct LibraryRequirements {
    /// The size of its data, in bytes.
    pub memory_size: u32,
    /// In bytes.
    pub memory_align: u32,
    /// The number of function table entries.
    pub table_size: u32,
    /// In table entries.
    pub table_align: u32,
    /// The names of the libraries that it depends on.
    pub dependencies: Vec<String>,
    /// Imports that may remain undefined.
    pub weak_imports: HashSet<String>,
}

/// An offset from the library's memory base, and the bytes to place there.
pub type DataSegment<'a> = (u32, &'a [u8]);

impl LibraryRequirements {
    pub fn parse(wasm: &[u8]) -> Result<Self, DylinkError> {
        let mut parts = payloads(wasm);
        match parts.next() {
            Some(Ok(Payload::Version { .. })) => {}
            _ => return Err(DylinkError::NotWasm),
        }
        let Some(Ok(Payload::CustomSection(first))) = parts.next() else {
            return Err(DylinkError::NotShared);
        };
        let requirements = match first.as_known() {
            KnownCustom::Dylink0(parts) => {
                let mut requirements = Self::default();
                for subsection in parts {
                    requirements.add(subsection?);
                }
                requirements
            }
            _ if first.name() == "dylink" => {
                Self::parse_legacy(BinaryReader::new(first.data(), 0))?
            }
            _ => return Err(DylinkError::NotShared),
        };
        requirements.validate()
    }

    fn add(&mut self, subsection: Dylink0Subsection<'_>) {
        match subsection {
            Dylink0Subsection::MemInfo(info) => {
                (self.memory_size, self.memory_align) = (info.memory_size, info.memory_alignment);
                (self.table_size, self.table_align) = (info.table_size, info.table_alignment);
            }
            Dylink0Subsection::Needed(names) => {
                self.dependencies = names.into_iter().map(str::to_owned).collect();
            }
            Dylink0Subsection::ImportInfo(imports) => {
                let weak = imports.iter().filter(|it| it.flags.contains(SymbolFlags::BINDING_WEAK));
                self.weak_imports = weak.map(|it| it.field.to_owned()).collect();
            }
            _ => {}
        }
    }

    /// Parses the `dylink` section that compilers before LLVM 13 emit.
    fn parse_legacy(mut section: BinaryReader<'_>) -> wasmparser::Result<Self> {
        let mut requirements = Self {
            memory_size: section.read_var_u32()?,
            memory_align: section.read_var_u32()?,
            table_size: section.read_var_u32()?,
            table_align: section.read_var_u32()?,
            ..Self::default()
        };
        for _ in 0..section.read_var_u32()?.min(MAX_DEPENDENCIES + 1) {
            requirements.dependencies.push(section.read_string()?.to_owned());
        }
        Ok(requirements)
    }

    /// Checks the limits, and converts the alignments from base-2 logarithms.
    fn validate(mut self) -> Result<Self, DylinkError> {
        if self.memory_align > MAX_ALIGN_LOG2 || self.table_align > MAX_ALIGN_LOG2 {
            return Err(DylinkError::Alignment);
        }
        if self.dependencies.len() > MAX_DEPENDENCIES as usize {
            return Err(DylinkError::TooManyDependencies);
        }
        (self.memory_align, self.table_align) = (1 << self.memory_align, 1 << self.table_align);
        Ok(self)
    }
}

/// Returns a library's initial data, or `None` if the segments are not laid out as the linker emits
/// them.
pub fn data_segments(wasm: &[u8]) -> Option<Vec<DataSegment<'_>>> {
    let mut found = Vec::new();
    for payload in payloads(wasm) {
        let Payload::DataSection(segments) = payload.ok()? else { continue };
        for segment in segments {
            let segment = segment.ok()?;
            let DataKind::Active { offset_expr, .. } = segment.kind else { return None };
            let mut offset = 0;
            for operator in offset_expr.get_operators_reader() {
                match operator.ok()? {
                    // The global is `__memory_base`.
                    Operator::GlobalGet { .. } | Operator::I32Add | Operator::End => {}
                    Operator::I32Const { value } => offset = value.cast_unsigned(),
                    _ => return None,
                }
            }
            found.push((offset, segment.data));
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
    fn both_dylink_formats_are_parsed() {
        let older = module("dylink", b"\x28\x04\x02\x00\x01\x07liby.so", "(module)");
        let newer = b"\x01\x04\x28\x04\x02\x00\x02\x09\x01\x07liby.so\x04\x08\x01\x03env\x01f\x01";
        let newer = module("dylink.0", newer, "(module)");
        let older = LibraryRequirements::parse(&older).unwrap();
        let newer = LibraryRequirements::parse(&newer).unwrap();
        assert_eq!((older.memory_size, older.memory_align, older.table_size), (40, 16, 2));
        assert_eq!(older.dependencies, ["liby.so"]);
        assert!(newer.weak_imports.contains("f"));
        assert_eq!(LibraryRequirements { weak_imports: HashSet::new(), ..newer }, older);
    }

    #[test]
    fn invalid_libraries_are_rejected_with_a_reason() {
        let error_of = |wasm: &[u8]| LibraryRequirements::parse(wasm).unwrap_err().to_string();
        assert!(error_of(b"\x7fELF").contains("not a WebAssembly module"));
        assert!(error_of(b"").contains("not a WebAssembly module"));
        assert!(error_of(&wat::parse_str("(module)").unwrap()).contains("not a shared library"));
        assert!(error_of(&module("name", b"", "(module)")).contains("not a shared library"));
        assert!(
            error_of(&module("dylink", b"\x28\x40\x02\x00\x00", "(module)")).contains("alignment")
        );
        assert!(
            error_of(&module("dylink", b"\x28\x04\x02\x00\x01\x7fx", "(module)"))
                .contains("invalid")
        );
    }

    #[test]
    fn data_segments_have_their_offsets() {
        let text = r#"(module (import "env" "memory" (memory 1))
            (import "env" "__memory_base" (global $at i32))
            (data (global.get $at) "first")
            (data (offset (i32.add (global.get $at) (i32.const 32))) "second"))"#;
        let wasm = wat::parse_str(text).unwrap();
        assert_eq!(data_segments(&wasm).unwrap(), [(0, &b"first"[..]), (32, &b"second"[..])]);
        assert!(data_segments(b"nothing").is_none());
    }
}
