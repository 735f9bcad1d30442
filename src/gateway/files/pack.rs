//! Streams a directory tree as a tar archive.
//!
//! An error before the first byte is reported with its HTTP status. A later error aborts the
//! response inside a member, so that both the HTTP client and tar fail: tar accepts an archive that
//! ends between two members.

use std::future::ready;
use std::sync::Arc;

use bytes::Bytes;
use faasm_files::bulk::{TreeWalk, WalkedEntry};
use faasm_files::{FileError, FileKind, TreeMount};
use faasm_tar::{END, TarKind, TarMember, padding};
use futures_util::StreamExt;
use futures_util::stream;
use http::header::{CONTENT_TYPE, HeaderValue};

use super::params::FilePath;
use super::read::{self, FileChunkStream, READ_CHUNK_BYTES};
use super::responses::api_error;
use crate::input::body::BodyBudget;
use crate::state::HandlerResult;

/// The number of files that are read concurrently, since each may need a request to another node.
const CONCURRENT_READS: usize = 32;
/// Files up to this size are read ahead in full.
const MAX_PREFETCH_BYTES: u64 = 256 << 10;
/// Small members are coalesced into chunks of about this size.
const COALESCE_BYTES: usize = 256 << 10;

/// Responds with an archive of a directory tree or of a single file.
pub async fn send_archive(
    mount: Arc<TreeMount>,
    (path, first): (&FilePath, WalkedEntry),
    budget: &BodyBudget,
) -> HandlerResult {
    let prefetched = CONCURRENT_READS * MAX_PREFETCH_BYTES as usize;
    let share = budget.reserve(prefetched + (read::READ_AHEAD_CHUNKS + 2) * READ_CHUNK_BYTES)?;
    let walk = TreeWalk::new(mount.clone(), first.metadata.inode);
    let below = stream::try_unfold((walk, String::new()), |(mut walk, mut path)| async move {
        let Some(entry) = walk.next().await? else { return Ok(None) };
        path.truncate(entry.path_len - entry.name.len() - 1);
        path.extend(["/", &*entry.name]);
        Ok(Some(((path[1..].to_owned(), entry), (walk, path))))
    });
    // The client chooses the name of a single file, so the archive uses a placeholder.
    let name = if first.metadata.kind == FileKind::File { "file" } else { "" };
    let entries = stream::once(ready(Ok((name.to_owned(), first)))).chain(below);
    let members = entries.map(move |entry| member(mount.clone(), entry)).buffered(CONCURRENT_READS);
    let chunks = members.flat_map(|member| member.unwrap_or_else(broken_member));
    let chunks = chunks.chain(once(Bytes::from_static(&END))).boxed();
    let body = read::body(coalesce(chunks), share).await.map_err(|error| api_error(error, path))?;
    let mut response = axum::response::Response::new(body);
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/x-tar"));
    Ok(response)
}

fn once(bytes: impl Into<Bytes>) -> FileChunkStream {
    stream::once(ready(Ok(bytes.into()))).boxed()
}

/// The first block of an extended header without its records, and then the error.
fn broken_member(error: FileError) -> FileChunkStream {
    let path = "incomplete".to_owned();
    let mut head =
        TarMember { path, kind: TarKind::File, mode: 0, size: 0, modified: 1 }.pax_header();
    head.truncate(END.len() / 2);
    once(head).chain(stream::once(ready(Err(error)))).boxed()
}

/// The blocks of one member; none for a file that has been deleted.
async fn member(
    mount: Arc<TreeMount>,
    entry: Result<(String, WalkedEntry), FileError>,
) -> Result<FileChunkStream, FileError> {
    let (path, entry) = entry?;
    if entry.metadata.kind != FileKind::File {
        let kind = entry.target.map_or(TarKind::Directory, |to| TarKind::Link(to.to_string()));
        let (mode, modified) = (entry.metadata.attributes.mode, entry.metadata.attributes.modified);
        return Ok(once(TarMember { path, kind, mode, size: 0, modified }.pax_header()));
    }
    let Some(file) = entry.open(&mount).await? else { return Ok(stream::empty().boxed()) };
    let (size, attributes) = (file.metadata().size, file.metadata().attributes);
    let (kind, mode, modified) = (TarKind::File, attributes.mode, attributes.modified);
    let mut head = TarMember { path, kind, mode, size, modified }.pax_header();
    if size > MAX_PREFETCH_BYTES {
        let content = read::read_chunks(file, 0..size);
        return Ok(once(head).chain(content).chain(once(vec![0; padding(size)])).boxed());
    }
    head.extend_from_slice(&file.read(0..size).await?);
    head.resize(head.len() + padding(size), 0);
    Ok(once(head))
}

/// Coalesces small chunks to reduce the per-chunk overhead. Data that precedes an error is sent
/// before it, unless the response has not started.
fn coalesce(chunks: FileChunkStream) -> FileChunkStream {
    let gathered = stream::unfold((Some(chunks), true), |(chunks, is_first)| async move {
        let (mut chunks, mut buffer) = (chunks?, Vec::new());
        while buffer.len() < COALESCE_BYTES {
            match chunks.next().await {
                Some(Ok(chunk)) if buffer.is_empty() && chunk.len() >= COALESCE_BYTES => {
                    return Some((Ok(chunk), (Some(chunks), false)));
                }
                Some(Ok(chunk)) => buffer.extend_from_slice(&chunk),
                Some(Err(error)) if is_first || buffer.is_empty() => {
                    return Some((Err(error), (None, false)));
                }
                Some(Err(error)) => {
                    let error = stream::once(ready(Err(error))).boxed();
                    return Some((Ok(buffer.into()), (Some(error), false)));
                }
                None if buffer.is_empty() => return None,
                None => return Some((Ok(buffer.into()), (None, false))),
            }
        }
        Some((Ok(buffer.into()), (Some(chunks), false)))
    });
    gathered.boxed()
}
