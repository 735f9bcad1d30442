//! Checks an uploaded module as far as is possible without compiling it. The command line does so
//! before it sends the module, and the gateway before it compiles it.

use wasmparser::{ExternalKind, Parser, Payload, TypeRef};

/// Maximum size of a module, in bytes. Compilation needs many times as much memory.
pub const MAX_MODULE: usize = 128 << 20;
/// A call begins at one of these exports, and a message to an actor at the last.
const ENTRY_POINTS: [&str; 4] = ["_start", "main", "__main_void", "_faasm_turn"];

/// Why a file cannot be used as a function, and the remedy. Each message is a predicate, to which
/// the caller prefixes the subject, such as the file's name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidModule {
    #[error("is empty; upload a WebAssembly module, such as one built by `faasm build`")]
    Empty,
    /// Over [`MAX_MODULE`].
    #[error(
        "is larger than {}MiB, the limit for a module; strip its debug information, and upload \
         data separately with `faasm files put`",
        MAX_MODULE >> 20
    )]
    TooLarge,
    /// ELF, Mach-O or PE.
    #[error(
        "is a native program ({0}), not a WebAssembly module; compile its sources with `faasm \
         cc` or `faasm mpicc`, or for the target wasm32-wasip1"
    )]
    Native(&'static str),
    /// gzip, zip, xz or zstd.
    #[error("is compressed ({0}); decompress the WebAssembly module first")]
    Compressed(&'static str),
    #[error("is in the WebAssembly text format; convert it with wat2wasm or wasm-tools parse")]
    Text,
    /// Anything else.
    #[error(
        "is not a WebAssembly module (it does not begin with \\0asm); use `faasm build` to \
         compile source files"
    )]
    NotWasm,
    #[error(
        "is a WebAssembly component, but a function must be a core module for WASI preview 1; \
         compile it for wasm32-wasip1 instead of wasm32-wasip2"
    )]
    Component,
    /// Compiled with `-c`.
    #[error("is an object file; link it by running `faasm cc` without -c")]
    Object,
    /// Linked with `-shared`.
    #[error(
        "is a shared library; upload it with `faasm files put` for functions to load, or link \
         it without -shared"
    )]
    Library,
    /// A reactor, or a module for browsers.
    #[error(
        "exports neither `_start` nor `main`, so it has no entry point; build it for \
         wasm32-wasip1 as a program with a main function, not as a library, a reactor or a \
         browser module"
    )]
    NoEntry,
    /// Its sections cannot be read.
    #[error("is a damaged or incomplete WebAssembly module ({0}); rebuild it or copy it again")]
    Damaged(String),
}

/// Checks from its first bytes that a file is a core module.
pub fn check_format(bytes: &[u8]) -> Result<(), InvalidModule> {
    Err(match bytes {
        [] => InvalidModule::Empty,
        // Two bytes of version, then two of the layer.
        [0, b'a', b's', b'm', _, _, 1, 0, ..] => InvalidModule::Component,
        [0, b'a', b's', b'm', ..] => return Ok(()),
        [0x7f, b'E', b'L', b'F', ..] => InvalidModule::Native("ELF"),
        [0xce | 0xcf, 0xfa, 0xed, 0xfe, ..] => InvalidModule::Native("Mach-O"),
        [b'M', b'Z', ..] => InvalidModule::Native("Windows"),
        [0x1f, 0x8b, ..] => InvalidModule::Compressed("gzip"),
        [b'P', b'K', 3, 4, ..] => InvalidModule::Compressed("zip"),
        [0xfd, b'7', b'z', b'X', b'Z', ..] => InvalidModule::Compressed("xz"),
        [0x28, 0xb5, 0x2f, 0xfd, ..] => InvalidModule::Compressed("zstd"),
        _ if bytes.starts_with(b"(module") || bytes.starts_with(b";;") => InvalidModule::Text,
        _ => InvalidModule::NotWasm,
    })
}

/// The names of the functions that a module exports.
pub fn exported_functions(bytes: &[u8]) -> Result<Vec<&str>, InvalidModule> {
    for payload in Parser::new(0).parse_all(bytes) {
        if let Payload::ExportSection(exports) = payload.map_err(damaged)? {
            let exports: Vec<_> = exports.into_iter().collect::<Result<_, _>>().map_err(damaged)?;
            let functions = exports.into_iter().filter(|export| export.kind == ExternalKind::Func);
            return Ok(functions.map(|export| export.name).collect());
        }
    }
    Ok(Vec::new())
}

/// The module and the name of each function that a module imports.
pub fn imported_functions(bytes: &[u8]) -> Result<Vec<(&str, &str)>, InvalidModule> {
    for payload in Parser::new(0).parse_all(bytes) {
        if let Payload::ImportSection(imports) = payload.map_err(damaged)? {
            let imports: Vec<_> =
                imports.into_imports().collect::<Result<_, _>>().map_err(damaged)?;
            let functions = imports.into_iter().filter(|it| matches!(it.ty, TypeRef::Func(_)));
            return Ok(functions.map(|import| (import.module, import.name)).collect());
        }
    }
    Ok(Vec::new())
}

fn damaged(error: wasmparser::BinaryReaderError) -> InvalidModule {
    InvalidModule::Damaged(error.to_string())
}

/// Checks that a file is a module with an entry point. The cost is linear in the number of sections
/// and functions.
pub fn check_program(bytes: &[u8]) -> Result<(), InvalidModule> {
    check_format(bytes)?;
    let mut has_entry = false;
    let mut no_entry_error = InvalidModule::NoEntry;
    for payload in Parser::new(0).parse_all(bytes) {
        match payload.map_err(damaged)? {
            Payload::ExportSection(exports) => {
                for export in exports {
                    let export = export.map_err(damaged)?;
                    has_entry |=
                        export.kind == ExternalKind::Func && ENTRY_POINTS.contains(&export.name);
                }
            }
            Payload::CustomSection(section) => match section.name() {
                "dylink.0" => return Err(InvalidModule::Library),
                "linking" => no_entry_error = InvalidModule::Object,
                _ => {}
            },
            _ => {}
        }
    }
    if has_entry { Ok(()) } else { Err(no_entry_error) }
}
