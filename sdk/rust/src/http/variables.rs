//! Separates the CGI variables of the request from the function's own variables and secrets.

use std::io;

/// The variable in which the node lists the names of the request's variables.
const INDEX: &[u8] = b"FAASM_REQUEST=";
/// Precedes the name of a request's variable if the function has one of the same name.
const SHADOWED_PREFIX: &str = "FAASM_REQUEST_";

#[link(wasm_import_module = "wasi_snapshot_preview1")]
extern "C" {
    fn environ_sizes_get(count: &mut usize, size: &mut usize) -> i32;
    fn environ_get(pointers: *mut usize, buffer: *mut u8) -> i32;
}

/// Returns the names and values of the request's variables.
pub fn of_request() -> io::Result<Vec<(String, Vec<u8>)>> {
    let block = initial_environment()?;
    let entries = block.split(|byte| *byte == 0);
    let index = entries.clone().find_map(|entry| entry.strip_prefix(INDEX));
    // A node of version 0.3 provides no index.
    let is_listed = |name: &[u8]| {
        index.map_or(true, |index| index.split(|byte| *byte == b' ').any(|it| it == name))
    };
    let variables = entries.filter_map(|entry| {
        let (name, value) = entry.split_at(entry.iter().position(|byte| *byte == b'=')?);
        let name = std::str::from_utf8(name).ok().filter(|_| is_listed(name))?;
        Some((name.strip_prefix(SHADOWED_PREFIX).unwrap_or(name).to_owned(), value[1..].to_vec()))
    });
    Ok(variables.collect())
}

/// Asks the host, because `std::env` also has what the program has set.
fn initial_environment() -> io::Result<Vec<u8>> {
    let check = |code| if code == 0 { Ok(()) } else { Err(io::Error::from_raw_os_error(code)) };
    let (mut count, mut size) = (0, 0);
    // SAFETY: The host writes the two numbers.
    check(unsafe { environ_sizes_get(&mut count, &mut size) })?;
    let (mut pointers, mut block) = (vec![0; count], vec![0; size]);
    // SAFETY: Both buffers have the sizes that the host reported.
    check(unsafe { environ_get(pointers.as_mut_ptr(), block.as_mut_ptr()) })?;
    Ok(block)
}
