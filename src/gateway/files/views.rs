//! Routes that each return one representation of an entry. `GET /v1/files` chooses among them by
//! its parameters and by the kind of entry, which a generated client cannot follow.

use axum::extract::State;
use faasm_files::{FileError, FileKind};
use http::{HeaderMap, Method, Uri};

use super::params::{self, FilePath};
use super::responses::{self, api_error};
use super::{FileRoutes, describe, pack, read, resolve_entry};
use crate::admission::access::RequestPrincipal;
use crate::input::extract::EmptyQuery;
use crate::state::{self, HandlerResult};

/// `GET /v1/file-content/{user}/{*path}`: returns a file or a range of it, and never a listing.
pub async fn content(
    State(files): State<FileRoutes>,
    (principal, _): (RequestPrincipal, EmptyQuery),
    path: FilePath,
    method: Method,
    headers: HeaderMap,
) -> HandlerResult {
    let to_api = |error| api_error(error, &path);
    let mount = files.tree(&path).await.map_err(to_api)?;
    let metadata = resolve_entry(&mount, &path.path, true).map_err(to_api)?.metadata;
    if metadata.kind == FileKind::Directory {
        return Err(to_api(FileError::IsDirectory));
    }
    let budget = files.budget.for_user(&principal.name);
    read::send_file(mount, (&path, metadata.inode), (method, &headers), &budget).await
}

/// `GET /v1/file-info/{user}/{*path}`
pub async fn info(State(files): State<FileRoutes>, path: FilePath, _: EmptyQuery) -> HandlerResult {
    let to_api = |error| api_error(error, &path);
    let mount = files.tree(&path).await.map_err(to_api)?;
    state::json_ok(&describe(&mount, &path).map_err(to_api)?)
}

/// `GET /v1/file-usage/{user}/{*path}`
pub async fn usage(
    State(files): State<FileRoutes>,
    path: FilePath,
    _: EmptyQuery,
) -> HandlerResult {
    let to_api = |error| api_error(error, &path);
    let mount = files.tree(&path).await.map_err(to_api)?;
    let entry = resolve_entry(&mount, &path.path, false).map_err(to_api)?;
    state::json_ok(&responses::usage(mount, entry.metadata).await.map_err(to_api)?)
}

/// `GET /v1/file-archive/{user}/{*path}`
pub async fn archive(
    State(files): State<FileRoutes>,
    principal: RequestPrincipal,
    path: FilePath,
    _: EmptyQuery,
) -> HandlerResult {
    let to_api = |error| api_error(error, &path);
    let mount = files.tree(&path).await.map_err(to_api)?;
    let entry = resolve_entry(&mount, &path.path, true).map_err(to_api)?;
    pack::send_archive(mount, (&path, entry), &files.budget.for_user(&principal.name)).await
}

/// `GET /v1/file-list/{user}/{*path}`: lists a directory, and never returns a file's content.
pub async fn list(State(files): State<FileRoutes>, path: FilePath, uri: Uri) -> HandlerResult {
    let (after, limit) = params::parse_list(uri.query())?;
    let to_api = |error| api_error(error, &path);
    let mount = files.tree(&path).await.map_err(to_api)?;
    let metadata = resolve_entry(&mount, &path.path, true).map_err(to_api)?.metadata;
    if metadata.kind != FileKind::Directory {
        return Err(to_api(FileError::NotDirectory));
    }
    let page = (after.as_str(), limit);
    let listed = mount.with_tree(|tree| responses::list_directory(tree, metadata.inode, page));
    state::json_ok(&listed.map_err(to_api)?)
}
