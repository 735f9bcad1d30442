//! `POST /v1/functions/{user}/{name}/invoke`. This is the hot path: a successful synchronous call
//! involves no JSON.

use axum::extract::Request;
use bytes::Bytes;
use faasm_api::actors::GENERATION_HEADER;
use faasm_api::calls::{CALL_HEADER, NODE_HEADER, RESULT_HEADER, SubmittedView};
use faasm_deploy::check_pins;
use faasm_records::{FinishedCall, InvokeRequest, LoggedCall};
use faasm_types::errno::Errno;
use http::StatusCode;
use http::header::{HeaderName, HeaderValue};
use tracing::Instrument;

use super::request::InvocationRequest;
use super::{call_frames, jobs};
use crate::admission::access::RequestPrincipal;
use crate::error::ApiError;
use crate::input::extract::FunctionPath;
use crate::input::{body, query};
use crate::state::{self, Gateway, GatewayState, HandlerResult};

/// Invokes a function. A synchronous call responds with the output, and the return value in a
/// header; a durable call responds with 202 and the call id.
pub async fn invoke(
    gateway: Gateway,
    principal: RequestPrincipal,
    FunctionPath(key): FunctionPath,
    request: Request,
) -> HandlerResult {
    let (head, body) = request.into_parts();
    let InvocationRequest { mut invoke, detached, stream, logs, announce, fail_status, due_ms } =
        InvocationRequest::parse(key, head.uri.query(), &head.headers, |object| {
            gateway.handles.objects.likely_holders(object)
        })?;
    check_not_draining(&gateway)?;
    let _pending = gateway.handles.records.begin_write()?;
    check_pins(&invoke.pin, || gateway.handles.consensus.members())?;
    if let Some(job) = &invoke.job {
        let hosts: Vec<_> = job.hosts.iter().map(|host| host.node).collect();
        check_pins(&hosts, || gateway.handles.consensus.members())?;
    }
    let budget = gateway.budget.for_user(&principal.name);
    let mut buffered = body::read(body, gateway.options.body_bytes, &budget).await?;
    // A drain does not wait for a call whose input is still arriving.
    check_not_draining(&gateway)?;
    principal.authorize_input(&buffered.bytes)?;
    invoke.input = std::mem::take(&mut buffered.bytes);
    if invoke.trace == 0 {
        // Generated here, so that the span below carries it too.
        invoke.trace = rand::random();
    }
    let span = tracing::debug_span!(
        "invoke",
        function = %invoke.key,
        trace = %format_args!("{:032x}", invoke.trace)
    );
    if let Some(due_ms) = due_ms {
        let call = gateway.handles.invoker.submit_at(invoke, due_ms).instrument(span).await?;
        return state::json(StatusCode::ACCEPTED, &SubmittedView { call: call.to_string() });
    }
    if detached {
        let call = gateway.handles.invoker.submit(invoke).instrument(span).await?;
        return state::json(StatusCode::ACCEPTED, &SubmittedView { call: call.to_string() });
    }
    if stream {
        let streamed = gateway.handles.invoker.stream(invoke).instrument(span).await?;
        return Ok(jobs::stream_output(streamed));
    }
    if logs {
        return Box::pin(invoke_with_log(&gateway, invoke, announce).instrument(span)).await;
    }
    let finished = if invoke.actor.is_some() && invoke.idempotency.is_some() {
        // The actor retains the reply, so a retry needs neither a durable call nor this node.
        let sent = gateway.handles.invoker.send_message(invoke)?;
        Box::pin(sent.reply().instrument(span)).await?.0
    } else {
        // Awaited, not spawned, so that a client disconnect drops this future and cancels the call.
        gateway.handles.invoker.invoke(invoke).instrument(span).await?
    };
    let report_as_502 = fail_status && finished.result != Ok(0);
    let mut response = call_response(finished)?;
    if report_as_502 {
        *response.status_mut() = StatusCode::BAD_GATEWAY;
    }
    Ok(response)
}

/// The parameters of [`invoke`] that do not change what a status means.
const CALL_PARAMETERS: &str = "async, at, in, timeout, arg, env, policy, node, mpi, map_by, hosts, \
     tag_output, stdin, cpus, reserve_memory, memory_estimate, near, near_object, batch, actor, \
     must_exist, generation, \
     checkpoint, checkpoint_every, checkpoint_anywhere, retries, queue, \
     cores_per_rank, memory_per_rank, ranks_per_node";

