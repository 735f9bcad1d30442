//! The files of MPI jobs: `/v1/calls/{id}/files`. Paths are absolute paths on the machine that
//! submitted the job.

use std::sync::Arc;

use axum::extract::{FromRequestParts, Request};
use faasm_api::calls::DeletedView;
use faasm_api::files::{JobFileView, JobFilesView};
use faasm_files::change::ROOT;
use faasm_files::tree::{EntryKind, FileTree};
use faasm_files::{FileError, FileTrees, TreeMount};
use faasm_types::errno::Errno;
use faasm_types::id::{CallId, Name};
use faasm_wire::calls::{CallPhase, CallRecord};
use http::request::Parts;
use http::{HeaderMap, Method, Uri};

use super::params::{self, FilePath, FilePutKind};
use super::responses::{api_error, error_before_change};
use super::{change, read, resolve_entry, write};
use crate::admission::access::RequestPrincipal;
use crate::error::ApiError;
use crate::input::extract::{CallPath, EmptyQuery, path_param};
use crate::input::query;
use crate::state::{self, Gateway, GatewayState, HandlerResult};
use crate::values::conditions::HttpConditions;

/// The `{*path}` of a request for a job's file.
#[derive(Debug)]
pub struct JobFilePath(String);

impl<S: Send + Sync> FromRequestParts<S> for JobFilePath {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _state: &S) -> Result<Self, ApiError> {
        path_param(parts, "path").await.map(Self)
    }
}

/// Returns the job's user and its tree, refreshed to include all completed changes.
pub(super) async fn job_tree(
    gateway: &GatewayState,
    call: CallId,
) -> Result<(Name, Arc<TreeMount>), ApiError> {
    mount_tree(gateway, &gateway.handles.records.record(call).await?).await
}

/// Like [`job_tree`], but fails if the job is waiting to restart, which would undo a change.
async fn writable_tree(
    gateway: &GatewayState,
    call: CallId,
) -> Result<(Name, Arc<TreeMount>), ApiError> {
    let record = gateway.handles.records.record(call).await?;
    if record.details.checkpoints.is_some() && record.phase != CallPhase::Running {
        return Err(not_running(call));
    }
    mount_tree(gateway, &record).await
}

fn not_running(call: CallId) -> ApiError {
    ApiError::new(Errno::Unavailable, format!("job {call} is not running; retry when it is"))
        .without_effect()
}

async fn mount_tree(
    gateway: &GatewayState,
    record: &CallRecord,
) -> Result<(Name, Arc<TreeMount>), ApiError> {
    let (user, call) = (Name::new(&record.user)?, record.call);
    let mount = match (&record.details.checkpoints, &record.job) {
        (Some(history), _) => {
            history.check_not_continued()?;
            let attempt = history.attempt.ok_or_else(|| not_running(call))?;
            gateway.handles.files.checkpointed_tree(&user, history.storage.unwrap_or(call), attempt)
        }
        (None, Some(job)) => {
            let mount = gateway.handles.files.job_tree(&user, call, job.attempt);
            gateway.handles.jobs.announce_changes(&mount, call, record.coordinator);
            mount
        }
        (None, None) => {
            let detail = format!("call {call} is not an MPI job, so it has no files");
            return Err(ApiError::new(Errno::NoEnt, detail));
        }
    };
    let path = FilePath::of(user.clone(), "")?;
    mount.refresh().await.map_err(|error| error_before_change(error, &path))?;
    Ok((user, mount))
}

/// `GET /v1/calls/{id}/files`: lists the files that ranks wrote; with `?since=`, only those changed
/// since an earlier response.
pub async fn list(gateway: Gateway, CallPath(call): CallPath, uri: Uri) -> HandlerResult {
    let invalid =
        || query::invalid_parameter("since", "expected the `at` value of an earlier response");
    let parse_since = |value: &str| value.parse::<u64>().map_err(|_| invalid());
    let since = query::parse_single(uri.query(), "since", parse_since)?.unwrap_or(0);
    let (user, mount) = job_tree(&gateway, call).await?;
    let path = FilePath::of(user, "")?;
    let listed = mount.with_tree(|tree| changed_files(tree, since));
    let mut listed = listed.map_err(|error| api_error(error, &path))?;
    listed.files.sort_unstable_by(|a, b| a.path.cmp(&b.path));
    state::json_ok(&listed)
}

