//! Threads of a call, as wasi-threads has them: each is a fiber with an instance of its own over the call's shared
//! memory. A module has threads if it imports such a memory.
//!
//! | file | what it decides |
//! |---|---|
//! | `rewrite` | how such a module is changed before it is compiled |
//! | `imports` | what the changed module calls |
//! | `group` | how threads begin and end, and what they share |
//! | `scheduler`, `run_queue` | which thread runs, and on how many workers |
//! | `lock` | which thread has the call's resources |
//! | `futex` | who waits at an address |
//! | `limiter` | how far the heaps and tables of threads grow |
//! | `state_locks` | which thread has a lock of the state that its call holds |

mod futex;
mod group;
pub(super) mod imports;
mod limiter;
mod lock;
pub(super) mod rewrite;
mod run_queue;
mod scheduler;
pub(super) mod state_locks;

pub use group::{GuestThread, ThreadedInstance};
