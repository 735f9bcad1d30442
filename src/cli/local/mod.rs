//! The nodes and processes of this machine: their directories, identities and signals.

pub mod interrupt;
pub mod layout;
pub mod process;
pub mod standalone;
