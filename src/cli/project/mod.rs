//! From sources to a running function: `faasm new`, `build`, `run` and `dev`.
//!
//! | file | responsibility |
//! |---|---|
//! | [`manifest`] | finding a project and parsing its `faasm.toml` |
//! | [`sources`] | finding source files and watching them for changes |
//! | [`fortran`] | the order in which Fortran sources are compiled |
//! | [`python`] | recognizing Python projects and running their builder |
//! | [`target`] | choosing the cluster to run on |
//! | [`call_logs`] | following the calls that `faasm dev` shows |
//! | [`serve`] | serving a web endpoint |
//! | [`new`], [`build`], [`run`], [`dev`] | the commands |

pub mod build;
mod call_logs;
pub mod dev;
mod fortran;
pub mod manifest;
pub mod new;
pub mod python;
pub mod run;
mod serve;
pub mod sources;
mod target;

pub use self::build::BuildArgs;
pub use self::dev::DevArgs;
pub use self::new::NewArgs;
pub use self::run::RunArgs;
