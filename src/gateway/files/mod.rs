//! The routes for users' files: `/v1/files/{user}/{path}`.
//!
//! Files are streamed in chunks in both directions, with the backpressure of [`body`](super::body).
//! A PUT is atomic. A GET sends the file that it opened, even if that is replaced during the
//! download.
//!
//! | file | responsibility |
//! |---|---|
//! | `asked` | parses paths and query parameters |
//! | `answers` | builds JSON responses and maps errors to HTTP |
//! | `read`, `pack` | downloads a file, or a directory as an archive |
//! | `write`, `unpack`, `gzip` | uploads a file, or an archive of many files |
//! | `jobs` | the files of running and recently finished jobs |
//! | `late` | lazy upload of a job's files when ranks read them |
//! | `change`, `copy` | removes, moves and copies entries |
//! | `plan`, `commit` | many changes that are checked first and applied afterwards |
//! | `target` | the entry that a changing request names, and its missing parents |
//! | `walk`, `time_slice` | visiting a large directory without holding up other requests |

mod answers;
mod asked;
mod change;
mod commit;
mod copy;
mod gzip;
pub mod jobs;
pub mod late;
mod pack;
mod plan;
mod read;
mod target;
mod time_slice;
mod unpack;
mod walk;
mod write;

use std::sync::Arc;

use axum::extract::{FromRef, RawQuery, Request, State};
use http::{HeaderMap, Method, StatusCode};

use self::answers::{told, view};
use self::asked::{Change, FilePath, Made, Reading, Removal};
use self::walk::WalkedEntry;
use super::access::RequestPrincipal;
use super::body::BodyBudget;
use super::state::{self, GatewayState, HandlerResult};
use super::values::conditions::HttpConditions;
use crate::api::calls::DeletedView;
use crate::api::files::FileView;
use crate::files::change::ROOT;
use crate::files::{FileError, FileKind, FileTrees, TreeMount};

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
        let mount = self.trees.of_user(&path.user);
        mount.refresh().await?;
        Ok(mount)
    }
}

/// Resolves a path. With `follow`, a symbolic link in the last component is followed.
fn there(mount: &TreeMount, path: &str, follow: bool) -> Result<WalkedEntry, FileError> {
    mount.look(|tree| {
        let found = tree.find((ROOT, ROOT), path, follow)?;
        WalkedEntry::of(tree, (found.folder, found.name.as_str().into()), found.there()?)
    })
}

/// Describes the entry that a path names, without following a link at its end.
fn describe(mount: &TreeMount, path: &FilePath) -> Result<FileView, FileError> {
    mount.look(|tree| view(tree, path.name(), tree.find((ROOT, ROOT), &path.path, false)?.there()?))
}

/// `GET` and `HEAD /v1/files/{user}/{*path}`: returns a file, a range of it, or a directory
/// listing.
pub async fn get(
    State(files): State<FileRoutes>,
    principal: RequestPrincipal,
    path: FilePath,
    RawQuery(query): RawQuery,
    method: Method,
    headers: HeaderMap,
) -> HandlerResult {
    let reading = asked::reading(query.as_deref())?;
    let told = |error| told(error, &path);
    let mount = files.tree(&path).await.map_err(told)?;
    let budget = files.budget.of(&principal.name);
    match reading {
        Reading::Info => state::json(StatusCode::OK, &describe(&mount, &path).map_err(told)?),
        Reading::Usage => {
            let entry = there(&mount, &path.path, false).map_err(told)?;
            state::json(StatusCode::OK, &answers::usage(mount, entry.about).await.map_err(told)?)
        }
        Reading::Packed => {
            let entry = there(&mount, &path.path, true).map_err(told)?;
            pack::packed(mount, (&path, entry), &budget).await
        }
        Reading::Content { after, most } => {
            let about = there(&mount, &path.path, true).map_err(told)?.about;
            if about.kind == FileKind::Folder {
                let page = (after.as_str(), most);
                let listed = mount.look(|tree| answers::listed(tree, about.number, page));
                return state::json(StatusCode::OK, &listed.map_err(told)?);
            }
            read::content(mount, (&path, about.number), (method, &headers), &budget).await
        }
    }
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
    let writing = asked::writing(head.uri.query())?;
    let condition = HttpConditions::parse(&head.headers)?.of_entry();
    let mount = files.tree(&path).await.map_err(|error| told(error, &path))?;
    let body = (body, files.budget.of(&principal.name));
    match writing.what {
        Made::File => write::content(mount, &path, (condition, writing), body).await,
        Made::Unpacked => unpack::unpack(mount, &path, (condition, writing.parents), body).await,
        Made::Folder | Made::Link(_) => write::make(&mount, &path, (condition, writing)).await,
    }
}

/// `DELETE /v1/files/{user}/{*path}`: removes an entry and, with `?recursive`, its contents.
pub async fn delete(
    State(files): State<FileRoutes>,
    path: FilePath,
    RawQuery(query): RawQuery,
    headers: HeaderMap,
) -> HandlerResult {
    let Removal { recursive } = asked::removal(query.as_deref())?;
    let mount = files.tree(&path).await.map_err(|error| told(error, &path))?;
    let condition = HttpConditions::parse(&headers)?.of_entry();
    change::remove(&mount, &path, (condition, recursive)).await?;
    state::json(StatusCode::OK, &DeletedView { deleted: path.to_string() })
}

/// `POST /v1/files/{user}/{*path}`: moves it with `?rename=`, copies it with `?copy=`. Conditions apply to the
/// entry that is moved or copied.
pub async fn post(
    State(files): State<FileRoutes>,
    principal: RequestPrincipal,
    path: FilePath,
    RawQuery(query): RawQuery,
    headers: HeaderMap,
) -> HandlerResult {
    let (change, parents) = asked::change(query.as_deref())?;
    let mount = files.tree(&path).await.map_err(|error| told(error, &path))?;
    let (Change::Rename(to) | Change::Copy(to)) = &change;
    let to = path.beside(to)?;
    let options = (HttpConditions::parse(&headers)?.of_entry(), parents);
    match change {
        Change::Copy(_) => {
            let budget = files.budget.of(&principal.name);
            copy::copy(&mount, (&path, &to), options, &budget).await?;
        }
        Change::Rename(_) => change::rename(&mount, (&path, &to), options).await?,
    }
    state::json(StatusCode::OK, &describe(&mount, &to).map_err(|error| told(error, &to))?)
}

#[cfg(test)]
mod tests;
