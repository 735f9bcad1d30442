//! The copy of `sdk/` that the binary embeds ([`files`]), the runtimes that may be installed with it
//! ([`prebuilt`]), and the user's [`cache`] directory, into which both are unpacked.

mod archive;
pub mod cache;
mod error;
pub mod files;
pub mod prebuilt;

pub use error::SdkError;
