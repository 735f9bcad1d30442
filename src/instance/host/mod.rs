//! The host interface: thin functions that read guest memory and call a component's handle.
//!
//! | file or folder | imports |
//! |---|---|
//! | `calls`, `state` | module `faasm`: input, output, chaining, state |
//! | `sockets`, `socket_options` | module `faasm`: the network |
//! | `wasi` | WASI preview 1 |
//! | `file_calls` | module `faasm`: what WASI lacks about files |
//! | `faasm_compat` | module `env`, for existing Faasm functions |
//! | `libraries`, `mappings` | module `faasm`: libraries that a program loads, and memory that it maps |
//! | `heap`, `guest` | what the others share: room for the host in guest memory, and access to it |
//! | `register` | the `imports!` macro, with which each file declares its imports |
//!
//! An import that can ever wait is async, every other one is sync. No host call holds a guest
//! worker for more than 100 µs: copies are done piece by piece. An out-of-bounds pointer traps the
//! instance; every other misuse is an error code.

pub(in crate::instance) mod calls;
pub mod faasm_compat;
mod file_calls;
pub mod guest;
pub mod heap;
mod libraries;
pub(in crate::instance) mod mappings;
mod register;
mod socket_options;
mod sockets;
mod state;
mod state_key;
mod state_windows;
pub mod waits;
pub mod wasi;

use wasmtime::{Engine, Linker};

use crate::instance::{InstanceState, threads};
pub(crate) use register::imports;

/// The whole interface, for modules of this engine.
pub fn linker(engine: &Engine) -> wasmtime::Result<Linker<InstanceState>> {
    let mut linker = Linker::new(engine);
    wasi::add(&mut linker)?;
    calls::add(&mut linker)?;
    mappings::add(&mut linker)?;
    libraries::add(&mut linker)?;
    sockets::add(&mut linker)?;
    state::add(&mut linker)?;
    threads::imports::add(&mut linker)?;
    file_calls::add(&mut linker)?;
    faasm_compat::calls::add(&mut linker)?;
    faasm_compat::state::add(&mut linker)?;
    Ok(linker)
}
