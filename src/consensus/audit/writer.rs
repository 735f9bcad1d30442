//! Proposes this node's events, and the methods of [`Consensus`] that record and read them.

use std::sync::Arc;
use std::time::{Duration, Instant};

use faasm_util::backoff::Backoff;
use faasm_wire::consensus::audit::{AuditBatch, AuditEvent};
use faasm_wire::consensus::{CommandResponse, ConsensusCommand};

use super::table::AuditTable;
use crate::handle::Consensus;
use crate::metrics::AUDIT_DROPPED;

/// How long failures are counted before they are proposed. The interval doubles while they go on.
const FAILURE_INTERVAL: (Duration, Duration) =
    (Duration::from_millis(500), Duration::from_secs(10));
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_millis(200);

impl Consensus {
    /// The local replica of the audit log.
    pub fn audit_log(&self) -> Arc<AuditTable> {
        self.inner.shared.audit.table.load_full()
    }

    /// Queues an event for the audit log.
    pub fn record_audit_event(&self, event: AuditEvent) {
        let audit = &self.inner.shared.audit;
        let wakes = if event.is_change() { &audit.has_ready } else { &audit.has_failures };
        if event.is_change() {
            log(&event);
        }
        match audit.queue.lock().push(event) {
            true => wakes.notify_one(),
            false => metrics::counter!(AUDIT_DROPPED).increment(1),
        }
    }

    /// Waits until the changes recorded so far are committed. After the timeout they stay queued.
    pub async fn wait_for_audit_log(&self, timeout: Duration) {
        let audit = &self.inner.shared.audit;
        let (target, mut settled) = (audit.queue.lock().enqueued(), audit.settled.subscribe());
        let _ = tokio::time::timeout(timeout, settled.wait_for(|count| *count >= target)).await;
    }

    /// Like [`Consensus::wait_for_audit_log`], but includes the failures that are being counted.
    pub async fn flush_audit_log(&self, timeout: Duration) {
        self.release_failures();
        self.wait_for_audit_log(timeout).await;
    }

    fn release_failures(&self) {
        let audit = &self.inner.shared.audit;
        audit.queue.lock().release_failures();
        audit.has_ready.notify_one();
    }

    /// Proposes the recorded events. Runs until it is dropped.
    pub async fn write_audit_log(self) {
        let audit = &self.inner.shared.audit;
        let propose_batches = async {
            loop {
                let batch = audit.queue.lock().next_batch();
                match batch {
                    Some(batch) => self.commit_batch(&batch).await,
                    None => audit.has_ready.notified().await,
                }
            }
        };
        let pace_failures = async {
            loop {
                audit.has_failures.notified().await;
                let mut interval = Backoff::new(FAILURE_INTERVAL.0, FAILURE_INTERVAL.1);
                loop {
                    tokio::time::sleep(interval.next_delay()).await;
                    if !audit.queue.lock().has_failures() {
                        break;
                    }
                    self.release_failures();
                }
            }
        };
        tokio::join!(propose_batches, pace_failures);
    }

    async fn commit_batch(&self, batch: &AuditBatch) {
        batch.events.iter().filter(|event| !event.is_change()).for_each(log);
        let json = serde_json::to_string(batch).expect("events have only strings and numbers");
        let response = loop {
            let command = ConsensusCommand::Audit(json.as_str().into());
            match self.propose(command, Instant::now() + PROPOSAL_TIMEOUT).await {
                Ok(applied) => break applied.response,
                Err(_) => tokio::time::sleep(RETRY_DELAY).await,
            }
        };
        let count = batch.events.len() as u64;
        if let CommandResponse::Rejected(reason) = response {
            tracing::warn!(count, %reason, "failed to add events to the audit log");
            metrics::counter!(AUDIT_DROPPED).increment(count);
        }
        self.inner.shared.audit.settled.send_modify(|settled| *settled += count);
    }
}

/// Writes an event to the node's log, from which it can be shipped for longer retention.
fn log(event: &AuditEvent) {
    let AuditEvent { user, token, address, action, detail, outcome, status, count, .. } = event;
    let on = &event.target;
    tracing::info!(user, token, address, action, on, detail, %outcome, status, count, "audit");
}
