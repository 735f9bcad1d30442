//! Detects that the client of a function with `--on-disconnect finish` has left.

/// WASI's event type `fd_write`, and its error number `pipe`.
const FD_WRITE: u64 = 2;
const EPIPE: u16 = 64;
const STDOUT: u64 = 1;

#[link(wasm_import_module = "wasi_snapshot_preview1")]
extern "C" {
    fn poll_oneoff(input: &[u64; 6], output: &mut [u64; 4], len: usize, count: &mut usize) -> i32;
}

/// Does not block, because stdout is always reported as writable or as broken.
pub fn has_client_left() -> bool {
    let (subscription, mut event) = ([0, FD_WRITE, STDOUT, 0, 0, 0], [0; 4]);
    // SAFETY: The arrays have the layouts of one subscription and one event.
    unsafe { poll_oneoff(&subscription, &mut event, 1, &mut 0) == 0 && event[1] as u16 == EPIPE }
}
