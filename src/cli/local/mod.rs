//! The nodes and processes of this machine: their directories, identities and signals. `replace`
//! writes the user's files.

pub mod interrupt;
pub mod layout;
pub mod process;
pub mod replace;
pub mod standalone;
