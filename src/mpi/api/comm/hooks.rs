//! Wrappers around the functions of other sections that communicators need.

use std::sync::Arc;

use crate::mpi::abi::HandleKind;
use crate::mpi::api::env::{handlers, info};
use crate::mpi::api::p2p::RequestEntry;
use crate::mpi::api::types;
use crate::mpi::comm::{Communicator, Errhandler};
use crate::mpi::context::CallContext;
use crate::mpi::engine::RankRequest;
use crate::mpi::error::Result;

pub use info::{InfoHints, hints, tell};

/// Creates an info object and returns its handle.
pub fn insert_hints(cx: &mut CallContext<'_>, hints: InfoHints) -> Result<i32> {
    info::insert(cx.rank(), hints)
}

/// Resolves the handle of a communicator error handler.
pub fn errhandler(cx: &mut CallContext<'_>, handle: i32) -> Result<Errhandler> {
    handlers::of(cx.rank(), handle, HandleKind::Comm)
}

/// Returns the lowest of these world ranks that is on this node, and whether all of them are on
/// this node.
pub fn node(cx: &mut CallContext<'_>, ranks: &[u32]) -> (u32, bool) {
    let endpoint = &cx.rank().endpoint;
    let mine = endpoint.node_of(endpoint.rank());
    let here: Vec<_> = ranks.iter().filter(|rank| endpoint.node_of(**rank) == mine).collect();
    (here.iter().copied().min().copied().unwrap_or(0), here.len() == ranks.len())
}

pub fn is_type(cx: &mut CallContext<'_>, handle: i32) -> Result<()> {
    types::any(cx, handle).map(drop)
}

/// Registers a request whose errors go to the handler of `comm`, and returns its handle.
pub fn request(
    cx: &mut CallContext<'_>,
    comm: &Arc<Communicator>,
    request: Arc<RankRequest>,
) -> Result<i32> {
    cx.rank().p2p.insert_on(comm, RequestEntry::Once(request))
}
