//! MPI-IO on the [file tree](faasm_files) of a job. The handlers in [`api::io`](super::api::io)
//! validate arguments and call back into the program; everything here can run in a background task.
//!
//! The design follows ROMIO, with two differences. There is no data sieving, because the tree
//! stores exactly the bytes that were written, so neighbouring writers need no locks. And the
//! shared file pointer and the lock of atomic mode are a one-sided counter instead of file locks.
//!
//! | File | Responsibility |
//! |---|---|
//! | `mode`, `hints` | Access modes and info hints. Pure |
//! | `representation` | Data representations, and datatypes with their sizes in a file. Pure |
//! | `view`, `runs` | From a position in a view to ranges of the file. Pure |
//! | `buffer` | The program's buffer as a stream of file data |
//! | `storage` | The open file in its tree |
//! | `file` | A rank's state of an open file, and independent data access |
//! | `agreement` | Collective calls in which one rank acts for all |
//! | `plan`, `window` | Whether and how to use collective buffering, and its messages. Pure |
//! | `collective`, `two_phase` | Collective data access |
//! | `conflicts`, `recall` | When collective writes must be flushed, and asking nodes to do so |
//! | `failed_flushes` | Telling other nodes that their view of a file is stale |

pub mod agreement;
pub mod buffer;
pub mod collective;
pub mod conflicts;
mod failed_flushes;
pub mod file;
pub mod hints;
pub mod mode;
mod plan;
pub mod recall;
pub mod representation;
mod runs;
pub mod storage;
mod two_phase;
pub mod view;
mod window;
