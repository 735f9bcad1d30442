//! Detects that the client of a function with `--on-disconnect finish` has left.

use std::io::{self, Read};
use std::sync::atomic::{AtomicBool, Ordering};

/// WASI's event type `fd_write`, and its error number `pipe`.
const FD_WRITE: u64 = 2;
const EPIPE: u16 = 64;
const STDOUT: u64 = 1;

#[link(wasm_import_module = "wasi_snapshot_preview1")]
extern "C" {
    fn poll_oneoff(input: &[u64; 6], output: &mut [u64; 4], len: usize, count: &mut usize) -> i32;
}

static IS_REPORTED: AtomicBool = AtomicBool::new(false);

/// Fails with `BrokenPipe` if the client has left.
pub fn check_client() -> io::Result<()> {
    if !has_client_left() {
        return Ok(());
    }
    IS_REPORTED.store(true, Ordering::Relaxed);
    Err(io::Error::new(io::ErrorKind::BrokenPipe, "the client has disconnected"))
}

/// Whether [`check_client`] has failed. The program may have converted that error to any other.
pub fn is_reported() -> bool {
    IS_REPORTED.load(Ordering::Relaxed)
}

/// A reader that fails once the client has left.
pub struct UntilDisconnect(pub Box<dyn Read>);

impl Read for UntilDisconnect {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        check_client()?;
        self.0.read(into)
    }
}

/// Does not block, because stdout is always reported as writable or as broken.
fn has_client_left() -> bool {
    let (subscription, mut event) = ([0, FD_WRITE, STDOUT, 0, 0, 0], [0; 4]);
    // SAFETY: The arrays have the layouts of one subscription and one event.
    unsafe { poll_oneoff(&subscription, &mut event, 1, &mut 0) == 0 && event[1] as u16 == EPIPE }
}
