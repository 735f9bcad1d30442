//! Handles a PUT that creates a file, a directory or a symbolic link.

use std::sync::Arc;

use axum::body::{Body, HttpBody};
use http::StatusCode;

use super::answers::{check, told, told_if, version, view};
use super::asked::{FilePath, Made, Writing, WrittenAbout};
use super::commit::FOLDER_MODE;
use super::plan::{PathLookup, check_target};
use super::target::PathTarget;
use crate::config::units::format_size;
use crate::errno::Errno;
use crate::files::change::{NewEntry, PutCondition, TreeChange};
use crate::files::conditional::EntryCondition;
use crate::files::put::{FileUpload, MAX_PUT, MAX_TOGETHER, PIECE, PutPlace};
use crate::files::{FileError, FileKind, TreeMount};
use crate::gateway::body::{BodyBudget, BodyPieces};
use crate::gateway::error::ApiError;
use crate::gateway::state::{self, HandlerResult};
use crate::gateway::values::tag;

/// Writes the body to a file, replacing any existing one. Missing parents are created once the body
/// is complete.
pub async fn content(
    mount: Arc<TreeMount>,
    path: &FilePath,
    (condition, writing): (EntryCondition, Writing),
    (body, budget): (Body, BodyBudget),
) -> HandlerResult {
    let told = |error| told(error, path);
    let lookup = PathLookup { follow: true, parents: writing.parents };
    let target = PathTarget::find(&mount, &path.path, lookup).map_err(told)?;
    if target.place.name.is_empty() || target.is_folder() || path.path.ends_with('/') {
        return Err(told(FileError::IsFolder));
    }
    target.check_name().map_err(told)?;
    check(&condition, target.existing.as_ref(), path)?;
    if HttpBody::size_hint(&body).lower() > MAX_PUT {
        let detail = format!(
            "{path}: the file exceeds the upload limit of {} per request",
            format_size(MAX_PUT)
        );
        return Err(ApiError::new(Errno::TooBig, detail));
    }
    let status = if target.existing.is_some() { StatusCode::OK } else { StatusCode::CREATED };
    let place = async {
        let (folder, name) = target.with_parents(&mount).await.map_err(told)?;
        let WrittenAbout { mode, modified } = writing.about;
        Ok::<_, ApiError>(PutPlace { folder, name, mode, modified, only: PutCondition::Any })
    };
    let mut pieces = BodyPieces::new(body, &budget);
    let mut held = pieces.next(PIECE).await?;
    let len = held.as_ref().map_or(0, |held| held.bytes.len());
    let done = if len <= MAX_TOGETHER {
        // Only the last chunk can be partial, so this is the whole body.
        let bytes = held.as_ref().map(|held| held.bytes.clone()).unwrap_or_default();
        mount.put_short_if(place.await?, bytes, condition).await
    } else {
        let mut upload = FileUpload::new(mount.clone());
        while let Some(now) = held {
            let (put, next) = tokio::join!(upload.piece(now.bytes.clone()), pieces.next(PIECE));
            put.map_err(told)?;
            held = next?;
        }
        upload.finish_if(place.await?, condition).await
    };
    let number = done.map_err(|error| told_if(error, path))?;
    let written = mount.look(|tree| Ok((view(tree, path.name(), number)?, tree.about(number)?)));
    let (view, about) = written.map_err(told)?;
    let mut answer = state::json(status, &view)?;
    answer.headers_mut().extend(tag(version(&about)));
    Ok(answer)
}

/// Creates a directory or a symbolic link. With `parents`, an existing directory is not an error,
/// as with `mkdir -p`.
pub async fn make(
    mount: &Arc<TreeMount>,
    path: &FilePath,
    (condition, writing): (EntryCondition, Writing),
) -> HandlerResult {
    let told = |error| told(error, path);
    let Writing { parents, what, about } = writing;
    let may_exist = parents && what == Made::Folder;
    let (what, mode) = match what {
        Made::Link(target) => {
            check_target(&target).map_err(told)?;
            (NewEntry::Link(target), 0o777)
        }
        _ => (NewEntry::Folder, about.mode.unwrap_or(FOLDER_MODE)),
    };
    let lookup = PathLookup { follow: false, parents };
    let target = PathTarget::find(mount, &path.path, lookup).map_err(told)?;
    let mut existing = target.existing;
    if existing.is_none() {
        // Creating succeeds only if the name is free, which is the state that the condition was checked for.
        check(&condition, None, path)?;
        target.check_name().map_err(told)?;
        let (folder, name) = target.with_parents(mount).await.map_err(told)?;
        match mount.change_one(TreeChange::Make { folder, name: name.clone(), what, mode }).await {
            Ok(made) => {
                let view = mount.look(|tree| view(tree, path.name(), made));
                return state::json(StatusCode::CREATED, &view.map_err(told)?);
            }
            // A concurrent request created the entry first.
            Err(FileError::Exists) => {
                let found = mount.look(|tree| tree.about_child(folder, &name));
                existing = found.map_err(told)?;
            }
            Err(error) => return Err(told(error)),
        }
    }
    let existing = existing.filter(|it| may_exist && it.kind == FileKind::Folder);
    let existing = existing.ok_or_else(|| told(FileError::Exists))?;
    check(&condition, Some(&existing), path)?;
    let view = mount.look(|tree| view(tree, path.name(), existing.number));
    state::json(StatusCode::OK, &view.map_err(told)?)
}
