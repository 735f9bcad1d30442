//! Node certificates and the cluster's certificate authority: how they are issued, stored and
//! rotated.

pub(crate) mod ca_rotation;
pub(crate) mod error;
pub(crate) mod identity;
pub(crate) mod metadata;
pub(crate) mod pem_files;
pub(crate) mod signing_request;
