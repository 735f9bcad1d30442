//! Guest threads, following wasi-threads. Each thread is a fiber with its own instance, and all
//! share the call's memory. A module uses threads if it imports a shared memory.
//!
//! | file | responsibility |
//! |---|---|
//! | `imports` | the imports that [`faasm_rewrite::threads`] adds |
//! | `group` | thread creation, termination and shared state |
//! | `scheduler`, `run_queue` | which thread runs, and on how many workers |
//! | `lock` | mutual exclusion for the call's resources |
//! | `futex` | wait queues for addresses |
//! | `stacks` | the exemption of threads' C stacks from the memory limit |
//! | `state_locks` | which thread holds each of the call's state locks |

pub(super) mod futex;
mod group;
pub(super) mod imports;
mod lock;
mod run_queue;
mod scheduler;
pub(super) mod stacks;
pub(super) mod state_locks;

pub use group::{GuestThread, ThreadedInstance};
