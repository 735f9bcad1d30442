//! Initialisation that a snapshot runs once, and hooks that run in every call.
//!
//! The host enters a module that uses [`initialize!`](crate::initialize) through three exports,
//! which divide the work of `_start`.

use std::collections::{BTreeMap, VecDeque};
use std::env;
use std::ffi::OsString;
use std::io::{self, Write};
use std::os::raw::{c_char, c_int};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

type Hook = Box<dyn FnOnce() + Send>;

static IS_TAKING_SNAPSHOT: AtomicBool = AtomicBool::new(false);
static IS_CONSTRUCTED: AtomicBool = AtomicBool::new(false);
static HOOKS: Mutex<Option<VecDeque<Hook>>> = Mutex::new(None);
static CHANGES: Mutex<Vec<VariableChange>> = Mutex::new(Vec::new());

/// An environment variable that the initialiser set or removed.
struct VariableChange {
    name: OsString,
    before: Option<OsString>,
    after: Option<OsString>,
}

// The parts of wasi-libc that its `_start` calls, and its copy of the environment.
extern "C" {
    fn __wasi_init_tp();
    fn __wasm_call_ctors();
    fn __main_void() -> c_int;
    fn __wasm_call_dtors();
    fn _Exit(code: c_int) -> !;
    fn __wasilibc_maybe_reinitialize_environ_eagerly();
    static mut __wasilibc_environ: *mut *mut c_char;
}

/// Registers a function that runs before `main`.
///
/// If the function is uploaded with `--snapshot`, it runs once, at the upload, and every call
/// starts from a copy of the memory that it left. Otherwise it runs in every call. It returns `()`
/// or a `Result`; an error fails the upload or the call.
///
/// Use the macro once, in the crate that defines `main`. It needs a recent Rust, not Debian 12's.
///
/// ```
/// use std::sync::OnceLock;
///
/// static WORDS: OnceLock<String> = OnceLock::new();
///
/// faasm::initialize!(load);
///
/// fn load() -> std::io::Result<()> {
///     let words = std::fs::read_to_string("words.txt")?;
///     WORDS.get_or_init(|| words);
///     Ok(())
/// }
/// ```
///
/// Whatever the initialiser seeds is the same in every call: generators of the `rand` crate, and
/// the keys of all `HashMap`s if it creates one. Reseed generators with [`on_restore`].
#[macro_export]
macro_rules! initialize {
    ($initializer:expr $(,)?) => {
        const _: () = {
            #[used]
            #[link_section = ".init_array"]
            static CONSTRUCTOR: extern "C" fn() = _faasm_zygote;

            extern "C" fn _faasm_zygote() {
                let code = ::std::process::Termination::report($initializer());
                if code != ::std::process::ExitCode::SUCCESS {
                    ::std::process::exit(1);
                }
                $crate::__entry_points::initialized();
            }

            #[no_mangle]
            extern "C" fn _faasm_initialize() {
                // SAFETY: The host calls this first, and instead of `_start`.
                unsafe { $crate::__entry_points::initialize() }
            }

            #[no_mangle]
            extern "C" fn _faasm_restore() {
                // SAFETY: The host calls this first in each call.
                unsafe { $crate::__entry_points::restore() }
            }

            #[no_mangle]
            extern "C" fn _faasm_main() {
                // SAFETY: The host calls this once, after `_faasm_restore`.
                unsafe { $crate::__entry_points::main() }
            }
        };
    };
}

/// Registers a closure that each call runs after the [initialiser](crate::initialize) and before
/// `main`, with or without a snapshot. Use it for what calls must not share, such as seeds and
/// connections.
///
/// Hooks run in the order of their registration. One that is registered in `main` never runs.
pub fn on_restore(hook: impl FnOnce() + Send + 'static) {
    lock(&HOOKS).get_or_insert_with(VecDeque::new).push_back(Box::new(hook));
}

/// Returns `true` while the [initialiser](crate::initialize) runs for a snapshot.
pub fn is_taking_snapshot() -> bool {
    IS_TAKING_SNAPSHOT.load(Ordering::Relaxed)
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn run_hooks() {
    // A hook may register another, so the lock is not held while it runs.
    let next = || lock(&HOOKS).as_mut()?.pop_front();
    while let Some(hook) = next() {
        hook();
    }
}

/// Sets up the libc and runs the constructors, unless this function has already done so.
///
/// # Safety
/// The instance must not have been entered through `_start`.
pub(crate) unsafe fn construct_once() {
    if !IS_CONSTRUCTED.swap(true, Ordering::Relaxed) {
        __wasi_init_tp();
        __wasm_call_ctors();
    }
}

/// Makes the libc ask the host for the environment again.
///
/// # Safety
/// No other thread may be running.
unsafe fn reload_environment() {
    // The libc's marker for an environment that it has not read. Its own function for this would
    // free strings to which C code may still point.
    __wasilibc_environ = usize::MAX as *mut *mut c_char;
    __wasilibc_maybe_reinitialize_environ_eagerly();
}

/// Lists the differences between the environment that the initialiser was given and the one it left.
fn differences(
    mut given: BTreeMap<OsString, OsString>,
    left: Vec<(OsString, OsString)>,
) -> Vec<VariableChange> {
    let mut changes = Vec::new();
    for (name, value) in left {
        changes.push(VariableChange { before: given.remove(&name), name, after: Some(value) });
    }
    changes.retain(|change| change.before != change.after);
    for (name, value) in given {
        changes.push(VariableChange { name, before: Some(value), after: None });
    }
    changes
}

/// What [`initialize!`](crate::initialize) expands to.
pub mod entry_points {
    use super::*;

    /// Follows the initialiser.
    pub fn initialized() {
        if !is_taking_snapshot() {
            run_hooks();
        }
    }

    /// Runs the constructors, which include the initialiser, and prepares for the snapshot.
    ///
    /// # Safety
    /// Nothing else may have run in this instance.
    pub unsafe fn initialize() {
        IS_TAKING_SNAPSHOT.store(true, Ordering::Relaxed);
        construct_once();
        io::stdout().flush().expect("failed to flush stdout");
        let left = env::vars_os().collect();
        reload_environment();
        *lock(&CHANGES) = differences(env::vars_os().collect(), left);
        crate::mapping::forget_heap_claim();
        IS_TAKING_SNAPSHOT.store(false, Ordering::Relaxed);
    }

    /// Renews the environment and runs the hooks. A change by the initialiser stays, unless the
    /// call has another value for that variable than the initialiser was given.
    ///
    /// # Safety
    /// No other thread may be running.
    pub unsafe fn restore() {
        reload_environment();
        for change in lock(&CHANGES).iter() {
            let own = env::var_os(&change.name);
            if own.is_none() || own == change.before {
                match &change.after {
                    Some(value) => env::set_var(&change.name, value),
                    None => env::remove_var(&change.name),
                }
            }
        }
        run_hooks();
    }

    /// Runs `main` and the exit handlers.
    ///
    /// # Safety
    /// It must be called once, after [`initialize()`].
    pub unsafe fn main() {
        let code = __main_void();
        __wasm_call_dtors();
        if code != 0 {
            _Exit(code);
        }
    }
}
