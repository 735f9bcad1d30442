//! Reads the environment from the host, because `std::env` also has what the program has set.

use std::io;

#[link(wasm_import_module = "wasi_snapshot_preview1")]
extern "C" {
    fn environ_sizes_get(count: &mut usize, size: &mut usize) -> i32;
    fn environ_get(pointers: *mut usize, buffer: *mut u8) -> i32;
}

/// Returns the host's `NAME=value` entries, each terminated by a zero byte.
pub fn of_host() -> io::Result<Vec<u8>> {
    let check = |code| if code == 0 { Ok(()) } else { Err(io::Error::from_raw_os_error(code)) };
    let (mut count, mut size) = (0, 0);
    // SAFETY: The host writes the two numbers.
    check(unsafe { environ_sizes_get(&mut count, &mut size) })?;
    let (mut pointers, mut block) = (vec![0; count], vec![0; size]);
    // SAFETY: Both buffers have the sizes that the host reported.
    check(unsafe { environ_get(pointers.as_mut_ptr(), block.as_mut_ptr()) })?;
    Ok(block)
}
