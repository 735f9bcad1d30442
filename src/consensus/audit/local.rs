//! A node's replica of the audit log, and the events that it has yet to commit.

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use super::queue::AuditQueue;
use super::table::AuditTable;

/// What a node has of the audit log.
#[derive(Default)]
pub struct LocalAudit {
    /// The replica of the table.
    pub table: ArcSwap<AuditTable>,
    pub(super) queue: Mutex<AuditQueue>,
    pub(super) has_ready: Notify,
    pub(super) has_failures: Notify,
    /// The number of queued events that have been committed or given up.
    pub(super) settled: watch::Sender<u64>,
}
