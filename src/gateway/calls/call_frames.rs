//! The response to an invocation with `?logs` whose log is not empty: a sequence of frames, each a
//! kind byte, a 32-bit big-endian length and a payload.
//!
//! Log frames come first. They are followed by an output frame and a result frame, or by an error
//! frame.

use std::convert::Infallible;

use axum::body::Body;
use axum::response::{IntoResponse, Response};
use bytes::{BufMut, Bytes};
use faasm_api::calls::CALL_HEADER;
use faasm_records::{FinishedCall, LoggedCall};
use faasm_types::errno::CallError;
use faasm_types::id::CallId;
use futures_util::{StreamExt, stream};
use http::header::{CONTENT_TYPE, HeaderName, HeaderValue};

use crate::error::ApiError;
use crate::state;

pub const MEDIA_TYPE: &str = "application/vnd.faasm.frames";

const LOG: u8 = b'L';
const OUTPUT: u8 = b'O';
const RESULT: u8 = b'R';
const ERROR: u8 = b'E';

/// Streams the log, which starts with `first`, and then the outcome.
pub fn response(first: Bytes, call: LoggedCall) -> Response {
    let id = call.call();
    let rest = stream::unfold(Some(call), move |call| async move {
        let mut call = call?;
        Some(match call.next_log().await {
            Some(chunk) => (frame(LOG, chunk), Some(call)),
            None => (outcome_frames(id, call.finish().await), None),
        })
    });
    let parts = stream::iter([frame(LOG, first)]).chain(rest).flat_map(stream::iter);
    let body = Body::from_stream(parts.map(Ok::<_, Infallible>));
    let headers = [
        (CONTENT_TYPE, HeaderValue::from_static(MEDIA_TYPE)),
        (HeaderName::from_static(CALL_HEADER), state::id_header(id)),
    ];
    (headers, body).into_response()
}

fn outcome_frames(call: CallId, finished: Result<FinishedCall, CallError>) -> Vec<Bytes> {
    match finished {
        Ok(FinishedCall { result: Ok(result), output, node, .. }) => {
            let summary = serde_json::json!({ "result": result, "node": node.to_string() });
            [frame(OUTPUT, output), frame(RESULT, summary.to_string().into())].concat()
        }
        Ok(FinishedCall { result: Err(error), .. }) | Err(error) => {
            frame(ERROR, ApiError::from(error).with_call(call).body().into())
        }
    }
}

/// Returns the header and the payload separately, so that the payload is not copied.
fn frame(kind: u8, payload: Bytes) -> Vec<Bytes> {
    let mut header = vec![kind];
    header.put_u32(u32::try_from(payload.len()).expect("outputs and logs are at most 1 GiB"));
    vec![header.into(), payload]
}
