//! The copy of `sdk/` that the binary embeds ([`files`]), and the user's [`cache`] directory, into
//! which it is unpacked.

pub mod cache;
mod error;
pub mod files;

pub use error::SdkError;
