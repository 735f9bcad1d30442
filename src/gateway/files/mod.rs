//! The routes for users' files: `/v1/files/{user}/{path}`.
//!
//! Files are streamed in chunks in both directions, with the backpressure of
//! [`crate::input::body`].
//! A PUT is atomic. A GET sends the file that it opened, even if that is replaced during the
//! download.
//!
//! | file | responsibility |
//! |---|---|
//! | `params` | parses paths and query parameters |
//! | `responses` | builds JSON responses and maps errors to HTTP |
//! | `read`, `pack` | downloads a file, or a directory as an archive |
//! | `views` | one route for each representation of an entry, for generated clients |
//! | `write`, `unpack`, `gzip` | uploads a file, or an archive of many files |
//! | `jobs` | the files of running and recently finished jobs |
//! | `lazy_upload` | lazy upload of a job's files when ranks read them |
//! | `change`, `copy` | removes, moves and copies entries |
//! | `target` | the entry that a changing request names, and its missing parents |

mod change;
mod copy;
mod gzip;
pub mod jobs;
pub mod lazy_upload;
mod pack;
mod params;
mod read;
mod responses;
mod target;
mod unpack;
pub mod views;
mod write;

use std::sync::Arc;

use axum::extract::{FromRef, Request, State};
use faasm_api::calls::DeletedView;
use faasm_api::files::FileView;
use faasm_files::bulk::WalkedEntry;
use faasm_files::change::ROOT;
use faasm_files::{FileError, FileKind, FileTrees, TreeMount};
use http::{HeaderMap, Method, Uri};

use self::params::{FilePath, FilePostAction, FilePutKind, FileReadKind};
use self::responses::{api_error, error_before_change, view};
use crate::admission::access::RequestPrincipal;
use crate::calls::request;
use crate::input::body::BodyBudget;
use crate::input::extract::EmptyQuery;
use crate::state::{self, GatewayState, HandlerResult};
use crate::values::conditions::HttpConditions;

/// The state that the file routes share.
#[derive(Clone)]
pub struct FileRoutes {
    /// The trees of all users.
    pub trees: Arc<dyn FileTrees>,
    /// The memory budget for request and response bodies.
    pub budget: BodyBudget,
}

impl FromRef<Arc<GatewayState>> for FileRoutes {
    fn from_ref(gateway: &Arc<GatewayState>) -> Self {
        Self { trees: gateway.handles.files.clone(), budget: gateway.budget.clone() }
    }
}

impl FileRoutes {
    /// Returns the user's tree, refreshed to include all completed changes.
    async fn tree(&self, path: &FilePath) -> Result<Arc<TreeMount>, FileError> {
        let mount = self.trees.user_tree(&path.user);
        mount.refresh().await?;
        Ok(mount)
    }
}

/// Resolves a path. With `follow`, a symbolic link in the last component is followed.
fn resolve_entry(mount: &TreeMount, path: &str, follow: bool) -> Result<WalkedEntry, FileError> {
    mount.with_tree(|tree| {
        let found = tree.resolve((ROOT, ROOT), path, follow)?;
        WalkedEntry::of(tree, (found.directory, found.name.as_str().into()), found.existing()?)
    })
}

/// Describes the entry that a path names, without following a link at its end.
fn describe(mount: &TreeMount, path: &FilePath) -> Result<FileView, FileError> {
    mount.with_tree(|tree| {
        view(tree, path.name(), tree.resolve((ROOT, ROOT), &path.path, false)?.existing()?)
    })
}

/// `GET` and `HEAD /v1/files/{user}/{*path}`: returns a file, a range of it, or a directory
/// listing.
pub async fn get(
    State(files): State<FileRoutes>,
    principal: RequestPrincipal,
    path: FilePath,
    uri: Uri,
    method: Method,
    headers: HeaderMap,
) -> HandlerResult {
    let read_request = params::parse_get(uri.query())?;
    let (after, limit) = match read_request {
        FileReadKind::Info => return views::info(State(files), path, EmptyQuery).await,
        FileReadKind::Usage => return views::usage(State(files), path, EmptyQuery).await,
        FileReadKind::Archive => {
            return views::archive(State(files), principal, path, EmptyQuery).await;
        }
        FileReadKind::Content { after, limit } => (after, limit),
    };
    let to_api = |error| api_error(error, &path);
    let mount = files.tree(&path).await.map_err(to_api)?;
    let metadata = resolve_entry(&mount, &path.path, true).map_err(to_api)?.metadata;
    if metadata.kind == FileKind::Directory {
        let page = (after.as_str(), limit);
        let listed = mount.with_tree(|tree| responses::list_directory(tree, metadata.inode, page));
        return state::json_ok(&listed.map_err(to_api)?);
    }
    let budget = files.budget.for_user(&principal.name);
    read::send_file(mount, (&path, metadata.inode), (method, &headers), &budget).await
}

/// `PUT /v1/files/{user}/{*path}`: replaces the file with the body. `?folder` creates a directory,
/// `?link=` creates a symbolic link, and `?unpack` extracts an archive.
pub async fn put(
    State(files): State<FileRoutes>,
    principal: RequestPrincipal,
    path: FilePath,
    request: Request,
) -> HandlerResult {
    let (head, body) = request.into_parts();
    let options = params::parse_put(head.uri.query())?;
    let condition = HttpConditions::parse(&head.headers)?.entry_condition();
    let mount = files.tree(&path).await.map_err(|error| error_before_change(error, &path))?;
    let body = (body, files.budget.for_user(&principal.name));
    match options.kind {
        FilePutKind::File => write::upload_file(mount, &path, (condition, options), body).await,
        FilePutKind::Archive => {
            unpack::unpack(mount, &path, (condition, options.parents), body).await
        }
        FilePutKind::Directory | FilePutKind::Link(_) => {
            write::create_entry(&mount, &path, (condition, options)).await
        }
    }
}

/// `DELETE /v1/files/{user}/{*path}`: removes an entry and, with `?recursive`, its contents.
pub async fn delete(
    State(files): State<FileRoutes>,
    path: FilePath,
    uri: Uri,
    headers: HeaderMap,
) -> HandlerResult {
    let recursive = request::parse_flag(uri.query(), "recursive")?;
    let mount = files.tree(&path).await.map_err(|error| error_before_change(error, &path))?;
    let condition = HttpConditions::parse(&headers)?.entry_condition();
    change::remove(&mount, &path, (condition, recursive)).await?;
    state::json_ok(&DeletedView { deleted: path.to_string() })
}

/// `POST /v1/files/{user}/{*path}`: moves an entry with `?rename=`, or copies it with `?copy=`.
/// Conditions apply to the source.
pub async fn post(
    State(files): State<FileRoutes>,
    principal: RequestPrincipal,
    path: FilePath,
    uri: Uri,
    headers: HeaderMap,
) -> HandlerResult {
    let (change, parents) = params::parse_post(uri.query())?;
    let mount = files.tree(&path).await.map_err(|error| error_before_change(error, &path))?;
    let (FilePostAction::Rename(to) | FilePostAction::Copy(to)) = &change;
    let to = path.with_path(to)?;
    let options = (HttpConditions::parse(&headers)?.entry_condition(), parents);
    match change {
        FilePostAction::Copy(_) => {
            let budget = files.budget.for_user(&principal.name);
            copy::copy(&mount, (&path, &to), options, &budget).await?;
        }
        FilePostAction::Rename(_) => change::rename(&mount, (&path, &to), options).await?,
    }
    state::json_ok(&describe(&mount, &to).map_err(|error| api_error(error, &to))?)
}

#[cfg(test)]
mod tests;
