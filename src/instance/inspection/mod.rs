//! Stacks and profiles of running guests.
//!
//! A stack can be walked only on its own fiber, so each thread inspects itself. One that computes
//! does so in the hook of its next host call, which a safepoint makes within microseconds. One that
//! is blocked is woken, inspects itself and keeps waiting. A call that nobody inspects pays for one
//! relaxed load at each of these points.
//!
//! | file | responsibility |
//! |---|---|
//! | `call` | the requests for one call, and their answers |
//! | `thread` | when a thread answers, or takes a sample |
//! | `capture`, `python`, `stack` | reading a thread's compiled frames and its Python frames, and the result |
//! | `symbols`, `names` | the functions, files and lines of frames |
//! | `failure`, `fault_site` | the stack of a trap, and its instruction |
//! | `report` | stacks as text, for errors and logs |
//! | `sample_timer` | interrupting a worker, to learn which instruction it executes |
//! | `profile`, `profile_symbols` | counting samples, and naming their frames |
//! | `imports` | the imports with which a guest reads its own stack |

pub(crate) mod call;
pub(crate) mod capture;
pub(crate) mod failure;
pub(crate) mod fault_site;
pub(crate) mod imports;
mod names;
pub(crate) mod profile;
mod profile_symbols;
mod python;
pub(crate) mod report;
pub(crate) mod sample_timer;
pub(crate) mod stack;
pub(crate) mod symbols;
pub(crate) mod thread;