/// `POST /v1/functions/{user}/{name}/call`: like [`invoke`], but 200 is always the output, and
/// every error status has an error body.
pub async fn call(
    gateway: Gateway,
    principal: RequestPrincipal,
    function: FunctionPath,
    request: Request,
) -> HandlerResult {
    for (name, _) in query::parse(request.uri().query())? {
        if !CALL_PARAMETERS.split(", ").any(|allowed| allowed == name) {
            return Err(query::unknown_parameter(&name, CALL_PARAMETERS));
        }
    }
    invoke(gateway, principal, function, request).await
}

/// Responds with frames as soon as the call writes to its log. A silent call gets the ordinary
/// response, unless it is to be announced and does not complete at once. An error has a call id
/// unless the call was not admitted.
async fn invoke_with_log(
    gateway: &GatewayState,
    invoke: InvokeRequest,
    announce: bool,
) -> HandlerResult {
    let mut call = LoggedCall::start(gateway.handles.invoker.clone(), invoke).await?;
    if announce && call.is_running() {
        return Ok(call_frames::response(Bytes::new(), call));
    }
    if let Some(first) = call.next_log().await {
        return Ok(call_frames::response(first, call));
    }
    let id = call.call();
    call_response(call.finish().await.map_err(|error| ApiError::from(error).with_call(id))?)
}

/// A draining node rejects new calls, which would be lost when it is removed.
pub fn check_not_draining(gateway: &GatewayState) -> Result<(), ApiError> {
    let node = gateway.handles.node;
    match gateway.handles.consensus.membership().get(node) {
        Some(member) if member.draining => Err(ApiError::new(
            Errno::Unavailable,
            format!("node {node} is draining; send the request to another node"),
        )),
        _ => Ok(()),
    }
}

fn call_response(finished: FinishedCall) -> HandlerResult {
    let result = finished.result.map_err(|error| ApiError::from(error).with_call(finished.call))?;
    let mut response = state::bytes(finished.output);
    let headers = response.headers_mut();
    headers.insert(HeaderName::from_static(CALL_HEADER), state::id_header(finished.call));
    headers.insert(HeaderName::from_static(RESULT_HEADER), HeaderValue::from(u16::from(result)));
    headers.insert(HeaderName::from_static(NODE_HEADER), state::id_header(finished.node));
    if finished.generation > 0 {
        headers.insert(HeaderName::from_static(GENERATION_HEADER), finished.generation.into());
    }
    Ok(response)
}

#[cfg(test)]
mod tests {
    use faasm_types::errno::CallError;
    use faasm_types::id::{CallId, NodeId};
    use http_body_util::BodyExt;

    use super::*;

    fn finished(result: Result<u8, CallError>) -> FinishedCall {
        let output = Bytes::from_static(b"\0out");
        FinishedCall {
            call: CallId(u128::MAX),
            node: NodeId(u64::MAX),
            result,
            output,
            generation: 0,
        }
    }

    #[tokio::test]
    async fn a_result_of_any_value_is_200_with_the_output() {
        let response = call_response(finished(Ok(255))).unwrap();
        assert_eq!(response.status(), 200);
        let headers = response.headers();
        assert_eq!(headers[RESULT_HEADER], "255");
        assert_eq!(headers[CALL_HEADER], CallId(u128::MAX).to_string());
        assert_eq!(headers[NODE_HEADER], NodeId(u64::MAX).to_string());
        assert_eq!(headers["content-type"], "application/octet-stream");
        let body = response.into_body().collect().await.unwrap().to_bytes();
        assert_eq!(&body[..], b"\0out");
    }

    #[test]
    fn a_call_that_failed_has_the_status_of_its_code_and_its_id() {
        let failed = CallError::new(Errno::Limit, "too much memory");
        let error = call_response(finished(Err(failed))).unwrap_err();
        assert_eq!((error.status().as_u16(), error.error().code), (422, Errno::Limit));
        assert!(error.body().contains(&CallId(u128::MAX).to_string()));
    }
}
