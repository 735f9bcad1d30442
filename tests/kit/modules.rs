//! Generated modules and content, for tests of storage.

/// Pseudorandom bytes that begin with their number.
pub fn content(number: u64, len: usize) -> Vec<u8> {
    let mut bytes = vec![0; len];
    blake3::Hasher::new().update(&number.to_le_bytes()).finalize_xof().fill(&mut bytes);
    bytes[..8].copy_from_slice(&number.to_le_bytes());
    bytes
}

/// A module that does nothing, and that ends with `content(number, len)`.
pub fn padded_module(number: u64, len: usize) -> Vec<u8> {
    let text = r#"(module (memory (export "memory") 1) (func (export "_start")))"#;
    let mut module = wat::parse_str(text).expect("the module should be valid");
    let data = content(number, len).into();
    let section = wasm_encoder::CustomSection { name: "padding".into(), data };
    wasm_encoder::Section::append_to(&section, &mut module);
    module
}

/// A module that prints its environment, with a NUL after each variable.
pub fn environment_module() -> Vec<u8> {
    let text = r#"(module
        (import "wasi_snapshot_preview1" "environ_sizes_get"
            (func $sizes (param i32 i32) (result i32)))
        (import "wasi_snapshot_preview1" "environ_get" (func $get (param i32 i32) (result i32)))
        (import "wasi_snapshot_preview1" "fd_write"
            (func $write (param i32 i32 i32 i32) (result i32)))
        (memory (export "memory") 1)
        (func (export "_start")
            (i32.store (i32.const 0) (i32.const 4096))
            (drop (call $sizes (i32.const 8) (i32.const 4)))
            (drop (call $get (i32.const 16) (i32.const 4096)))
            (drop (call $write (i32.const 1) (i32.const 0) (i32.const 1) (i32.const 8)))))"#;
    wat::parse_str(text).expect("the module should be valid")
}
