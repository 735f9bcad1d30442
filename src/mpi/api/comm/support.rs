//! Wrappers around the functions of other sections that communicators need.

use crate::abi::HandleKind;
use crate::api::context::CallContext;
use crate::api::env::{handlers, info};
use crate::comm::Errhandler;
use crate::error::Result;

pub use info::{InfoHints, hints, set_hint, write_info};

/// Resolves the handle of a communicator error handler.
pub fn errhandler(cx: &mut CallContext<'_>, handle: i32) -> Result<Errhandler> {
    handlers::resolve(cx.rank(), handle, HandleKind::Comm)
}

/// Returns the lowest of these world ranks that is on this node, and whether all of them are on
/// this node.
pub fn lowest_local_rank(cx: &mut CallContext<'_>, ranks: &[u32]) -> (u32, bool) {
    let endpoint = &cx.rank().endpoint;
    let this_node = endpoint.node_of(endpoint.rank());
    let local_ranks: Vec<_> =
        ranks.iter().filter(|rank| endpoint.node_of(**rank) == this_node).collect();
    (local_ranks.iter().copied().min().copied().unwrap_or(0), local_ranks.len() == ranks.len())
}
