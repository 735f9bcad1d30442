//! Layers: read-only directory trees that are uploaded with a function. A node holds each layer in
//! memory once, and all calls share it. [`files`](super::files) makes them visible to guests.
//!
//! | file | responsibility |
//! |---|---|
//! | `tree` | The index of a layer's archive. Pure |
//! | `cache` | Loading layers from the blob store |

mod cache;
#[cfg(test)]
pub(super) mod tests;
mod tree;

pub use cache::{LayerCache, LayerError, LayerSet};
pub use tree::{InvalidLayer, LayerNode, LayerNodeKind, LayerTree, NodeIndex};
