//! What an upload must be, as far as that shows without compiling it. The command line asks before
//! it sends, and the gateway before it compiles.

use wasmparser::{ExternalKind, Parser, Payload};

/// Largest module, in bytes; compiling takes many times its size in memory.
pub const MAX_MODULE: usize = 128 << 20;
/// A call begins at one of these exports.
const ENTRIES: [&str; 3] = ["_start", "main", "__main_void"];

/// Why bytes cannot be a function, and what to do.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum UnfitModule {
    /// No bytes.
    #[error("is empty: send a WebAssembly module, as `faasm build` makes it")]
    Empty,
    /// Over [`MAX_MODULE`].
    #[error(
        "is larger than {}MiB, the limit for a module: leave out debug information, and send \
         data with `faasm files put`",
        MAX_MODULE >> 20
    )]
    TooLarge,
    /// ELF, Mach-O or PE.
    #[error(
        "is a native program ({0}), not a WebAssembly module: compile its sources with `faasm \
         cc` or `faasm mpicc`, or for the target wasm32-wasip1"
    )]
    Native(&'static str),
    /// gzip, zip, xz or zstd.
    #[error("is compressed ({0}): unpack the WebAssembly module first")]
    Compressed(&'static str),
    /// The text format.
    #[error("is WebAssembly as text: convert it with wat2wasm or wasm-tools parse")]
    Text,
    /// Anything else.
    #[error(
        "is not a WebAssembly module, which begins with \\0asm: `faasm build` compiles sources"
    )]
    Foreign,
    /// Of the component model.
    #[error(
        "is a WebAssembly component, and functions are core modules for WASI preview 1: compile \
         it for wasm32-wasip1 instead of wasm32-wasip2"
    )]
    Component,
    /// Compiled with `-c`.
    #[error("is an object file: link it, with `faasm cc` and without -c")]
    Object,
    /// Linked with `-shared`.
    #[error(
        "is a shared library: send it with `faasm files put` for functions to load, or link it \
         without -shared"
    )]
    Library,
    /// A reactor, or a module for browsers.
    #[error(
        "exports neither `_start` nor `main`, so a call cannot begin: build it as a program with \
         a main function for wasm32-wasip1, not as a library, a reactor or for browsers"
    )]
    NoEntry,
    /// Its sections cannot be read.
    #[error("is a damaged or incomplete WebAssembly module ({0}): build or copy it again")]
    Damaged(String),
}

/// Tells a core module from other files by its first bytes.
pub fn check_format(bytes: &[u8]) -> Result<(), UnfitModule> {
    Err(match bytes {
        [] => UnfitModule::Empty,
        // Two bytes of version, then two of the layer.
        [0, b'a', b's', b'm', _, _, 1, 0, ..] => UnfitModule::Component,
        [0, b'a', b's', b'm', ..] => return Ok(()),
        [0x7f, b'E', b'L', b'F', ..] => UnfitModule::Native("ELF"),
        [0xce | 0xcf, 0xfa, 0xed, 0xfe, ..] => UnfitModule::Native("Mach-O"),
        [b'M', b'Z', ..] => UnfitModule::Native("Windows"),
        [0x1f, 0x8b, ..] => UnfitModule::Compressed("gzip"),
        [b'P', b'K', 3, 4, ..] => UnfitModule::Compressed("zip"),
        [0xfd, b'7', b'z', b'X', b'Z', ..] => UnfitModule::Compressed("xz"),
        [0x28, 0xb5, 0x2f, 0xfd, ..] => UnfitModule::Compressed("zstd"),
        _ if bytes.starts_with(b"(module") || bytes.starts_with(b";;") => UnfitModule::Text,
        _ => UnfitModule::Foreign,
    })
}

/// Checks that bytes are a module in which a call can begin. Takes time by the number of sections
/// and functions.
pub fn check_program(bytes: &[u8]) -> Result<(), UnfitModule> {
    check_format(bytes)?;
    let damaged = |error: wasmparser::BinaryReaderError| UnfitModule::Damaged(error.to_string());
    let mut has_entry = false;
    let mut otherwise = UnfitModule::NoEntry;
    for payload in Parser::new(0).parse_all(bytes) {
        match payload.map_err(damaged)? {
            Payload::ExportSection(exports) => {
                for export in exports {
                    let export = export.map_err(damaged)?;
                    has_entry |=
                        export.kind == ExternalKind::Func && ENTRIES.contains(&export.name);
                }
            }
            Payload::CustomSection(section) => match section.name() {
                "dylink.0" => return Err(UnfitModule::Library),
                "linking" => otherwise = UnfitModule::Object,
                _ => {}
            },
            _ => {}
        }
    }
    if has_entry { Ok(()) } else { Err(otherwise) }
}
