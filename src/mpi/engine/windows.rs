//! Connects [one-sided communication](crate::rma) to a world's messages and failures.

use std::sync::Arc;

use bytes::Bytes;
use faasm_types::id::NodeId;
use faasm_wire::MalformedMessage;
use faasm_wire::mpi::rma::{RmaMessage, RmaMessageKind, RmaReply};
use faasm_wire::mpi::{MpiMessageKind, RankRoute};

use super::RankEndpoint;
use super::window_table::WindowTable;
use super::world::RankWorld;
use crate::constants as c;

impl RankWorld {
    /// Handles a batch or a reply from another node. The caller has checked the route.
    pub(super) fn accept_rma(
        self: &Arc<Self>,
        node: NodeId,
        route: RankRoute,
        message: RmaMessage,
        body: Bytes,
    ) -> Result<(), MalformedMessage> {
        if let Some(window) = self.windows.find(message.window, route.to) {
            return window.on_message(route.from, message.kind, body);
        }
        // The window has been freed. The last unlock or its reply may still arrive after that.
        if let RmaMessageKind::Batch(_) = message.kind {
            let reply = RmaReply { error: c::MPI_ERR_WIN, out_of_range: Vec::new() };
            let reply = RmaMessage { window: message.window, kind: RmaMessageKind::Reply(reply) };
            let route = RankRoute { from: route.to, to: route.from };
            self.send_to_node(node, MpiMessageKind::Rma(route, reply), Bytes::new());
        }
        Ok(())
    }

    /// Fails the windows in the contexts that `is_affected` selects. Revoking a communicator also
    /// revokes the windows that were created on it.
    pub(super) fn fail_windows(self: &Arc<Self>, is_affected: &dyn Fn(u64) -> bool, class: i32) {
        for window in self.windows.all() {
            let (context, parent_context) = window.contexts();
            if is_affected(context) {
                window.fail(class);
            } else if is_affected(parent_context) {
                window.fail(class);
                self.revoke(context);
            }
        }
    }
}

impl RankEndpoint {
    /// Returns the windows of the job's ranks on this node.
    pub(crate) fn windows(&self) -> &WindowTable {
        &self.world.windows
    }

    /// Queues a message to a rank on another node. If that fails, the node counts as lost, which
    /// fails everything that waits for its ranks.
    pub(crate) fn send_rma(&self, to: u32, message: RmaMessage, body: Bytes) {
        if let Some(node) = self.node_of(to) {
            let route = RankRoute { from: self.rank(), to };
            self.world.send_to_node(node, MpiMessageKind::Rma(route, message), body);
        }
    }
}
