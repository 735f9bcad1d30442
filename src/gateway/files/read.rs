//! Streams a file as a response body.

use std::future::ready;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use axum::body::Body;
use bytes::Bytes;
use faasm_api::times::http_date;
use faasm_files::change::Inode;
use faasm_files::{FileError, FileSnapshot, TreeMount};
use faasm_wire::state::ByteExtent;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};
use http::Method;
use http::header::{HeaderMap, HeaderValue, LAST_MODIFIED};

use super::params::FilePath;
use super::responses::{api_error, precondition_failed, version};
use crate::input::body::{BodyBudget, BodyReservation};
use crate::state::HandlerResult;
use crate::values::conditions::{ConditionVerdict, HttpConditions, RangeSelection, select_range};
use crate::values::{content_response, not_modified, outgoing, range_not_satisfiable};

pub const READ_CHUNK_BYTES: usize = 1 << 20;
/// The number of chunks that are fetched ahead.
pub const READ_AHEAD_CHUNKS: usize = 3;

pub type FileChunkStream = BoxStream<'static, Result<Bytes, FileError>>;

/// Responds with a file or a range of it.
pub async fn send_file(
    mount: Arc<TreeMount>,
    (path, number): (&FilePath, Inode),
    (method, headers): (Method, &HeaderMap),
    budget: &BodyBudget,
) -> HandlerResult {
    let to_api = |error| api_error(error, path);
    let conditions = HttpConditions::parse(headers)?;
    let file = FileSnapshot::open(&mount, number).await.map_err(to_api)?;
    let metadata = *file.metadata();
    let (current, len) = (version(&metadata), metadata.size);
    let modified = HeaderValue::try_from(http_date(metadata.attributes.modified)).ok();
    let with_date = |mut response: axum::response::Response| {
        response.headers_mut().extend(modified.map(|at| (LAST_MODIFIED, at)));
        response
    };
    let part = match conditions.evaluate_file_read(current, metadata.attributes.modified) {
        ConditionVerdict::Proceed if method == Method::HEAD => RangeSelection::Whole,
        ConditionVerdict::Proceed => select_range(headers, current, len),
        ConditionVerdict::NotModified => return Ok(with_date(not_modified(current, len))),
        ConditionVerdict::Failed => return Err(precondition_failed(path)),
    };
    let range = match part {
        RangeSelection::Whole => ByteExtent { off: 0, len },
        RangeSelection::Partial(range) => range,
        RangeSelection::Unsatisfiable => return Ok(range_not_satisfiable(current, len)),
    };
    if method == Method::HEAD || range.len == 0 {
        return Ok(with_date(content_response(current, part, len, Body::empty())));
    }
    let max_buffered = (READ_AHEAD_CHUNKS + 1) * READ_CHUNK_BYTES;
    let share =
        budget.reserve(usize::try_from(range.len).unwrap_or(max_buffered).min(max_buffered))?;
    let chunks = read_chunks(file, range.off..range.off + range.len);
    Ok(with_date(content_response(current, part, len, body(chunks, share).await.map_err(to_api)?)))
}

/// Splits a range into chunks.
pub fn ranges(range: Range<u64>) -> impl Iterator<Item = Range<u64>> {
    let end = range.end;
    range.step_by(READ_CHUNK_BYTES).map(move |at| at..end.min(at + READ_CHUNK_BYTES as u64))
}

/// Streams a range of a file in chunks.
pub fn read_chunks(file: FileSnapshot, range: Range<u64>) -> FileChunkStream {
    let file = Arc::new(file);
    let reads = ranges(range).map(move |range| {
        let file = file.clone();
        async move { file.read(range).await }
    });
    stream::iter(reads).buffered(READ_AHEAD_CHUNKS).boxed()
}

/// Builds a response body. It waits for the first chunk, so that an early error is reported with
/// its HTTP status.
pub async fn body(mut chunks: FileChunkStream, share: BodyReservation) -> Result<Body, FileError> {
    let first = chunks.try_next().await?.unwrap_or_default();
    let chunks = stream::once(ready(Ok(first))).chain(chunks.map_err(io::Error::other));
    Ok(outgoing::paced_body(chunks.boxed(), share))
}
