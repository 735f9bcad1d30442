//! AddressSanitizer and UndefinedBehaviorSanitizer. Clang instruments the code, and the runtimes are
//! in `sdk/c/src/sanitizers`.
//!
//! | file | responsibility |
//! |---|---|
//! | `options` | Which of the requested sanitizers take effect, and clang's options for them |
//! | `runtime` | Which parts of the runtimes a program is linked with |

pub mod options;
pub mod runtime;
