//! Dispatches messages from other nodes to calls, jobs and records.

use std::time::Duration;

use bytes::Bytes;

use super::CallService;
use crate::calls::tree::{CancelScope, TreeEvent};
use crate::net::{BulkStream, Inbound, Peer, Replier};
use crate::records::StoredRecord;
use crate::wire::calls::{CallMessage, CallReply, CallRequest};
use crate::wire::load::NodeLoad;
use crate::wire::{MalformedMessage, decode};

/// How long a peer may take to fetch an input or an output.
const BULK_TIME: Duration = Duration::from_secs(60);

impl Inbound for CallService {
    fn message(&self, from: Peer, head: &[u8], body: Bytes) -> Result<(), MalformedMessage> {
        self.told(from, decode("call message", head)?, body)
    }

    fn request(
        &self,
        from: Peer,
        head: &[u8],
        body: Bytes,
        reply: Replier,
    ) -> Result<(), MalformedMessage> {
        let (answer, bytes) = self.answer(from, decode("call request", head)?, body)?;
        reply.send(&answer, bytes);
        Ok(())
    }

    fn bulk(&self, _: Peer, head: &[u8], mut stream: BulkStream) -> Result<(), MalformedMessage> {
        let stored = self.calls.bytes_for(decode("call stream", head)?);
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
            let _ = tokio::time::timeout(BULK_TIME, write).await;
        });
        Ok(())
    }
}

impl CallService {
    pub(super) fn told(
        &self,
        from: Peer,
        message: CallMessage,
        body: Bytes,
    ) -> Result<(), MalformedMessage> {
        let calls = &self.calls;
        match message {
            CallMessage::Start(start) => calls.arrived(from, start, body)?,
            CallMessage::Accepted(call, attempt, room) => {
                calls.answered(from.node, (call, attempt), Ok(()), room);
            }
            CallMessage::Refused(call, attempt, error, room) => {
                calls.answered(from.node, (call, attempt), Err(error), room);
            }
            CallMessage::Done(done) => calls.reported(from.node, done, body)?,
            CallMessage::Cancel(call, attempt) => {
                calls.handle(TreeEvent::Withdrawn((call, attempt)))
            }
            CallMessage::CancelTree(root, term) => calls.cancel_here(CancelScope::Tree(root, term)),
            CallMessage::CancelBelow(call) => calls.cancel_here(CancelScope::Below(call)),
            CallMessage::Involved(call) => calls.handle(TreeEvent::WaitsForLock(call)),
            CallMessage::Job(job, message) => self.jobs.told(from.node, job, message, &body),
            CallMessage::Keep(record) => {
                self.records.copies.keep(StoredRecord::from_wire(*record, body).ok_or_else(
                    || {
                        let why = "the body does not match its declared length".to_owned();
                        MalformedMessage { what: "call record", why }
                    },
                )?);
            }
        }
        Ok(())
    }

    pub(super) fn answer(
        &self,
        from: Peer,
        request: CallRequest,
        body: Bytes,
    ) -> Result<(CallReply, Bytes), MalformedMessage> {
        let Self { calls, jobs, records, .. } = self;
        let done_or = |other, is_done| if is_done { CallReply::Done } else { other };
        let reply = match request {
            CallRequest::Job(job, request) => {
                return Ok(jobs.answer(from.node, job, request, &body));
            }
            CallRequest::Follow(call, attempt, at) => {
                return Ok(records.printed_here(call, attempt, at));
            }
            CallRequest::Lookup(call) => match records.lookup_here(call) {
                Some(stored) => {
                    let body = stored.body();
                    return Ok((CallReply::Record(Box::new(stored.record)), body));
                }
                None => CallReply::Unknown,
            },
            CallRequest::Cancel(call) => done_or(CallReply::Unknown, records.cancel_here(call)),
            CallRequest::List(most, user, after) => {
                CallReply::Calls(records.summaries_here(user.as_deref(), after, most as usize))
            }
            CallRequest::Recorded(list) => CallReply::Rows(records.remembered(&list)),
            CallRequest::Clear(root, term) => done_or(CallReply::NotYet, calls.clear(root, term)),
            CallRequest::TakeOver(user, key, len) => {
                calls.payloads.take_over(from.node, user, key, len)
            }
            CallRequest::TakeOverPinned(user, key, len, reader) => {
                calls.take_over_pinned(from.node, &user, (key, len), reader)
            }
            CallRequest::Completed(asked) => CallReply::Completed(calls.completed_among(asked)),
            CallRequest::Leaving(load) => {
                calls.node.scheduler.heard_load(from, NodeLoad { accepting: false, ..load })?;
                let has_answered = calls.read(|tree| {
                    tree.routes().all(|(to, answered)| answered || to.node != from.node)
                });
                done_or(CallReply::NotYet, has_answered)
            }
        };
        Ok((reply, Bytes::new()))
    }
}
