//! Finds a project and builds its module.
//!
//! | file | responsibility |
//! |---|---|
//! | [`manifest`] | finding a project and parsing its `faasm.toml` |
//! | [`sources`] | finding source files and watching them for changes |
//! | [`fortran`] | the order in which Fortran sources are compiled |
//! | [`python`] | recognizing Python projects and running their builder |
//! | [`build`], [`tools`] | compiling it with the SDK's scripts |

pub mod build;
mod fortran;
pub mod manifest;
pub mod python;
pub mod sources;
pub mod tools;
