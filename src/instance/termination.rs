//! Converts the way in which a guest terminated into the result of its call. Pure.

use std::io;

use faasm_types::errno::{CallError, Errno};
use wasmtime::{Trap, UnknownImportError, WasmBacktrace};

use super::address_space::AddressLayout;
use super::inspection::report;
use super::inspection::symbols::source_frames;
use super::memory::budget::MemoryDenial;
use super::memory::native_stack::NativeStackError;

/// An access through a null pointer faults this far above its address; see `src/rewrite/null_checks`.
const NULL_FAULT_BASE: u64 = 1 << 32;
/// An address this close to 0, on either side, counts as a null pointer with an offset.
const MAX_NULL_OFFSET: u64 = 64 << 10;

/// The innermost frames of a failure, as they follow its cause in a message.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct TrapLocation(pub String);

/// The error with which a host function terminates its guest.
#[derive(Debug, thiserror::Error)]
pub enum GuestStop {
    /// The guest called `exit` with this code.
    #[error("exited with code {0}")]
    Exit(i32),
    /// The call fails with this error.
    #[error("{0}")]
    Fail(#[from] CallError),
}

/// Returns a trap that fails the call with `error`.
pub fn abort_call(error: CallError) -> wasmtime::Error {
    wasmtime::Error::new(GuestStop::Fail(error))
}

/// The context of a [`GuestStop`] for a rank that only follows another's failure.
#[derive(Debug, thiserror::Error)]
#[error("another rank failed during {function}")]
pub struct PeerFailure {
    /// The MPI function that the rank had called.
    pub function: &'static str,
}

/// Terminates one thread while the rest of its call continues.
#[derive(Debug, thiserror::Error)]
#[error("the thread exited")]
pub struct ThreadExit;

/// Converts an exit code into a call's result. Codes outside 0 to 255 are errors.
pub fn result_from_exit_code(code: i32) -> Result<u8, CallError> {
    u8::try_from(code).map_err(|_| {
        let detail =
            format!("the function exited with code {code}, which is outside the range 0 to 255");
        CallError::new(Errno::Failed, detail)
    })
}

/// The result of a call whose guest stopped with `error`. `denial` is its last denied request for
/// memory, if any.
pub fn result_from_error(
    error: &wasmtime::Error,
    denial: Option<MemoryDenial>,
) -> Result<u8, CallError> {
    if let Some(stop) = error.downcast_ref::<GuestStop>() {
        return match stop {
            GuestStop::Exit(code) => result_from_exit_code(*code),
            GuestStop::Fail(error) => Err(error.clone()),
        };
    }
    if let Some(unknown) = error.downcast_ref::<UnknownImportError>() {
        return Err(unknown_import(unknown.module(), unknown.name()));
    }
    if let Some(full) = error.downcast_ref::<wasmtime::PoolConcurrencyLimitError>() {
        return Err(CallError::new(Errno::Full, format!("this node is at capacity: {full}")));
    }
    let errno = error.downcast_ref::<rustix::io::Errno>().map(|errno| io::Error::from(*errno));
    let os_error = error.downcast_ref::<io::Error>().or(errno.as_ref());
    if let Some(limit) = os_error.and_then(process_limit_error) {
        return Err(limit);
    }
    if let Some(Trap::StackOverflow) = error.downcast_ref::<Trap>() {
        return Err(native_stack_overflow(error));
    }
    if let Some(failure) = error.downcast_ref::<NativeStackError>() {
        let code = match failure {
            NativeStackError::Budget => Errno::NoMem,
            NativeStackError::Kernel(_) => Errno::Failed,
        };
        return Err(CallError::new(code, failure.to_string()));
    }
    // A guest that is denied memory usually traps by itself, as in abort(), and an instance that is
    // denied its initial memory never starts. Report the denial in both cases.
    if let Some(denial) = denial {
        let mut denial = denial.error();
        // It has probably ignored the result of `malloc`.
        if let Some(cause) = null_pointer(error) {
            denial.detail = format!("{}; then: {cause}{}", denial.detail, format_backtrace(error));
        }
        return Err(denial);
    }
    Err(CallError::new(Errno::Failed, describe(error)))
}

/// The error for a file or mapping that exceeds a limit of the node's process. The call is not at
/// fault, and may succeed later or on another node.
pub fn process_limit_error(error: &io::Error) -> Option<CallError> {
    let limit = match error.raw_os_error()? {
        libc::EMFILE | libc::ENFILE => "open files (ulimit -n)",
        libc::EFBIG => "file size (ulimit -f)",
        libc::ENOMEM => "address space (ulimit -v, -d) or mappings (vm.max_map_count)",
        _ => return None,
    };
    let detail = format!(
        "this node failed to create the call's memory: {error}; raise its limit on {limit}"
    );
    Some(CallError::new(Errno::Full, detail))
}

/// The error for a call that uses an import that the host does not provide.
pub fn unknown_import(module: &str, name: &str) -> CallError {
    let detail = format!("the host does not provide the import `{module}::{name}`");
    CallError::new(Errno::NoSys, detail)
}

/// A C stack, which is in guest memory.
#[derive(Debug, Clone, Copy)]
pub enum CStack {
    Main,
    Thread,
}

/// The error for a trap that an overflow of `stack` caused.
pub fn c_stack_overflow(trap: &wasmtime::Error, stack: CStack) -> CallError {
    let (cause, remedy) = match stack {
        CStack::Main => (
            "the function's C stack overflowed",
            "link with a larger stack: -Wl,-z,stack-size=BYTES",
        ),
        CStack::Thread => (
            "a thread has overflowed its stack",
            "enlarge the stack with pthread_attr_setstacksize, OMP_STACKSIZE or \
             -Wl,-z,stack-size=BYTES",
        ),
    };
    let frames = format_backtrace(trap);
    let text =
        format!("stack overflow{frames}: {cause}; check for infinite recursion, or {remedy}");
    CallError::new(Errno::Limit, text)
}

fn native_stack_overflow(error: &wasmtime::Error) -> CallError {
    let text = format!(
        "stack overflow{}: the native stack of {} bytes is exhausted; check for infinite \
         recursion, or reduce the depth of the recursion",
        format_backtrace(error),
        AddressLayout::current().stack,
    );
    CallError::new(Errno::Limit, text)
}

fn describe(error: &wasmtime::Error) -> String {
    let trap = || error.downcast_ref::<Trap>().map(Trap::to_string);
    let cause = null_pointer(error).or_else(trap).unwrap_or_else(|| error.root_cause().to_string());
    format!("{cause}{}", format_backtrace(error))
}

/// Describes a trap, if a null pointer has caused it.
fn null_pointer(error: &wasmtime::Error) -> Option<String> {
    let trap = error.downcast_ref::<Trap>()?;
    match (trap, fault_address(error)) {
        (Trap::IndirectCallToNull, _) => Some(format!("{trap} (call through a null pointer)")),
        (Trap::MemoryOutOfBounds, Some(address))
            if address.abs_diff(NULL_FAULT_BASE) < MAX_NULL_OFFSET =>
        {
            let address = address.checked_signed_diff(NULL_FAULT_BASE)?;
            Some(format!("{trap} through a null pointer (address {address})"))
        }
        // With a limited address space, the engine checks bounds explicitly, and reports no address.
        (Trap::MemoryOutOfBounds, None) if AddressLayout::current().limit.is_some() => {
            Some(format!("{trap} (possibly through a null pointer)"))
        }
        _ => None,
    }
}

/// wasmtime does not export the type that holds the address, so only its text can be read.
fn fault_address(error: &wasmtime::Error) -> Option<u64> {
    error.chain().find_map(|cause| {
        let text = cause.to_string();
        let (digits, _) = text.strip_prefix("memory fault at wasm address 0x")?.split_once(' ')?;
        u64::from_str_radix(digits, 16).ok()
    })
}

/// Formats the innermost frames. Those of a failure during instantiation have no lines.
fn format_backtrace(error: &wasmtime::Error) -> String {
    if let Some(TrapLocation(text)) = error.downcast_ref() {
        return text.clone();
    }
    let Some(trace) = error.downcast_ref::<WasmBacktrace>() else { return String::new() };
    let frames = trace.frames().iter();
    let frames = frames.flat_map(|it| source_frames(None, it.func_index(), it.func_name(), 0));
    report::summary(&frames.collect::<Vec<_>>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_are_a_byte() {
        assert_eq!(result_from_exit_code(0), Ok(0));
        assert_eq!(result_from_exit_code(255), Ok(255));
        for code in [-1, 256] {
            let error = result_from_exit_code(code).unwrap_err();
            assert_eq!(error.code, Errno::Failed);
            assert!(error.detail.contains(&code.to_string()));
        }
    }

    #[test]
    fn errors_get_the_code_of_their_cause() {
        let code =
            |error: wasmtime::Error, denial| result_from_error(&error, denial).unwrap_err().code;
        let denial = Some(MemoryDenial::Function(1));
        assert_eq!(code(Trap::UnreachableCodeReached.into(), None), Errno::Failed);
        assert_eq!(code(Trap::UnreachableCodeReached.into(), denial), Errno::Limit);
        assert_eq!(
            code(Trap::UnreachableCodeReached.into(), Some(MemoryDenial::Node(1))),
            Errno::NoMem
        );
        assert_eq!(code(Trap::StackOverflow.into(), None), Errno::Limit);
        let quota = CallError::new(Errno::Quota, "x");
        assert_eq!(code(wasmtime::Error::new(GuestStop::Fail(quota)), denial), Errno::Quota);
        assert_eq!(result_from_error(&wasmtime::Error::new(GuestStop::Exit(3)), denial), Ok(3));
    }
}
