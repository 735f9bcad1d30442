//! The table of peers, and the actors that decide when to dial a peer and which connection to keep.

pub(crate) mod actor;
pub(crate) mod core;
pub(crate) mod message;
pub(crate) mod slots;
pub(crate) mod status;
pub(crate) mod supervisor;
