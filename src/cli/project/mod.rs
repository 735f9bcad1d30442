//! From sources to a running function: `faasm new`, `build`, `run` and `dev`.
//!
//! | file | what it decides |
//! |---|---|
//! | [`manifest`] | what a path names, and what its `faasm.toml` says |
//! | [`sources`] | which files are compiled, and whether one was saved |
//! | [`target`] | on which cluster it runs |
//! | [`call_logs`] | which calls `faasm dev` shows |
//! | [`new`], [`build`], [`run`], [`dev`] | the commands |

pub mod build;
mod call_logs;
pub mod dev;
pub mod manifest;
pub mod new;
pub mod run;
mod sources;
mod target;

pub use self::build::BuildArgs;
pub use self::dev::DevArgs;
pub use self::new::NewArgs;
pub use self::run::RunArgs;
