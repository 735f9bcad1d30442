//! A function's name and settings. [`flags`] defines the options, which project manifests share;
//! [`request`] builds and sends the upload.

mod endpoint_flags;
pub mod flags;
pub mod request;
