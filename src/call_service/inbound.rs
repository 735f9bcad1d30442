//! Dispatches messages from other nodes to calls, jobs and records.

use std::time::Duration;

use bytes::Bytes;
use faasm_calls::ReceivedStart;
use faasm_calls::tree::{CancelScope, TreeEvent};
use faasm_instance::InterruptScope;
use faasm_net::{BulkStream, Inbound, Peer, Replier};
use faasm_records::StoredRecord;
use faasm_wire::calls::load::NodeLoad;
use faasm_wire::calls::{CallMessage, CallRecord, CallReply, CallRequest};
use faasm_wire::{MalformedMessage, decode};

use super::{CallService, old_nodes};

/// How long a peer may take to fetch an input or an output.
const BULK_TIMEOUT: Duration = Duration::from_secs(60);

impl Inbound for CallService {
    fn message(&self, from: Peer, head: &[u8], body: Bytes) -> Result<(), MalformedMessage> {
        self.on_message(from, decode("call message", head)?, body)
    }

    fn request(
        &self,
        from: Peer,
        head: &[u8],
        body: Bytes,
        reply: Replier,
    ) -> Result<(), MalformedMessage> {
        let (response, bytes) = self.on_request(from, decode("call request", head)?, body)?;
        reply.send(&response, bytes);
        Ok(())
    }

    fn bulk(&self, _: Peer, head: &[u8], mut stream: BulkStream) -> Result<(), MalformedMessage> {
        let stored = self.calls.bulk_payload(decode("call stream", head)?);
        self.calls.node.spawn(async move {
            let stream = &mut stream;
            let write = async {
                if let Some(stored) = stored {
                    let failed =
                        |error: &_| tracing::warn!(%error, "failed to read a spilled output");
                    let bytes = stored.read().await.inspect_err(failed).ok()?;
                    stream.send.write_all(&(bytes.len() as u64).to_le_bytes()).await.ok()?;
                    stream.send.write_chunk(bytes).await.ok()?;
                }
                stream.send.finish().ok()
            };
            // On failure, the other node detects the short read.
            let _ = tokio::time::timeout(BULK_TIMEOUT, write).await;
        });
        Ok(())
    }
}

impl CallService {
    pub(super) fn on_message(
        &self,
        from: Peer,
        message: CallMessage,
        body: Bytes,
    ) -> Result<(), MalformedMessage> {
        let calls = &self.calls;
        let scheduler = &calls.node.scheduler;
        match message {
            CallMessage::Start(start) => {
                calls.on_start(
                    from,
                    ReceivedStart { start, scheduling: None, http: None },
                    body,
                )?;
            }
            CallMessage::StartEndpoint(start, http) => {
                let start = ReceivedStart { start: *start, scheduling: None, http: Some(*http) };
                calls.on_start(from, start, body)?;
            }
            CallMessage::ScheduledStart(start, scheduling, http) => {
                let (scheduling, http) = (Some(*scheduling), http.map(|http| *http));
                calls.on_start(from, ReceivedStart { start: *start, scheduling, http }, body)?;
            }
            CallMessage::Endpoint(call, attempt, message) => {
                calls.on_endpoint_message(from.node, (call, attempt), message, body);
            }
            CallMessage::Accepted(call, attempt, capacity) => {
                scheduler.record_capacity(from.node, capacity);
                calls.on_start_response(from.node, (call, attempt), None);
            }
            CallMessage::Rejected(call, attempt, error, capacity) => {
                scheduler.record_capacity(from.node, capacity);
                calls.on_start_response(from.node, (call, attempt), Some(error));
            }
            CallMessage::ScheduledResponse(call, attempt, error, resources) => {
                scheduler.record_resources(from.node, *resources);
                calls.on_start_response(from.node, (call, attempt), error);
            }
            CallMessage::Done(mut done) => {
                // Nodes send this form only until the upgrade is finalized.
                done.result = done.result.map_err(|error| old_nodes::explain(error, from.node));
                scheduler.record_capacity(from.node, done.capacity);
                calls.on_report(from.node, done, 0, body)?;
            }
            CallMessage::ScheduledDone(done, resources, peak_memory) => {
                scheduler.record_resources(from.node, *resources);
                calls.on_report(from.node, *done, peak_memory, body)?;
            }
            CallMessage::Cancel(call, at) => calls.handle(TreeEvent::Withdrawn((call, at))),
            CallMessage::Interrupt(call, attempt, is_recursive) => {
                let scope = InterruptScope::new(is_recursive);
                calls.handle(TreeEvent::Interrupted((call, attempt), scope));
            }
            CallMessage::CancelTree(id, token) => calls.cancel_here(CancelScope::Tree(id, token)),
            CallMessage::CancelDescendants(id) => calls.cancel_here(CancelScope::Descendants(id)),
            CallMessage::ReleaseOutput(call, attempt) => calls.payloads.unpin(call, attempt),
            CallMessage::WaitsForLock(call) => calls.handle(TreeEvent::WaitsForLock(call)),
            CallMessage::Job(job, message) => self.jobs.on_message(from.node, job, message, &body),
            CallMessage::Adopt(job) => self.records.on_job_offered(job),
            CallMessage::StoreRecord(record) => self.store_record(*record, body)?,
            CallMessage::StoreEndpointRecord(record, http) => {
                self.store_record(CallRecord { http: Some(http), ..*record }, body)?;
            }
        }
        Ok(())
    }

