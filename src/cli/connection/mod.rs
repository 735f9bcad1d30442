//! Which cluster a command connects to, and with which credentials.

pub mod address;
pub mod clusters_file;
pub mod credentials;
pub mod named;
pub mod tls;
pub mod token;
