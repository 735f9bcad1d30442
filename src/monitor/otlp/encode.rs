//! Encodes spans as an `ExportTraceServiceRequest`. The field numbers come from the stable version
//! 1 of OpenTelemetry's `trace.proto`, `resource.proto` and `common.proto`.

use faasm_types::id::{Attempt, NodeId};
use protobuf::{CodedOutputStream, ProtobufResult};

use crate::span::{CallSpan, span_id};

const KIND_INTERNAL: i32 = 1;
const KIND_SERVER: i32 = 2;
const STATUS_ERROR: i32 = 2;

/// Identifies the node that produced the spans.
pub struct OtlpResource {
    pub cluster: String,
    pub node: NodeId,
}

enum AttributeValue {
    Text(String),
    Number(u64),
}

type Attributes = Vec<(&'static str, AttributeValue)>;

/// The body of a request with these spans.
pub fn request(resource: &OtlpResource, spans: &[CallSpan]) -> ProtobufResult<Vec<u8>> {
    let resource_attributes = vec![
        ("service.name", text("faasm")),
        ("service.namespace", text(&resource.cluster)),
        ("service.instance.id", text(resource.node)),
        ("service.version", text(env!("CARGO_PKG_VERSION"))),
    ];
    let resource = message(|out| write_attributes(out, 1, &resource_attributes))?;
    let scope = message(|out| out.write_string(1, "faasm"))?;
    let scope_spans = message(|out| {
        out.write_bytes(1, &scope)?;
        spans.iter().try_for_each(|span| out.write_bytes(2, &message(|out| write_span(out, span))?))
    })?;
    let resource_spans = message(|out| {
        out.write_bytes(1, &resource)?;
        out.write_bytes(2, &scope_spans)
    })?;
    message(|out| out.write_bytes(1, &resource_spans))
}

fn write_span(out: &mut CodedOutputStream<'_>, span: &CallSpan) -> ProtobufResult<()> {
    out.write_bytes(1, &span.trace.to_be_bytes())?;
    out.write_bytes(2, &span_id(span.call, span.attempt).to_be_bytes())?;
    // A call does not know which attempt of its parent started it.
    let parent = span.parent.map_or(span.caller_span, |call| span_id(call, Attempt::default()));
    if parent != 0 {
        out.write_bytes(4, &parent.to_be_bytes())?;
    }
    out.write_string(5, &span.function())?;
    out.write_enum(6, if span.parent.is_some() { KIND_INTERNAL } else { KIND_SERVER })?;
    out.write_fixed64(7, span.times.accepted_us.saturating_mul(1000))?;
    out.write_fixed64(8, span.times.ended_us.saturating_mul(1000))?;
    write_attributes(out, 9, &attributes(span))?;
    let failure = match &span.result {
        Some(Ok(0)) if !span.has_succeeded() => "the response is a server error".to_owned(),
        None | Some(Ok(0)) => return Ok(()),
        Some(Ok(result)) => format!("the function returned {result}"),
        Some(Err(error)) => error.detail.clone(),
    };
    let status = message(|out| {
        out.write_string(2, &failure)?;
        out.write_enum(3, STATUS_ERROR)
    })?;
    out.write_bytes(15, &status)
}

fn attributes(span: &CallSpan) -> Attributes {
    use AttributeValue::Number;
    let mut all = vec![
        ("faas.invocation_id", text(span.call)),
        ("faasm.user", text(&span.key.user)),
        ("faasm.attempt", Number(span.attempt.tries().into())),
    ];
    let queued = span.times.started_us.checked_sub(span.times.accepted_us);
    all.extend(queued.map(|queued| ("faasm.queued_us", Number(queued))));
    all.extend(span.result.as_ref().map(|result| match result {
        Ok(result) => ("faasm.result", Number((*result).into())),
        Err(error) => ("error.type", text(error.code)),
    }));
    all.extend(span.job_ranks().map(|ranks| ("faasm.mpi.ranks", Number(ranks.into()))));
    if let Some(key) = span.actor() {
        let operation = if span.is_request() { "message" } else { "activation" };
        all.extend([("faasm.actor.key", text(key)), ("faasm.actor.operation", text(operation))]);
    }
    if let Some(http) = span.http() {
        all.push(("http.request.method", text(&http.method)));
        all.push(("url.path", text(&http.path)));
        all.extend(http.status.map(|code| ("http.response.status_code", Number(code.into()))));
    }
    if let Some(rank) = span.rank() {
        all.push(("faasm.mpi.rank", Number(rank.rank.into())));
        all.push(("faasm.mpi.sent_bytes", Number(rank.sent.iter().map(|sent| sent.bytes).sum())));
    }
    all
}

fn write_attributes(
    out: &mut CodedOutputStream<'_>,
    field: u32,
    attributes: &Attributes,
) -> ProtobufResult<()> {
    for (key, value) in attributes {
        let any_value = message(|out| match value {
            AttributeValue::Text(text) => out.write_string(1, text),
            AttributeValue::Number(number) => out.write_uint64(3, *number),
        })?;
        let key_value = message(|out| {
            out.write_string(1, key)?;
            out.write_bytes(2, &any_value)
        })?;
        out.write_bytes(field, &key_value)?;
    }
    Ok(())
}

fn text(value: impl ToString) -> AttributeValue {
    AttributeValue::Text(value.to_string())
}

fn message(
    write: impl FnOnce(&mut CodedOutputStream<'_>) -> ProtobufResult<()>,
) -> ProtobufResult<Vec<u8>> {
    let mut bytes = Vec::with_capacity(64);
    {
        let mut out = CodedOutputStream::vec(&mut bytes);
        write(&mut out)?;
        out.flush()?;
    }
    Ok(bytes)
}