/// Lists the files that changed after both `since` and the initial upload, with the newest version
/// among them. The tree must not change meanwhile, or the next listing would skip a file.
fn changed_files(tree: &FileTree, since: u64) -> Result<JobFilesView, FileError> {
    let since = since.max(tree.populated_at());
    let (mut at, mut files, mut path) = (since, Vec::new(), String::new());
    let mut levels = vec![(tree.directory(ROOT)?.after(0), 0)];
    while let Some((names, path_len)) = levels.last_mut() {
        path.truncate(*path_len);
        let Some((_, name, number)) = names.next() else {
            levels.pop();
            continue;
        };
        path.extend(["/", &**name]);
        let entry = tree.entry(number)?;
        match &entry.kind {
            EntryKind::Directory(names) => levels.push((names.after(0), path.len())),
            EntryKind::File(file) if entry.attributes.version > since => {
                at = at.max(entry.attributes.version);
                let mode = format!("{:04o}", entry.attributes.mode);
                files.push(JobFileView { path: path.clone(), size: file.size, mode });
            }
            EntryKind::File(_) | EntryKind::Link(_) => {}
        }
    }
    Ok(JobFilesView { at, files })
}

/// `GET /v1/calls/{id}/files/{*path}`: a file, or a range of it.
pub async fn get(
    gateway: Gateway,
    principal: RequestPrincipal,
    (CallPath(call), JobFilePath(path)): (CallPath, JobFilePath),
    method: Method,
    headers: HeaderMap,
) -> HandlerResult {
    let (user, mount) = job_tree(&gateway, call).await?;
    let path = FilePath::of(user, &path)?;
    let entry = resolve_entry(&mount, &path.path, true).map_err(|error| api_error(error, &path))?;
    let budget = gateway.budget.for_user(&principal.name);
    read::send_file(mount, (&path, entry.metadata.inode), (method, &headers), &budget).await
}

/// `PUT /v1/calls/{id}/files/{*path}`: writes a file that the ranks can then read.
pub async fn put(
    gateway: Gateway,
    principal: RequestPrincipal,
    (CallPath(call), JobFilePath(path)): (CallPath, JobFilePath),
    request: Request,
) -> HandlerResult {
    let (head, body) = request.into_parts();
    let options = params::parse_put(head.uri.query())?;
    if options.kind != FilePutKind::File {
        return Err(ApiError::invalid("?folder, ?link and ?unpack are not supported for jobs"));
    }
    let condition = HttpConditions::parse(&head.headers)?.entry_condition();
    let (user, mount) = writable_tree(&gateway, call).await?;
    let path = FilePath::of(user, &path)?;
    let body = (body, gateway.budget.for_user(&principal.name));
    write::upload_file(mount, &path, (condition, options), body).await
}

/// `DELETE /v1/calls/{id}/files`: frees the files that a completed job retains.
pub async fn delete_all(
    gateway: Gateway,
    CallPath(call): CallPath,
    _: EmptyQuery,
) -> HandlerResult {
    gateway.handles.records.delete_job_files(call).await?;
    state::json_ok(&DeletedView { deleted: call.to_string() })
}

/// `DELETE /v1/calls/{id}/files/{*path}`: removes a file from the job's tree.
pub async fn delete(
    gateway: Gateway,
    (CallPath(call), JobFilePath(path)): (CallPath, JobFilePath),
    _: EmptyQuery,
    headers: HeaderMap,
) -> HandlerResult {
    let condition = HttpConditions::parse(&headers)?.entry_condition();
    let (user, mount) = writable_tree(&gateway, call).await?;
    let path = FilePath::of(user, &path)?;
    change::remove(&mount, &path, (condition, false)).await?;
    state::json_ok(&DeletedView { deleted: path.to_string() })
}
