//! What the images of actors and of MPI ranks have in common: the globals, the layout of the memory,
//! the clocks and the next handles. Each of the two finds and stores changed pages in its own way.
//!
//! | file | responsibility |
//! |---|---|
//! | `metadata` | that state, its encoding, and which memory is in use |
//! | `access` | reading it from an instance, and giving it to a new one |

mod access;
mod metadata;

pub use access::InstanceGlobals;
pub use metadata::{DamagedImage, InstanceMetadata, decode_list};
