//! The identifiers and error codes that all components share.

pub mod cause;
pub mod errno;
pub mod id;
