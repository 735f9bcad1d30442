//! The files of MPI jobs: `/v1/calls/{id}/files`. Paths are whole ones of the machine on which the job was started.

use std::sync::Arc;

use axum::extract::{FromRequestParts, RawPathParams, RawQuery, Request, State};
use http::request::Parts;
use http::{HeaderMap, Method, StatusCode};

use super::answers::told;
use super::asked::{self, FilePath};
use super::{change, read, there, write};
use crate::api::calls::DeletedView;
use crate::api::files::{JobFileView, JobFilesView};
use crate::errno::Errno;
use crate::files::change::{Inode, ROOT};
use crate::files::tree::{EntryKind, FileTree};
use crate::files::{FileTrees, TreeMount};
use crate::gateway::access::RequestPrincipal;
use crate::gateway::error::ApiError;
use crate::gateway::extract::CallPath;
use crate::gateway::state::{self, GatewayState, HandlerResult};
use crate::gateway::{query, request};
use crate::id::{CallId, Name};

/// A file of a job.
#[derive(Debug)]
pub struct JobFilePath(String);

impl<S: Send + Sync> FromRequestParts<S> for JobFilePath {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        let params = RawPathParams::from_request_parts(parts, state)
            .await
            .map_err(|error| ApiError::invalid(format!("the path cannot be read: {error}")))?;
        let path = params.iter().find(|(key, _)| *key == "path").map_or("", |(_, path)| path);
        Ok(Self(path.to_owned()))
    }
}

/// Whose job it is, and its files, with all that its ranks did before.
pub(super) async fn tree(
    gateway: &GatewayState,
    call: CallId,
) -> Result<(Name, Arc<TreeMount>), ApiError> {
    let record = gateway.handles.records.record(call).await?;
    let user = Name::new(&record.user)?;
    let Some(job) = record.job else {
        let detail = format!("{call} is not an MPI job, and has no files of its own");
        return Err(ApiError::new(Errno::NoEnt, detail));
    };
    let mount = gateway.handles.files.of_job(&user, call, job.epoch);
    gateway.handles.jobs.announce_changes(&mount, call, record.home);
    let path = FilePath::of(user.clone(), "")?;
    mount.refresh().await.map_err(|error| told(error, &path))?;
    Ok((user, mount))
}

/// `GET /v1/calls/{id}/files`: the files that its ranks wrote, with `?since=` those that changed since an answer.
pub async fn list(
    State(gateway): State<Arc<GatewayState>>,
    CallPath(call): CallPath,
    RawQuery(query): RawQuery,
) -> HandlerResult {
    let mut since = 0;
    for (name, value) in query::parse(query.as_deref())? {
        match name.as_str() {
            "since" => {
                let bad = |_| query::bad("since", "write the number that an answer had");
                since = value.parse().map_err(bad)?;
            }
            _ => return Err(query::unknown(&name, "since")),
        }
    }
    let (_, mount) = tree(&gateway, call).await?;
    let (at, files) = mount.look(|tree| written(tree, since));
    let view = |(path, number): (String, Inode)| {
        let about = mount.about(number).ok()?;
        Some(JobFileView { path, size: about.size, mode: format!("{:04o}", about.facts.mode) })
    };
    let files = files.into_iter().filter_map(view).collect();
    state::json(StatusCode::OK, &JobFilesView { at, files })
}

/// The files that changed after a version, and after the tree was filled; and the newest version of all.
fn written(tree: &FileTree, since: u64) -> (u64, Vec<(String, Inode)>) {
    let since = since.max(tree.filled());
    let (mut at, mut files, mut left) = (since, Vec::new(), vec![(ROOT, String::new())]);
    while let Some((folder, path)) = left.pop() {
        for (_, name, number) in tree.folder(folder).into_iter().flat_map(|names| names.after(0)) {
            let Ok(entry) = tree.entry(number) else { continue };
            match &entry.kind {
                EntryKind::Folder(_) => left.push((number, format!("{path}/{name}"))),
                EntryKind::File(_) if entry.facts.version > since => {
                    at = at.max(entry.facts.version);
                    files.push((format!("{path}/{name}"), number));
                }
                EntryKind::File(_) | EntryKind::Link(_) => {}
            }
        }
    }
    files.sort_unstable();
    (at, files)
}

/// `GET /v1/calls/{id}/files/{*path}`: a file, or a range of it.
pub async fn get(
    State(gateway): State<Arc<GatewayState>>,
    principal: RequestPrincipal,
    (CallPath(call), JobFilePath(path)): (CallPath, JobFilePath),
    method: Method,
    headers: HeaderMap,
) -> HandlerResult {
    let (user, mount) = tree(&gateway, call).await?;
    let path = FilePath::of(user, &path)?;
    let number = there(&mount, &path.path, true).map_err(|error| told(error, &path))?;
    let budget = gateway.budget.of(&principal.name);
    read::content(mount, (&path, number), (method, &headers), &budget).await
}

/// `PUT /v1/calls/{id}/files/{*path}`: the ranks find the body there from then on.
pub async fn put(
    State(gateway): State<Arc<GatewayState>>,
    principal: RequestPrincipal,
    (CallPath(call), JobFilePath(path)): (CallPath, JobFilePath),
    request: Request,
) -> HandlerResult {
    let (head, body) = request.into_parts();
    let writing = asked::writing(head.uri.query())?;
    let (user, mount) = tree(&gateway, call).await?;
    let path = FilePath::of(user, &path)?;
    if writing.parents {
        let made = super::fill::make_folders(&mount, path.above()).await;
        made.map_err(|error| told(error, &path))?;
    }
    let body = (body, gateway.budget.of(&principal.name));
    write::content(mount, &path, (&head.headers, writing.about), body).await
}

/// `DELETE /v1/calls/{id}/files/{*path}`: the ranks find nothing there from then on.
pub async fn delete(
    State(gateway): State<Arc<GatewayState>>,
    (CallPath(call), JobFilePath(path)): (CallPath, JobFilePath),
    RawQuery(query): RawQuery,
) -> HandlerResult {
    request::nothing(query.as_deref())?;
    let (user, mount) = tree(&gateway, call).await?;
    let path = FilePath::of(user, &path)?;
    let removed = change::remove(&mount, &path.path, false).await;
    removed.map_err(|error| told(error, &path))?;
    state::json(StatusCode::OK, &DeletedView { deleted: path.to_string() })
}
