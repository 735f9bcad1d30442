//! Streams a file as a response body.

use std::future::ready;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use axum::body::Body;
use bytes::Bytes;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};
use http::header::{CONTENT_LENGTH, HeaderMap, HeaderValue, LAST_MODIFIED};
use http::{Method, StatusCode};

use super::answers::{failed, told, version};
use super::asked::FilePath;
use crate::api::times::http_date;
use crate::files::change::Inode;
use crate::files::stream::FileSnapshot;
use crate::files::{FileError, TreeMount};
use crate::gateway::body::{BodyBudget, BodyShare};
use crate::gateway::state::HandlerResult;
use crate::gateway::values::conditions::{ConditionVerdict, HttpConditions, SentRange, part};
use crate::gateway::values::{bare, head, outgoing, outside};
use crate::wire::state::ByteExtent;

pub const PIECE: usize = 1 << 20;
/// The number of chunks that are fetched ahead.
pub const AHEAD: usize = 3;

pub type FilePieces = BoxStream<'static, Result<Bytes, FileError>>;

/// Responds with a file or a range of it.
pub async fn content(
    mount: Arc<TreeMount>,
    (path, number): (&FilePath, Inode),
    (method, headers): (Method, &HeaderMap),
    budget: &BodyBudget,
) -> HandlerResult {
    let told = |error| told(error, path);
    let conditions = HttpConditions::parse(headers)?;
    let file = FileSnapshot::open(&mount, number).await.map_err(told)?;
    let about = *file.about();
    let (now, len) = (version(&about), about.size);
    let modified = HeaderValue::try_from(http_date(about.facts.modified)).ok();
    let dated = |mut answer: axum::response::Response| {
        answer.headers_mut().extend(modified.map(|at| (LAST_MODIFIED, at)));
        answer
    };
    let part = match conditions.of_dated_read(now, about.facts.modified) {
        ConditionVerdict::Holds if method == Method::HEAD => SentRange::Whole,
        ConditionVerdict::Holds => part(headers, now, len),
        ConditionVerdict::NotModified => {
            let mut answer = bare(StatusCode::NOT_MODIFIED, now);
            // The length of the file, although no body is sent.
            answer.headers_mut().insert(CONTENT_LENGTH, HeaderValue::from(len));
            return Ok(dated(answer));
        }
        ConditionVerdict::Failed => return Err(failed(path)),
    };
    let range = match part {
        SentRange::Whole => ByteExtent { off: 0, len },
        SentRange::Some(range) => range,
        SentRange::Outside => return Ok(outside(now, len)),
    };
    if method == Method::HEAD || range.len == 0 {
        return Ok(dated(head(now, part, len, Body::empty())));
    }
    let most = (AHEAD + 1) * PIECE;
    let share = budget.share(usize::try_from(range.len).unwrap_or(most).min(most))?;
    let pieces = pieces(file, range.off..range.off + range.len);
    Ok(dated(head(now, part, len, body(pieces, share).await.map_err(told)?)))
}

/// Splits a range into chunks.
pub fn ranges(range: Range<u64>) -> impl Iterator<Item = Range<u64>> {
    let end = range.end;
    range.step_by(PIECE).map(move |at| at..end.min(at + PIECE as u64))
}

/// Streams a range of a file in chunks.
pub fn pieces(file: FileSnapshot, range: Range<u64>) -> FilePieces {
    let file = Arc::new(file);
    let reads = ranges(range).map(move |range| {
        let file = file.clone();
        async move { file.read(range).await }
    });
    stream::iter(reads).buffered(AHEAD).boxed()
}

/// Builds a response body. It waits for the first chunk, so that an early error is reported with
/// its HTTP status.
pub async fn body(mut pieces: FilePieces, share: BodyShare) -> Result<Body, FileError> {
    let first = pieces.try_next().await?.unwrap_or_default();
    let pieces = stream::once(ready(Ok(first))).chain(pieces.map_err(io::Error::other));
    Ok(outgoing::paced(pieces.boxed(), share))
}