    fn store_record(&self, record: CallRecord, body: Bytes) -> Result<(), MalformedMessage> {
        let Some(stored) = StoredRecord::from_wire(record, body) else {
            let reason = "the body does not match the record".to_owned();
            return Err(MalformedMessage { what: "call record", reason });
        };
        self.records.in_memory.insert(stored);
        Ok(())
    }

    pub(super) fn on_request(
        &self,
        from: Peer,
        request: CallRequest,
        body: Bytes,
    ) -> Result<(CallReply, Bytes), MalformedMessage> {
        let Self { calls, jobs, records, .. } = self;
        let done_or = |other, is_done| if is_done { CallReply::Done } else { other };
        let reply = match request {
            CallRequest::Job(job, request) => {
                return Ok(jobs.on_request(from.node, job, request, &body));
            }
            CallRequest::Follow(call, attempt, offset) => {
                return Ok(records.read_local_log(call, attempt, offset));
            }
            CallRequest::Lookup(call) => match records.lookup_here(call) {
                Some(stored) => {
                    let body = stored.body();
                    let mut record = Box::new(stored.record);
                    return Ok(match record.http.take() {
                        Some(http) => (CallReply::EndpointRecord(record, http), body),
                        None => (CallReply::Record(record), body),
                    });
                }
                None => CallReply::Unknown,
            },
            CallRequest::Children(call) => {
                calls.live(call).map_or(CallReply::Unknown, |it| CallReply::Children(it.children()))
            }
            CallRequest::Cancel(call) => done_or(CallReply::Unknown, records.cancel_here(call)),
            CallRequest::Interrupt(call, is_recursive) => {
                let scope = InterruptScope::new(is_recursive);
                done_or(CallReply::Unknown, calls.interrupt(call, scope))
            }
            CallRequest::List(limit, user, after) => {
                CallReply::Calls(records.local_summaries(user.as_deref(), after, limit as usize))
            }
            CallRequest::ListRecords(list) => return Ok(records.local_roots(&list).into_reply()),
            CallRequest::FenceTree(id, token) => {
                done_or(CallReply::Pending, calls.fence(id, token))
            }
            CallRequest::TakeOver(user, key, len) => {
                calls.payloads.take_over(from.node, user, key, len)
            }
            CallRequest::TakeOverPinned(user, key, len, reader) => {
                calls.take_over_pinned(from.node, &user, (key, len), reader)
            }
            CallRequest::Completed(parents) => CallReply::Completed(calls.completed_among(parents)),
            CallRequest::CloseRelay => done_or(CallReply::Pending, records.close_relay_here()),
            CallRequest::Leaving(load) => {
                calls.node.scheduler.record_load(from, NodeLoad { accepting: false, ..load })?;
                let all_confirmed = calls.read(|tree| {
                    tree.routes().all(|(to, is_confirmed)| is_confirmed || to.node != from.node)
                });
                done_or(CallReply::Pending, all_confirmed)
            }
        };
        Ok((reply, Bytes::new()))
    }
}
