//! Handles a PUT that creates a file, a directory or a symbolic link.

use std::sync::Arc;

use axum::body::{Body, HttpBody};
use faasm_config::units::format_size;
use faasm_files::bulk::{DIRECTORY_MODE, PathLookup, check_target};
use faasm_files::change::{NewEntry, PutCondition, TreeChange};
use faasm_files::{
    EntryCondition, FileError, FileKind, FileUpload, MAX_INLINE_FILE, MAX_PUT_SIZE, PIECE_SIZE,
    PutDestination, TreeMount,
};
use faasm_types::errno::Errno;
use http::StatusCode;

use super::params::{FilePath, FilePutKind, FilePutMetadata, FilePutOptions};
use super::responses::{api_error, check, conditional_api_error, version, view};
use super::target::PathTarget;
use crate::error::ApiError;
use crate::input::body::{BodyBudget, BodyChunks};
use crate::state::{self, HandlerResult};
use crate::values::etag_header;

/// Writes the body to a file, replacing any existing one. Missing parents are created once the body
/// is complete.
pub async fn upload_file(
    mount: Arc<TreeMount>,
    path: &FilePath,
    (condition, options): (EntryCondition, FilePutOptions),
    (body, budget): (Body, BodyBudget),
) -> HandlerResult {
    let to_api = |error| api_error(error, path);
    let lookup = PathLookup { follow: true, parents: options.parents };
    let target = PathTarget::find(&mount, &path.path, lookup).map_err(to_api)?;
    if target.location.name.is_empty() || target.is_directory() || path.path.ends_with('/') {
        return Err(to_api(FileError::IsDirectory));
    }
    target.check_name().map_err(to_api)?;
    check(&condition, target.existing.as_ref(), path)?;
    if HttpBody::size_hint(&body).lower() > MAX_PUT_SIZE {
        let limit = format_size(MAX_PUT_SIZE);
        let detail = format!("{path}: the file exceeds the upload limit of {limit} per request");
        return Err(ApiError::new(Errno::TooBig, detail));
    }
    let status = if target.existing.is_some() { StatusCode::OK } else { StatusCode::CREATED };
    let destination = async {
        let (directory, name) = target.create_parents(&mount).await.map_err(to_api)?;
        let FilePutMetadata { mode, modified } = options.metadata;
        let condition = PutCondition::Any;
        Ok::<_, ApiError>(PutDestination { directory, name, mode, modified, condition })
    };
    let mut chunks = BodyChunks::new(body, &budget);
    let mut next_chunk = chunks.next(PIECE_SIZE).await?;
    let len = next_chunk.as_ref().map_or(0, |chunk| chunk.bytes.len());
    let result = if len <= MAX_INLINE_FILE {
        // Only the last chunk can be partial, so this is the whole body.
        let bytes = next_chunk.as_ref().map(|chunk| chunk.bytes.clone()).unwrap_or_default();
        mount.put_small_if(destination.await?, bytes, condition).await
    } else {
        let mut upload = FileUpload::new(mount.clone());
        while let Some(chunk) = next_chunk {
            let (put, next) =
                tokio::join!(upload.add_piece(chunk.bytes.clone()), chunks.next(PIECE_SIZE));
            put.map_err(to_api)?;
            next_chunk = next?;
        }
        upload.finish_if(destination.await?, condition).await
    };
    let number = result.map_err(|error| conditional_api_error(error, path))?;
    let written =
        mount.with_tree(|tree| Ok((view(tree, path.name(), number)?, tree.metadata(number)?)));
    let (view, metadata) = written.map_err(to_api)?;
    let mut response = state::json(status, &view)?;
    response.headers_mut().extend(etag_header(version(&metadata)));
    Ok(response)
}

/// Creates a directory or a symbolic link. With `parents`, an existing directory is not an error,
/// as with `mkdir -p`.
pub async fn create_entry(
    mount: &Arc<TreeMount>,
    path: &FilePath,
    (condition, options): (EntryCondition, FilePutOptions),
) -> HandlerResult {
    let to_api = |error| api_error(error, path);
    let FilePutOptions { parents, kind, metadata } = options;
    let may_exist = parents && kind == FilePutKind::Directory;
    let (kind, mode) = match kind {
        FilePutKind::Link(target) => {
            check_target(&target).map_err(to_api)?;
            (NewEntry::Link(target), 0o777)
        }
        _ => (NewEntry::Directory, metadata.mode.unwrap_or(DIRECTORY_MODE)),
    };
    let lookup = PathLookup { follow: false, parents };
    let target = PathTarget::find(mount, &path.path, lookup).map_err(to_api)?;
    let mut existing = target.existing;
    if existing.is_none() {
        // Creating succeeds only if the name is free, which is the state that the condition was checked for.
        check(&condition, None, path)?;
        target.check_name().map_err(to_api)?;
        let (directory, name) = target.create_parents(mount).await.map_err(to_api)?;
        let create = TreeChange::Create { directory, name: name.clone(), kind, mode };
        match mount.commit_change(create).await {
            Ok(inode) => {
                let view = mount.with_tree(|tree| view(tree, path.name(), inode));
                return state::json(StatusCode::CREATED, &view.map_err(to_api)?);
            }
            // A concurrent request created the entry first.
            Err(FileError::Exists) => {
                let found = mount.with_tree(|tree| tree.child_metadata(directory, &name));
                existing = found.map_err(to_api)?;
            }
            Err(error) => return Err(to_api(error)),
        }
    }
    let existing = existing.filter(|it| may_exist && it.kind == FileKind::Directory);
    let existing = existing.ok_or_else(|| to_api(FileError::Exists))?;
    check(&condition, Some(&existing), path)?;
    let view = mount.with_tree(|tree| view(tree, path.name(), existing.inode));
    state::json_ok(&view.map_err(to_api)?)
}
