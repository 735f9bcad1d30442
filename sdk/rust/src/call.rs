//! The input and output of this call, and chained calls.

use std::time::Duration;

use crate::error::{check, Result};
use crate::host;

/// The input of this call. It can also be read from stdin.
pub fn input() -> Vec<u8> {
    // SAFETY: the host fills the vector, and no more. Neither import fails.
    unsafe {
        let mut input = vec![0; host::input_size() as usize];
        host::input_read(input.as_mut_ptr(), input.len());
        input
    }
}

/// An id that no other running call or rank has. `std::process::id` panics on WASI.
pub fn process_id() -> u32 {
    // SAFETY: the import does not access memory.
    unsafe { host::process_id() }
}

/// Sets this call's output, replacing any earlier output. Exceeding the function's output limit
/// (64 MiB unless set at upload) aborts the call.
pub fn set_output(output: impl AsRef<[u8]>) -> Result<()> {
    let output = output.as_ref();
    // SAFETY: the host reads the slice.
    check(unsafe { host::output_write(output.as_ptr(), output.len()) }).map(drop)
}

/// Calls a function of the same user. The call starts on this node or another when a core and
/// enough memory are free, which may be only after this call waits.
/// Errors: `NotFound`; `Full` if all nodes are at capacity; `Limit` or `Quota` for too many calls.
pub fn chain(name: &str, input: impl AsRef<[u8]>) -> Result<Call> {
    let input = input.as_ref();
    // SAFETY: the host reads both slices.
    Call::new(unsafe { host::chain_name(name.as_ptr(), name.len(), input.as_ptr(), input.len()) })
}

/// Calls a function as an MPI job of 1 to 4096 ranks. Input and output are those of rank 0.
pub fn chain_mpi(name: &str, ranks: u32, input: impl AsRef<[u8]>) -> Result<Call> {
    let input = input.as_ref();
    // SAFETY: the host reads both slices.
    Call::new(unsafe {
        host::chain_mpi(name.as_ptr(), name.len(), ranks, input.as_ptr(), input.len())
    })
}

/// Waits until one of the calls completes or fails, and returns it.
/// Errors: `TimedOut`; `InvalidArgument` if there are no calls.
pub fn wait_any(calls: &[Call], timeout: Option<Duration>) -> Result<Call> {
    // SAFETY: the host reads the slice, and a `Call` is laid out as its number.
    Call::new(unsafe { host::await_any(calls.as_ptr().cast(), calls.len(), host::millis(timeout)) })
}

/// A chained call. If it is not awaited, it keeps running, at most until its call tree's deadline.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[repr(transparent)]
pub struct Call(u32);

impl Call {
    pub(crate) fn new(returned: i32) -> Result<Self> {
        check(returned).map(|id| Self(id as u32))
    }

    /// Waits for the call to complete, and returns its exit code.
    /// Errors: `Failed`, `Limit`, `HostLost`, `TimedOut`, `Cancelled`; see [`Call::failure`].
    pub fn wait(self) -> Result<u8> {
        self.wait_for(None)
    }

    /// Like [`Call::wait`], but fails with `TimedOut` if the timeout expires first.
    pub fn wait_timeout(self, timeout: Duration) -> Result<u8> {
        self.wait_for(Some(timeout))
    }

    fn wait_for(self, timeout: Option<Duration>) -> Result<u8> {
        // SAFETY: no memory is named.
        check(unsafe { host::await_call(self.0, host::millis(timeout)) }).map(|code| code as u8)
    }

    /// Waits for the call and returns its output, whatever its exit code. Fails like [`Call::wait`].
    pub fn output(self) -> Result<Vec<u8>> {
        // SAFETY: the host fills the vector, and no more.
        unsafe {
            let mut output = vec![0; check(host::output_size(self.0))? as usize];
            check(host::output_read(self.0, output.as_mut_ptr(), output.len()))?;
            Ok(output)
        }
    }

    /// Cancels the call and its descendants, unless it has already completed.
    pub fn cancel(self) -> Result<()> {
        // SAFETY: no memory is named.
        check(unsafe { host::cancel(self.0) }).map(drop)
    }

    /// Frees the handle and the output without cancelling the call, which invalidates all copies of
    /// the handle. In an actor, the calls that a handler has awaited are released when it returns.
    pub fn release(self) -> Result<()> {
        // SAFETY: no memory is named.
        check(unsafe { host::call_release(self.0) }).map(drop)
    }

    /// Describes why the call failed. Returns `None` if it is still running or did not fail.
    pub fn failure(self) -> Option<String> {
        // SAFETY: the host fills the vector, and no more.
        let text = unsafe {
            let mut text = vec![0; check(host::error_size(self.0)).ok()? as usize];
            check(host::error_read(self.0, text.as_mut_ptr(), text.len())).ok()?;
            text
        };
        (!text.is_empty()).then(|| String::from_utf8_lossy(&text).into_owned())
    }
}
