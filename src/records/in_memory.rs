//! The records of non-durable calls. Each is in the memory of its coordinator, and of the nodes
//! that rendezvous hashing of its id selects.

use std::sync::Arc;
use std::time::Duration;

use faasm_calls::metrics::RECORDS;
use faasm_calls::ports::CallPorts;
use faasm_types::id::{CallId, Name, NodeId};
use faasm_util::{clock, rendezvous};
use faasm_wire::calls::CallMessage;
use faasm_wire::calls::records::{CallRow, ListRows};
use parking_lot::Mutex;

use super::stored::StoredRecord;
use super::table::{RecordLimits, RecordTable};

/// The number of nodes that hold a record in addition to its coordinator.
const RECORD_REPLICAS: usize = 2;
/// A node that reconnects is sent the records that are younger than this.
const RESEND_MAX_AGE: Duration = Duration::from_secs(30);
const MAX_RESENT_RECORDS: usize = 10_000;

/// The records in this node's memory.
pub struct InMemoryRecords {
    node: Arc<CallPorts>,
    table: Mutex<RecordTable>,
}

impl InMemoryRecords {
    pub(super) fn new(node: Arc<CallPorts>) -> Self {
        let options = &node.options;
        let bytes = node.memory.budgets.records.limit() as usize / 2;
        let failure_bytes = node.memory.budgets.failures.limit() as usize / 2;
        let limits =
            RecordLimits { age: options.record_age, count: options.records, bytes, failure_bytes };
        Self { node, table: Mutex::new(RecordTable::new(limits)) }
    }

    pub fn insert(&self, stored: StoredRecord) {
        self.table.lock().insert(stored, clock::now());
    }

    /// Sends a reconnected node the records that it should hold and may have missed.
    pub fn resend(&self, node: NodeId) {
        let since = clock::now().checked_sub(RESEND_MAX_AGE);
        let recent = self.table.lock().changed_since(since, MAX_RESENT_RECORDS);
        for stored in recent.iter().filter(|stored| stored.record.coordinator == self.node.me) {
            if self.holders(stored.record.call).contains(&node) {
                self.send(node, stored);
            }
        }
    }

    /// Evicts expired records, and updates the gauge.
    pub fn housekeeping(&self) {
        let mut table = self.table.lock();
        table.trim(clock::now());
        metrics::gauge!(RECORDS).set(table.len() as f64);
    }

    /// Sends a record to its holders, and also stores it here, because a client that has seen the
    /// outcome may request the record before it reaches them.
    pub(super) fn publish(&self, stored: StoredRecord) {
        let holders = self.holders(stored.record.call).into_iter();
        holders.filter(|node| *node != self.node.me).for_each(|node| self.send(node, &stored));
        self.insert(stored);
    }

    pub(super) fn get(&self, call: CallId) -> Option<StoredRecord> {
        self.table.lock().get(call).cloned()
    }

    /// Returns the newest records that match `list`. Only those are cloned, as the table may have
    /// 100,000.
    pub(super) fn list(&self, list: &ListRows) -> Vec<CallRow> {
        let table = self.table.lock();
        let mut matching: Vec<_> = table.iter().filter(|stored| stored.matches(list)).collect();
        let limit = list.limit as usize;
        if matching.len() > limit {
            matching
                .select_nth_unstable_by_key(limit, |stored| std::cmp::Reverse(stored.position()));
        }
        matching.into_iter().take(limit).map(StoredRecord::to_row).collect()
    }

    pub(super) fn remove_user(&self, user: &Name) {
        self.table.lock().remove_user(user.as_str());
    }

    /// The nodes that hold a call's record: the first with a live session, by rendezvous hashing.
    pub(super) fn holders(&self, call: CallId) -> Vec<NodeId> {
        let weight = |node| rendezvous::call_weight(call, node);
        let mut nodes = rendezvous::ranked(self.node.consensus.record_holders(), weight);
        nodes.truncate(RECORD_REPLICAS);
        nodes
    }

    fn send(&self, node: NodeId, stored: &StoredRecord) {
        let mut record = Box::new(stored.record.clone());
        let message = match record.http.take() {
            Some(http) => CallMessage::StoreEndpointRecord(record, http),
            None => CallMessage::StoreRecord(record),
        };
        if let Err(error) = self.node.net.send(node, &message, stored.body()) {
            tracing::debug!(%error, "failed to replicate a call record");
        }
    }
}
