//! `POST /v1/functions/{user}/{name}/messages`: ordered, pipelined messages to one actor.
//!
//! As with Kafka's idempotent producer, the client numbers its messages, and the receiver discards
//! duplicates. The gateway keeps nothing between requests, so a client can resend through any node.

use std::convert::Infallible;
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::response::IntoResponse;
use bytes::Bytes;
use faasm_records::{FinishedCall, SentMessage};
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::CallId;
use faasm_wire::actors::MessageKind;
use futures_util::stream::{self, FuturesUnordered, StreamExt};
use http::header::CONTENT_TYPE;

use super::frames::{self, ReplyFrames};
use super::request::MessageBatch;
use crate::admission::access::RequestPrincipal;
use crate::admission::scope::out_of_scope;
use crate::calls::call_frames::MEDIA_TYPE;
use crate::calls::invoke::check_not_draining;
use crate::error::ApiError;
use crate::input::body;
use crate::input::extract::FunctionPath;
use crate::state::{Gateway, HandlerResult};

/// Bounds the replies that are buffered for a client that reads slowly.
const MAX_REPLIES_PER_CHUNK: usize = 64;
/// How long the response to a single message waits for its outcome, which saves the client a second
/// wake-up. The client's next batch is delayed by as much.
const SINGLE_REPLY_WAIT: Duration = Duration::from_millis(2);
/// The same for a durable actor, whose reply takes a commit, and which handles one message at a time.
const DURABLE_REPLY_WAIT: Duration = Duration::from_millis(10);

/// Sends the messages in order, says how many were accepted, and then streams their
/// outcomes. A disconnect cancels nothing.
pub async fn send(
    gateway: Gateway,
    principal: RequestPrincipal,
    FunctionPath(key): FunctionPath,
    request: Request,
) -> HandlerResult {
    let (head, body) = request.into_parts();
    let batch = MessageBatch::parse(key, head.uri.query(), &head.headers, |object| {
        gateway.handles.objects.likely_holders(object)
    })?;
    let _pending = gateway.handles.records.begin_write()?;
    let budget = gateway.budget.for_user(&principal.name);
    let mut buffered = body::read(body, gateway.options.body_bytes, &budget).await?;
    check_not_draining(&gateway)?;
    let messages = frames::parse(std::mem::take(&mut buffered.bytes))?;
    if let Some(scope) = &principal.scope
        && messages.iter().any(|message| message.kind == MessageKind::Upgrade)
    {
        return Err(out_of_scope(scope, "upgrade an actor"));
    }

    let (mut replies, mut is_durable) = (FuturesUnordered::new(), false);
    for (number, message) in (batch.first.number..).zip(messages) {
        match gateway.handles.invoker.send_message(batch.message(number, message)) {
            Ok(sent) => {
                is_durable = sent.is_to_durable_actor();
                replies.push(NumberedReply::wait(number, sent));
            }
            Err(error) if replies.is_empty() => return Err(error.into()),
            // The client sends the rest again, and then gets the error if it persists.
            Err(_) => break,
        }
    }
    let last = batch.first.number + replies.len() as u64 - 1;
    let mut start = ReplyFrames::default();
    start.accepted(last);
    let is_only_message_in_flight = last == batch.first.ack + 1;
    let wait = if is_durable { DURABLE_REPLY_WAIT } else { SINGLE_REPLY_WAIT };
    if is_only_message_in_flight
        && let Ok(Some(reply)) = tokio::time::timeout(wait, replies.next()).await
    {
        reply.encode(&mut start);
        if let Some(whole) = start.take_single_chunk() {
            return Ok(([(CONTENT_TYPE, MEDIA_TYPE)], whole).into_response());
        }
    }
    let outcomes = replies.ready_chunks(MAX_REPLIES_PER_CHUNK).flat_map(|replies| {
        let mut frames = ReplyFrames::default();
        replies.into_iter().for_each(|reply| reply.encode(&mut frames));
        stream::iter(frames.into_chunks())
    });
    let chunks = stream::iter(start.into_chunks()).chain(outcomes).map(Ok::<_, Infallible>);
    Ok(([(CONTENT_TYPE, MEDIA_TYPE)], Body::from_stream(chunks)).into_response())
}

struct NumberedReply {
    number: u64,
    call: CallId,
    /// The outcome and the log.
    reply: Result<(FinishedCall, Bytes), CallError>,
}

impl NumberedReply {
    async fn wait(number: u64, sent: SentMessage) -> Self {
        Self { number, call: sent.call(), reply: sent.reply_without_id().await }
    }

    fn encode(self, frames: &mut ReplyFrames) {
        let Self { number, call, reply } = self;
        // The actor retains a reply that this node could not read.
        let reply = reply.map_err(|error| CallError { code: Errno::Again, ..error });
        let outcome = reply.and_then(|(finished, log)| {
            frames.log(number, log);
            Ok((finished.result?, finished.generation, finished.output))
        });
        match outcome {
            Ok((result, generation, output)) => frames.output(number, result, generation, output),
            Err(error) => frames.error(number, &ApiError::from(error).with_call(call)),
        }
    }
}
