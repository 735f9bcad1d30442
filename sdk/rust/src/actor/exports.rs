//! The functions through which the host enters an actor.

use std::fs::File;
use std::io::{self, Read, Write};
use std::mem::ManuallyDrop;
#[cfg(unix)]
use std::os::unix::io::FromRawFd;
#[cfg(target_os = "wasi")]
use std::os::wasi::io::FromRawFd;

use super::environment::HostEnvironment;
use super::handler::{Actor, Message, Outcome, Upgradable};
use crate::call::{input, set_output};

/// Makes this program an actor whose state is an [`Actor`]. With `actor!(Type, upgradable)`, the type
/// must also be [`Upgradable`].
///
/// Use the macro once, in the root of a binary crate; it defines `main`. It needs a recent Rust, not
/// Debian 12's.
#[macro_export]
macro_rules! actor {
    (@define $state:ty; $($export:ident = $method:ident($($argument:ident)?) $(-> $result:ty)?;)*) => {
        fn main() {
            ::std::eprintln!("this program is an actor; upload it with --actor volatile or --actor durable");
            ::std::process::exit(1);
        }

        const _: () = {
            ::std::thread_local! {
                static RESIDENT: ::std::cell::RefCell<$crate::actor::exports::Resident<$state>> =
                    ::std::default::Default::default();
            }
            $(
                #[no_mangle]
                extern "C" fn $export($($argument: i32)?) $(-> $result)? {
                    // SAFETY: The host does not call `_start` in an actor.
                    unsafe { $crate::actor::exports::enter() };
                    RESIDENT.with(|resident| resident.borrow_mut().$method($($argument)?))
                }
            )*
        };
    };
    ($state:ty) => {
        $crate::actor!(@define $state; _faasm_turn = turn(message) -> i32; _faasm_wake = wake(););
    };
    ($state:ty, upgradable) => {
        $crate::actor!(@define $state; _faasm_turn = turn(message) -> i32; _faasm_wake = wake();
            _faasm_save = save() -> i32; _faasm_load = load() -> i32;);
    };
}

/// Initializes the program if the host has not.
///
/// # Safety
/// The instance must not have been entered through `_start`.
pub unsafe fn enter() {
    crate::snapshot::construct_once();
}

/// What stays in memory between messages.
pub struct Resident<A> {
    /// Created on first use, so that an upgrade constructs no default value.
    state: Option<A>,
    environment: HostEnvironment,
}

impl<A> Default for Resident<A> {
    fn default() -> Self {
        Self { state: None, environment: HostEnvironment::read() }
    }
}

impl<A: Actor> Resident<A> {
    pub fn turn(&mut self, handle: i32) -> i32 {
        let state = self.state.get_or_insert_with(A::default);
        let (result, reply) = match state.handle(&Message { handle, data: take_input() }) {
            Ok(reply) => (0, reply),
            Err(error) => (1, error.to_string().into()),
        };
        io::stdout().flush().expect("failed to flush stdout");
        set_output(reply).expect("failed to write the reply");
        result
    }

    pub fn wake(&mut self) {
        self.environment.renew();
        if let Some(state) = &mut self.state {
            state.wake();
        }
    }
}

impl<A: Upgradable> Resident<A> {
    pub fn save(&mut self) -> i32 {
        let saved = self.state.get_or_insert_with(A::default).save();
        report(saved.and_then(|bytes| Ok(set_output(bytes)?)))
    }

    pub fn load(&mut self) -> i32 {
        report(A::load(&take_input()).map(|state| self.state = Some(state)))
    }
}

/// Returns the input, and leaves stdin at its end. The buffer of `io::stdin` cannot be reset, and
/// would pass the rest of one message to the handler of the next.
fn take_input() -> Vec<u8> {
    let data = input();
    // SAFETY: the descriptor is only borrowed.
    let stdin = ManuallyDrop::new(unsafe { File::from_raw_fd(0) });
    let _closed = io::copy(&mut (&*stdin).take(data.len() as u64), &mut io::sink());
    data
}

/// The host puts the end of the log into the error of a failed hook.
fn report(outcome: Outcome<()>) -> i32 {
    if let Err(error) = &outcome {
        eprintln!("{error}");
    }
    outcome.is_err().into()
}
