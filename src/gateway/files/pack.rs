//! Streams a directory tree as a tar archive.
//!
//! An error before the first byte is reported with its HTTP status. A later error aborts the
//! response inside a member, so that both the HTTP client and tar fail: tar accepts an archive that
//! ends between two members.

use std::future::ready;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream;
use http::header::{CONTENT_TYPE, HeaderValue};

use super::answers::told;
use super::asked::FilePath;
use super::read::{self, FilePieces, PIECE};
use super::walk::{TreeWalk, WalkedEntry};
use crate::files::{FileError, FileKind, TreeMount};
use crate::gateway::body::BodyBudget;
use crate::gateway::state::HandlerResult;
use crate::wire::tar::{END, TarKind, TarMember, padding};

/// The number of files that are read concurrently, since each may need a request to another node.
const AT_ONCE: usize = 32;
/// Files up to this size are read ahead in full.
const SHORT: u64 = 256 << 10;
/// Small members are coalesced into chunks of about this size.
const TOGETHER: usize = 256 << 10;

/// Responds with an archive of a directory tree or of a single file.
pub async fn packed(
    mount: Arc<TreeMount>,
    (path, first): (&FilePath, WalkedEntry),
    budget: &BodyBudget,
) -> HandlerResult {
    let share = budget.share(AT_ONCE * SHORT as usize + (read::AHEAD + 2) * PIECE)?;
    let walk = TreeWalk::new(mount.clone(), first.about.number);
    let below = stream::try_unfold((walk, String::new()), |(mut walk, mut path)| async move {
        let Some(entry) = walk.next().await? else { return Ok(None) };
        path.truncate(entry.path_len - entry.name.len() - 1);
        path.extend(["/", &*entry.name]);
        Ok(Some(((path[1..].to_owned(), entry), (walk, path))))
    });
    // The client chooses the name of a single file, so the archive uses a placeholder.
    let name = if first.about.kind == FileKind::File { "file" } else { "" };
    let entries = stream::once(ready(Ok((name.to_owned(), first)))).chain(below);
    let members = entries.map(move |entry| member(mount.clone(), entry)).buffered(AT_ONCE);
    let pieces = members.flat_map(|member| member.unwrap_or_else(broken_member));
    let pieces = pieces.chain(once(Bytes::from_static(&END))).boxed();
    let body = read::body(together(pieces), share).await.map_err(|error| told(error, path))?;
    let mut answer = axum::response::Response::new(body);
    answer.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/x-tar"));
    Ok(answer)
}

fn once(bytes: impl Into<Bytes>) -> FilePieces {
    stream::once(ready(Ok(bytes.into()))).boxed()
}

/// The first block of an extended header without its records, and then the error.
fn broken_member(error: FileError) -> FilePieces {
    let path = "incomplete".to_owned();
    let mut head = TarMember { path, kind: TarKind::File, mode: 0, size: 0, modified: 1 }.head();
    head.truncate(END.len() / 2);
    once(head).chain(stream::once(ready(Err(error)))).boxed()
}

/// The blocks of one member; none for a file that has been deleted.
async fn member(
    mount: Arc<TreeMount>,
    entry: Result<(String, WalkedEntry), FileError>,
) -> Result<FilePieces, FileError> {
    let (path, entry) = entry?;
    if entry.about.kind != FileKind::File {
        let kind = entry.target.map_or(TarKind::Folder, |to| TarKind::Link(to.to_string()));
        let (mode, modified) = (entry.about.facts.mode, entry.about.facts.modified);
        return Ok(once(TarMember { path, kind, mode, size: 0, modified }.head()));
    }
    let Some(file) = entry.open(&mount).await? else { return Ok(stream::empty().boxed()) };
    let (size, facts) = (file.about().size, file.about().facts);
    let (kind, mode, modified) = (TarKind::File, facts.mode, facts.modified);
    let mut head = TarMember { path, kind, mode, size, modified }.head();
    if size > SHORT {
        let content = read::pieces(file, 0..size);
        return Ok(once(head).chain(content).chain(once(vec![0; padding(size)])).boxed());
    }
    head.extend_from_slice(&file.read(0..size).await?);
    head.resize(head.len() + padding(size), 0);
    Ok(once(head))
}

/// Coalesces small chunks to reduce the per-chunk overhead. Data that precedes an error is sent
/// before it, unless the response has not started.
fn together(pieces: FilePieces) -> FilePieces {
    let gathered = stream::unfold((Some(pieces), true), |(pieces, is_first)| async move {
        let (mut pieces, mut held) = (pieces?, Vec::new());
        while held.len() < TOGETHER {
            match pieces.next().await {
                Some(Ok(piece)) if held.is_empty() && piece.len() >= TOGETHER => {
                    return Some((Ok(piece), (Some(pieces), false)));
                }
                Some(Ok(piece)) => held.extend_from_slice(&piece),
                Some(Err(error)) if is_first || held.is_empty() => {
                    return Some((Err(error), (None, false)));
                }
                Some(Err(error)) => {
                    let error = stream::once(ready(Err(error))).boxed();
                    return Some((Ok(held.into()), (Some(error), false)));
                }
                None if held.is_empty() => return None,
                None => return Some((Ok(held.into()), (None, false))),
            }
        }
        Some((Ok(held.into()), (Some(pieces), false)))
    });
    gathered.boxed()
}
